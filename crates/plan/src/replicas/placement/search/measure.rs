//! What each broker has of some replicas, as bytes or as a count, compared with its share.

use std::cell::OnceCell;
use std::cmp::Ordering;

/// The brokers of a search, by index.
#[derive(Clone)]
pub(super) struct Shares {
    /// Each broker's share, as a multiple of the mean.
    pub(super) of_broker: Vec<f64>,
    /// The brokers that may get new replicas, in ascending order.
    pub(super) takers: Vec<usize>,
}

#[derive(Clone)]
pub(super) struct Measure {
    mean: f64,
    /// The smallest amount to which a surplus is compared, such as one replica.
    unit: f64,
    /// The bytes that an amount of one is worth.
    weight: f64,
    /// Sorted by broker. It is sparse, because most topics of a large cluster are small.
    amounts: Vec<(usize, f64)>,
    /// The takers by ascending surplus. Most topics never need it.
    order: OnceCell<Vec<u32>>,
}

impl Measure {
    /// Returns a measure without amounts, whose brokers are to share `total`.
    pub(super) fn new(shares: &Shares, total: f64, unit: f64, weight: f64) -> Self {
        Self {
            mean: total / shares.of_broker.len().max(1) as f64,
            unit: unit.max(1.0),
            weight,
            amounts: Vec::new(),
            order: OnceCell::new(),
        }
    }

    pub(super) fn amount(&self, broker: usize) -> f64 {
        match self.position(broker) {
            Ok(position) => self.amounts[position].1,
            Err(_) => 0.0,
        }
    }

    /// Iterates over the brokers that have, or once had, an amount.
    pub(super) fn holders(&self) -> impl Iterator<Item = usize> {
        self.amounts.iter().map(|&(broker, _)| broker)
    }

    pub(super) fn share(&self, shares: &Shares, broker: usize) -> f64 {
        self.mean * shares.of_broker[broker]
    }

    /// Returns the amount that makes a broker's surplus 1.
    pub(super) fn scale(&self, shares: &Shares, broker: usize) -> f64 {
        self.share(shares, broker).max(self.unit)
    }

    /// Returns what a broker has beyond its share, relative to that share, once it has `more`.
    pub(super) fn surplus(&self, shares: &Shares, broker: usize, more: f64) -> f64 {
        let share = self.share(shares, broker);
        (self.amount(broker) + more - share) / share.max(self.unit)
    }

    /// Returns how far the weighted sum of squares falls if a broker's amount changes.
    pub(super) fn gain(&self, shares: &Shares, broker: usize, change: f64) -> f64 {
        -self.weight * change * self.surplus(shares, broker, change / 2.0)
    }

    /// Returns the gain of passing `amount` from one broker to another.
    pub(super) fn transfer_gain(
        &self,
        shares: &Shares,
        giver: usize,
        taker: usize,
        amount: f64,
    ) -> f64 {
        self.gain(shares, giver, -amount) + self.gain(shares, taker, amount)
    }

    /// Returns an upper bound for the gain of passing `amount` to any taker.
    pub(super) fn highest_gain(&self, shares: &Shares, giver: usize, amount: f64) -> f64 {
        let Some(&lowest) = self.order(shares).first() else {
            return 0.0;
        };
        let gap = self.surplus(shares, giver, 0.0) - self.surplus(shares, lowest as usize, 0.0);
        self.weight * amount * gap.max(0.0)
    }

    /// Iterates over the takers by ascending surplus.
    pub(super) fn lowest_takers(&self, shares: &Shares) -> impl Iterator<Item = usize> + use<'_> {
        self.order(shares).iter().map(|&broker| broker as usize)
    }

    pub(super) fn add(&mut self, shares: &Shares, broker: usize, change: f64) {
        match self.position(broker) {
            Ok(position) => self.amounts[position].1 += change,
            Err(position) => self.amounts.insert(position, (broker, change)),
        }

        let Some(mut order) = self.order.take() else {
            return;
        };
        if let Some(old) = order.iter().position(|&other| other as usize == broker) {
            let entry = order.remove(old);
            let new = order.partition_point(|&other| self.compare(shares, other, entry).is_lt());
            order.insert(new, entry);
        }
        self.order = order.into();
    }

    fn order(&self, shares: &Shares) -> &[u32] {
        self.order.get_or_init(|| {
            let mut order: Vec<_> = shares.takers.iter().map(|&taker| taker as u32).collect();
            order.sort_by(|&one, &other| self.compare(shares, one, other));
            order
        })
    }

    fn compare(&self, shares: &Shares, one: u32, other: u32) -> Ordering {
        let surplus = |broker| self.surplus(shares, broker as usize, 0.0);
        surplus(one)
            .total_cmp(&surplus(other))
            .then(one.cmp(&other))
    }

    fn position(&self, broker: usize) -> Result<usize, usize> {
        // A measure that covers all brokers needs no search.
        if broker < self.amounts.len() && self.amounts[broker].0 == broker {
            return Ok(broker);
        }
        self.amounts
            .binary_search_by_key(&broker, |&(holder, _)| holder)
    }
}
