//! The search for replica moves that a rebalance and a fill share.
//!
//! It minimizes the brokers' squared distances from their shares of four measures: bytes, replicas,
//! and each topic's bytes and replicas. Shares follow the sizes of the disks.
//!
//! A *step* moves one replica, or exchanges two replicas of one topic. It must gain more for each
//! byte that it copies than a *price*. The price falls from sweep to sweep, so the most useful steps
//! come first. The sweeps end because every step lowers the sum by a minimum amount.
//!
//! No step spreads a partition less evenly over the racks, or takes a volume to 90%. Only the
//! repair of a rack may exceed the *ceiling*, which is the fullest broker or 105% of a share. Where
//! brokers have several disks, each copy gets one at once, and a rebalance also keeps that below
//! the fullest disk.
//!
//! Each replica tries only a few takers, so the cost grows with the replicas, and the result is a
//! local optimum.

mod disks;
mod findings;
mod leaders;
mod measure;
mod model;
mod racks;

use std::cell::Cell;
use std::cmp::Reverse;

pub(super) use self::findings::TOLERANCE;
pub(super) use self::model::{Model, Terms};
use self::model::{Move, Step};

/// The price falls by this ratio from sweep to sweep, beginning below `PRICE_LIMIT`.
const PRICE_RATIO: f64 = 1.5;
const PRICE_LIMIT: f64 = 2.0;
/// Every move to a new broker gains much. Below this limit, the costs still decide their order.
const NEW_BROKER_PRICE_LIMIT: f64 = 12.0;
/// The surplus of bytes that the ceiling always permits.
const SLACK: f64 = 0.05;
/// The takers that each measure proposes, and the partners of an exchange on either side of the
/// ideal size.
const PROBES: usize = 3;
/// The lists whose replicas compete for the next step. In list order, the same broker would give
/// up a replica of every topic that has the same layout.
const WINDOW: usize = 16;

#[derive(Clone)]
pub(super) struct Search<'a> {
    pub(super) model: Model<'a>,
    /// The highest surplus of bytes to which a step may take a broker.
    ceiling: f64,
    /// The highest use to which a step may take a disk.
    pub(super) disk_ceiling: f64,
    /// The most bytes that all steps together may copy.
    budget: u64,
    /// The smallest budget that would have admitted a further step.
    least_budget: Cell<Option<u64>>,
}

/// The best step so far for one replica.
struct Offer {
    /// The gain for each byte of cost that another step must exceed.
    value: f64,
    step: Option<Step>,
}

/// A replica that may begin a step.
#[derive(Clone, Copy)]
struct Candidate {
    list: usize,
    giver: usize,
    /// The most that the step is expected to gain for each byte of cost.
    promise: f64,
}

impl Candidate {
    fn new(list: usize, giver: usize) -> Self {
        Self {
            list,
            giver,
            promise: 0.0,
        }
    }
}

impl<'a> Search<'a> {
    pub(super) fn new(model: Model<'a>) -> Self {
        Self {
            ceiling: model.ceiling(),
            disk_ceiling: model.disk_ceiling(),
            model,
            budget: u64::MAX,
            least_budget: Cell::new(None),
        }
    }

    pub(super) fn with_budget(self, budget: u64) -> Self {
        Self { budget, ..self }
    }

    pub(super) fn without_disk_ceiling(self) -> Self {
        Self {
            disk_ceiling: f64::INFINITY,
            ..self
        }
    }

    pub(super) fn least_budget(&self) -> Option<u64> {
        self.least_budget.get()
    }

    fn stays_below_ceilings(&self, step: Step) -> bool {
        self.model.stays_below(step, self.ceiling)
            && self.model.disks_stay_below(step, self.disk_ceiling)
    }

    fn affords(&self, step: Step) -> bool {
        self.admits(self.model.copied_bytes_after(step))
    }

    /// Whether the budget admits these bytes in all. A refusal is recorded.
    fn admits(&self, needed: u64) -> bool {
        if needed > self.budget {
            let least = self.least_budget().unwrap_or(u64::MAX).min(needed);
            self.least_budget.set(Some(least));
        }
        needed <= self.budget
    }

    /// Takes steps until none is worth `lowest_price`, which must be positive.
    pub(super) fn level(&mut self, lowest_price: f64) {
        // Large replicas go first, while the brokers are furthest apart.
        let mut order: Vec<_> = (0..self.model.lists.len()).collect();
        order.sort_by_key(|&list| Reverse(self.model.lists[list].settled_bytes));

        let limit = match self.model.leaderships {
            Some(_) => NEW_BROKER_PRICE_LIMIT,
            None => PRICE_LIMIT,
        };
        let higher_prices = (limit / lowest_price).log(PRICE_RATIO) as i32;
        for exponent in (1..=higher_prices).rev() {
            self.sweep(&order, lowest_price * PRICE_RATIO.powi(exponent));
        }
        while self.sweep(&order, lowest_price) {}
    }

    /// Gives each replica its best step above the price. Returns whether there was any.
    fn sweep(&mut self, order: &[usize], price: f64) -> bool {
        let mut has_moved = false;
        let mut takers = Vec::new();
        let mut candidates = Vec::new();
        for window in order.chunks(WINDOW) {
            for &list in window {
                let givers = self.model.lists[list].replicas.iter();
                candidates.extend(givers.map(|&giver| Candidate::new(list, giver)));
            }

            self.rank(&mut candidates, price);
            while let Some(Candidate { list, giver, .. }) = candidates.pop() {
                if let Some(step) = self.best_step(list, giver, price, &mut takers) {
                    self.model.take(step);
                    self.rank(&mut candidates, price);
                    has_moved = true;
                }
            }
        }
        has_moved
    }

    /// Keeps the candidates that may be worth the price, and puts the most promising one last.
    fn rank(&self, candidates: &mut Vec<Candidate>, price: f64) {
        let model = &self.model;
        candidates.retain_mut(|candidate| {
            let Candidate { list, giver, .. } = *candidate;
            if !model.lists[list].replicas.contains(&giver) || !model.may_give(list, giver) {
                return false;
            }
            candidate.promise = model.highest_gain(list, giver) / model.least_cost(list, giver);
            candidate.promise > price
        });
        candidates.sort_by(|one, other| one.promise.total_cmp(&other.promise));
    }

    /// `takers` is only a buffer.
    fn best_step(
        &self,
        list: usize,
        giver: usize,
        price: f64,
        takers: &mut Vec<usize>,
    ) -> Option<Step> {
        let model = &self.model;
        let least_gain = price * model.least_cost(list, giver);

        self.find_takers(list, giver, takers);
        let mut offer = Offer {
            value: price,
            step: None,
        };
        for &taker in takers.iter() {
            let first = Move { list, giver, taker };
            self.consider(Step::of(first), &mut offer);

            if model.highest_exchange_gain(first) > least_gain {
                for back in model.partners(first, PROBES) {
                    if model.permits(back) {
                        self.consider(Step::exchange(first, back), &mut offer);
                    }
                }
            }
        }
        offer.step
    }

    /// Lists the permitted takers that are lowest in each measure, and those that need no copy.
    fn find_takers(&self, list: usize, giver: usize, takers: &mut Vec<usize>) {
        let model = &self.model;
        let is_permitted = |&taker: &usize| model.permits(Move { list, giver, taker });

        takers.clear();
        takers.extend(model.lists[list].former_holders().filter(is_permitted));
        for (measure, _) in model.guides(list, giver) {
            let lowest = measure.lowest_takers(&model.shares);
            for taker in lowest.filter(is_permitted).take(PROBES) {
                if !takers.contains(&taker) {
                    takers.push(taker);
                }
            }
        }
    }

    fn consider(&self, step: Step, offer: &mut Offer) {
        let value = self.model.gain(step) / self.model.cost(step);
        if value > offer.value && self.stays_below_ceilings(step) && self.affords(step) {
            offer.value = value;
            offer.step = Some(step);
        }
    }
}
