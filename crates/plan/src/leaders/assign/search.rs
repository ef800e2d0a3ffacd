//! A local search that evens out the brokers' loads, the total weights that they lead.
//!
//! The search first makes the mandatory moves. Each later step moves one partition off the busiest
//! broker that has a useful move. It prefers a partition that returns to its preferred replica, so
//! that it reverts a failover before it reorders any replicas. Otherwise, it picks the move that
//! most reduces the sum of squared loads. If no such move is left, the busiest broker of all swaps
//! a partition for a lighter one. No step after the mandatory moves raises the highest load.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Problem;

/// The load difference to ignore as measurement noise, as a percentage of the mean load.
const TOLERANCE_PERCENT: u128 = 2;

/// The partitions that could move from one broker to another. Each entry holds whether that broker
/// is the preferred replica, the weight, and the index in `Problem::items`.
type Route = BTreeSet<(bool, u128, usize)>;

/// The next step would exceed the limit of leader changes.
pub(super) struct LimitReached;

pub(super) struct Search<'a> {
    problem: &'a Problem<'a>,
    weights: &'a [u64],
    pub(super) leaders: Vec<usize>,
    /// The largest load difference at which two brokers still count as balanced.
    pub(super) tolerance: u128,
    /// A partition with at most this weight is not worth a leader change.
    negligible_weight: u128,
    loads: Vec<u128>,
    counts: Vec<usize>,
    /// The routes from each broker, by destination. With them, a step scans no partitions.
    routes: Vec<BTreeMap<usize, Route>>,
    moves_left: usize,
}

impl<'a> Search<'a> {
    pub(super) fn new(problem: &'a Problem<'a>, weights: &'a [u64], limit: usize) -> Self {
        let leaders = problem.current_leaders();
        let loads = problem.loads(weights, &leaders);
        let noise = loads.iter().sum::<u128>() * TOLERANCE_PERCENT / 100;

        let mut search = Self {
            problem,
            weights,
            tolerance: noise / loads.len().max(1) as u128,
            negligible_weight: noise / leaders.len().max(1) as u128,
            counts: vec![0; loads.len()],
            routes: vec![BTreeMap::new(); loads.len()],
            moves_left: limit,
            leaders,
            loads,
        };
        for item in 0..weights.len() {
            search.counts[search.leaders[item]] += 1;
            search.update_routes(item, Route::insert);
        }
        search
    }

    /// Moves the partitions whose leader must not keep them, starting with the heaviest.
    pub(super) fn make_mandatory_moves(&mut self) -> Result<(), LimitReached> {
        let problem = self.problem;
        let mut mandatory: Vec<_> = (0..self.leaders.len())
            .filter(|&item| problem.must_move(item))
            .collect();
        mandatory.sort_by_key(|&item| Reverse(self.weights[item]));

        for item in mandatory {
            let candidates = problem.candidates(item).iter().copied();
            let lightest = candidates
                .min_by_key(|&broker| (self.loads[broker], self.counts[broker]))
                .expect("a partition has a candidate");
            self.step(&[(item, lightest)])?;
        }
        Ok(())
    }

    /// Makes moves and swaps until none is useful.
    pub(super) fn improve(&mut self) -> Result<(), LimitReached> {
        loop {
            while self.relieve_brokers()? {}

            let peak = self.loads.iter().max();
            let mut busiest = (0..self.loads.len()).filter(|&id| self.loads.get(id) == peak);
            match busiest.find_map(|broker| self.best_swap(broker)) {
                Some(swap) => self.step(&swap)?,
                None => return Ok(()),
            }
        }
    }

    /// Moves partitions off the busiest broker, and sets that broker aside once it has no useful
    /// move. Returns whether any partition has moved.
    fn relieve_brokers(&mut self) -> Result<bool, LimitReached> {
        let mut has_moved = false;
        let mut open: Vec<_> = (0..self.loads.len()).collect();
        while let Some(&busiest) = open.iter().max_by_key(|&&broker| self.loads[broker]) {
            if let Some(change) = self.best_move(busiest) {
                self.step(&[change])?;
                has_moved = true;
            } else {
                open.retain(|&broker| broker != busiest);
            }
        }
        Ok(has_moved)
    }

    /// Returns the partition that broker `from` should give up, and its new leader.
    fn best_move(&self, from: usize) -> Option<(usize, usize)> {
        let mut best = None;
        for (&to, route) in &self.routes[from] {
            let gap = self.loads[from].saturating_sub(self.loads[to]);
            if gap <= self.tolerance {
                continue;
            }

            let ideal = (gap / 2).min(gap - self.tolerance - 1);
            for &(is_return, weight, item) in nearest(route, ideal) {
                let gain = self.gain(gap, weight);
                let fewest_leaders = Reverse(self.counts[to]);
                best = best.max(gain.map(|gain| (is_return, gain, item, fewest_leaders, to)));
            }
        }
        best.map(|(_, _, item, _, to)| (item, to))
    }

    /// Returns the two moves of the best swap between broker `from` and a lighter one.
    fn best_swap(&self, from: usize) -> Option<[(usize, usize); 2]> {
        let mut best = None;
        for (&to, route) in &self.routes[from] {
            let gap = self.loads[from].saturating_sub(self.loads[to]);
            let Some(way_back) = self.routes[to].get(&from) else {
                continue;
            };
            if gap <= 2 * self.tolerance {
                continue;
            }

            // This route is short, because each of its partitions is too heavy for a single move.
            for &(_, weight, item) in route {
                for &(_, other_weight, other) in nearest(way_back, weight.saturating_sub(gap / 2)) {
                    let shifted = weight.saturating_sub(other_weight);
                    let gain = self.gain(gap, shifted).filter(|_| shifted > self.tolerance);
                    best = best.max(gain.map(|gain| (gain, [(item, to), (other, from)])));
                }
            }
        }
        best.map(|(_, swap)| swap)
    }

    /// Returns how much the balance improves if the load `shifted` goes to a broker that is lighter
    /// by `gap`. Returns `None` if there is no significant improvement.
    fn gain(&self, gap: u128, shifted: u128) -> Option<u128> {
        (gap > shifted + self.tolerance).then(|| shifted.saturating_mul(gap - shifted))
    }

    /// Gives each partition its new leader, or changes nothing if that would exceed the limit.
    fn step(&mut self, moves: &[(usize, usize)]) -> Result<(), LimitReached> {
        // Moving a partition again adds no leader change.
        let first_moves = moves
            .iter()
            .filter(|&&(item, _)| self.leaders[item] == self.problem.items[item].leader)
            .count();
        self.moves_left = self
            .moves_left
            .checked_sub(first_moves)
            .ok_or(LimitReached)?;

        for &(item, to) in moves {
            let from = self.leaders[item];
            let weight = u128::from(self.weights[item]);

            self.update_routes(item, |route, entry| route.remove(&entry));
            self.leaders[item] = to;
            self.update_routes(item, Route::insert);

            self.loads[from] -= weight;
            self.loads[to] += weight;
            self.counts[from] -= 1;
            self.counts[to] += 1;
        }
        Ok(())
    }

    /// Calls `update` with each route that partition `item` could take, and its entry there.
    fn update_routes(&mut self, item: usize, update: fn(&mut Route, (bool, u128, usize)) -> bool) {
        let weight = u128::from(self.weights[item]);
        if weight <= self.negligible_weight {
            return;
        }

        let problem = self.problem;
        let from = self.leaders[item];
        for &to in problem.candidates(item).iter().filter(|&&to| to != from) {
            let is_return = problem.items[item].preferred == Some(to);
            let route = self.routes[from].entry(to).or_default();
            update(route, (is_return, weight, item));
        }
    }
}

/// Iterates over the partitions whose weight is closest to `weight` on either side, both among
/// those that would return to their preferred replica and among the others.
fn nearest(route: &Route, weight: u128) -> impl Iterator<Item = &(bool, u128, usize)> {
    [false, true].into_iter().flat_map(move |is_return| {
        let pivot = (is_return, weight, usize::MAX);
        let below = route.range(..pivot).next_back();
        below.into_iter().chain(route.range(pivot..).next())
    })
}
