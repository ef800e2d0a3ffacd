//! Decides which of the [`Search`]'s moves to make, and which leaders to make the preferred ones.
//!
//! Sampled weights are noisy, so the search finds some gain in almost every sample. A sampled
//! balance therefore undoes the moves that the highest load does not depend on. It makes the others
//! only if they clearly lower the highest load in both halves of the sample.
//!
//! The gain is tested before the number of moves is capped. A repeated command takes a new sample,
//! and finishes an interrupted plan if its result is still even.
//!
//! A preferred replica that can lead, but does not, is replaced only if its election would overload
//! a broker. Idle partitions return with the next preferred election.

use super::search::Search;
use super::{Problem, Solution};
use crate::Withheld;

/// The percentage by which a sampled balance must lower the highest load.
const MIN_GAIN_PERCENT: u128 = 10;

/// The weight of each partition that has a leader, in the order of `Cluster::partitions`.
pub(crate) struct Weights {
    pub(crate) whole: Vec<u64>,
    /// The weights in each half of the sample, if they were sampled.
    pub(crate) halves: Option<[Vec<u64>; 2]>,
}

impl Problem<'_> {
    /// Evens out the total weight that each broker leads, with at most `limit` leader changes.
    pub(crate) fn even_out_weights(&self, weights: &Weights, limit: usize) -> Solution {
        let mut search = Search::new(self, &weights.whole, usize::MAX);
        let _ = search.make_mandatory_moves();
        let baseline = search.leaders.clone();
        let _ = search.improve();
        let Search {
            mut leaders,
            tolerance,
            ..
        } = search;

        if weights.halves.is_some() {
            self.move_lightest(&weights.whole, &mut leaders, &baseline, 0);

            // After a failover, any plan has a large gain. New replica orders need their own.
            let returned = self.with_load_returned(&weights.whole, &baseline);
            let has_gain =
                |from: &[usize], to: &[usize]| self.reason_to_withhold(weights, from, to).is_none();
            if has_gain(&baseline, &returned) && !has_gain(&returned, &leaders) {
                leaders = returned;
            }
        }
        let withheld = self.reason_to_withhold(weights, &baseline, &leaders);
        if withheld.is_some() {
            leaders = baseline;
        }

        let needed_moves = self.count_moves(&leaders);
        if needed_moves > limit {
            leaders = self.first_moves(&weights.whole, limit);
        }

        let after_election = match withheld {
            Some(_) => self.election_result(&leaders),
            None => self.harmless_elections(&weights.whole, &leaders, tolerance),
        };
        let chosen = leaders
            .iter()
            .zip(after_election)
            .map(|(&leader, elected)| (leader == elected).then_some(leader));
        Solution {
            leaders: self.by_partition(chosen),
            omitted_moves: needed_moves - self.count_moves(&leaders),
            withheld,
        }
    }

    fn reason_to_withhold(
        &self,
        weights: &Weights,
        before: &[usize],
        after: &[usize],
    ) -> Option<Withheld> {
        // A waiting partition's load is on one broker now, and will be on another soon.
        let mut weighed = self.items.iter().zip(&weights.whole);
        if weighed.any(|(item, &weight)| item.is_waiting && weight > 0) {
            return Some(Withheld::Waiting);
        }

        let gains = |weights: &Vec<u64>| {
            let ceiling = self.peak(weights, before) * (100 - MIN_GAIN_PERCENT);
            self.peak(weights, after) * 100 < ceiling
        };
        match weights.halves.as_ref()?.each_ref().map(gains) {
            [true, true] if gains(&weights.whole) => None,
            [false, false] if !gains(&weights.whole) => Some(Withheld::SmallGain),
            _ => Some(Withheld::UnsteadyGain),
        }
    }

    /// Returns the leaders after the search's first `limit` changes, which are its most effective.
    fn first_moves(&self, weights: &[u64], limit: usize) -> Vec<usize> {
        let mut search = Search::new(self, weights, limit);
        let _ = search
            .make_mandatory_moves()
            .and_then(|()| search.improve());
        search.leaders
    }

    /// Returns the leaders that a preferred election would choose, if the plan reordered only the
    /// partitions that it moves.
    fn election_result(&self, leaders: &[usize]) -> Vec<usize> {
        let pairs = self.items.iter().zip(leaders);
        pairs
            .map(|(item, &leader)| match item.preferred {
                Some(preferred) if leader == item.leader => preferred,
                _ => leader,
            })
            .collect()
    }

    /// Like [`Self::election_result`], but the idle partitions stay.
    fn with_load_returned(&self, weights: &[u64], leaders: &[usize]) -> Vec<usize> {
        let mut returned = self.election_result(leaders);
        for item in (0..leaders.len()).filter(|&item| weights[item] == 0) {
            returned[item] = leaders[item];
        }
        returned
    }

    /// Like [`Self::election_result`], but without the elections that would undo the balance.
    fn harmless_elections(&self, weights: &[u64], leaders: &[usize], slack: u128) -> Vec<usize> {
        let mut elected = leaders.to_vec();
        self.move_lightest(weights, &mut elected, &self.election_result(leaders), slack);
        elected
    }

    /// Moves partitions to their `destinations`, lightest first, as long as no broker exceeds the
    /// present highest load by more than `slack`.
    fn move_lightest(
        &self,
        weights: &[u64],
        leaders: &mut [usize],
        destinations: &[usize],
        slack: u128,
    ) {
        let ceiling = self.peak(weights, leaders) + slack;
        let mut loads = self.loads(weights, leaders);

        let mut arrivals = vec![Vec::new(); loads.len()];
        for item in (0..leaders.len()).filter(|&item| leaders[item] != destinations[item]) {
            arrivals[destinations[item]].push((u128::from(weights[item]), item));
        }
        for queue in &mut arrivals {
            queue.sort_unstable_by(|a, b| b.cmp(a));
        }

        let mut open: Vec<_> = (0..loads.len()).collect();
        while let Some(to) = open.pop() {
            while let Some(&(weight, item)) = arrivals[to].last()
                && loads[to] + weight <= ceiling
            {
                arrivals[to].pop();
                loads[to] += weight;
                loads[leaders[item]] -= weight;

                // The previous leader may now have room for one of its own arrivals.
                open.push(leaders[item]);
                leaders[item] = to;
            }
        }
    }

    fn peak(&self, weights: &[u64], leaders: &[usize]) -> u128 {
        self.loads(weights, leaders).into_iter().max().unwrap_or(0)
    }
}
