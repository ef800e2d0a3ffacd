//! Greedy heuristics that balance leaders by partition weight, or cap the number of leader changes.
//!
//! Both return the chosen leaders, and whether the cap caused some changes to be omitted.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Problem;

/// The load difference to ignore as measurement noise, as a percentage of the mean load.
const TOLERANCE_PERCENT: u128 = 2;

/// Reduces the ideal leader assignment, `optimum`, to at most `limit` leader changes. Returns the
/// leaders, and whether any change was dropped.
///
/// Mandatory changes have priority. A change is mandatory if the current leader is not allowed to
/// keep the partition. The other changes are ranked by the difference in leader count between the
/// old and the new leader, largest first.
pub(super) fn truncate(
    problem: &Problem<'_>,
    optimum: Vec<usize>,
    limit: usize,
) -> (Vec<usize>, bool) {
    let mut leaders = problem.current_leaders();
    let changed = (0..leaders.len()).filter(|&item| leaders[item] != optimum[item]);
    if changed.clone().count() <= limit {
        return (optimum, false);
    }

    let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for item in changed {
        groups
            .entry((problem.must_move(item), leaders[item], optimum[item]))
            .or_default()
            .push(item);
    }
    let mut counts = vec![0_i64; problem.brokers.len()];
    for &broker in &leaders {
        counts[broker] += 1;
    }

    // Half of a swap makes the balance worse, so such changes are held back until they pay off.
    let mut held_back = Vec::new();
    let mut loss = 0;
    for _ in 0..limit {
        let (&(is_mandatory, from, to), items) = groups
            .iter_mut()
            .filter(|(_, items)| !items.is_empty())
            .max_by_key(|&(&(is_mandatory, from, to), _)| (is_mandatory, counts[from] - counts[to]))
            .expect("there are more changes than the limit");
        held_back.extend(items.pop());
        loss += counts[to] + 1 - counts[from];
        counts[from] -= 1;
        counts[to] += 1;

        if is_mandatory || loss <= 0 {
            for item in held_back.drain(..) {
                leaders[item] = optimum[item];
            }
            loss = 0;
        }
    }
    (leaders, true)
}

/// Greedily evens out broker load, which is the total weight of the partitions that a broker leads.
/// Returns the leaders, and whether the search stopped at `limit` leader changes.
///
/// The search first makes the mandatory moves, starting with the heaviest partition. A move is
/// mandatory if the current leader is not allowed to keep the partition. Each later step moves one
/// partition off the busiest broker. It picks the move that most reduces the sum of squared loads.
pub(super) fn balance_weights(problem: &Problem<'_>, limit: usize) -> (Vec<usize>, bool) {
    let mut search = Search::new(problem, limit);
    let is_partial = search.run().is_err();
    (search.leaders, is_partial)
}

struct LimitReached;

struct Search<'a> {
    problem: &'a Problem<'a>,
    leaders: Vec<usize>,
    /// The partitions that each broker leads, as indexes into `Problem::items`.
    led: Vec<Vec<usize>>,
    loads: Vec<u128>,
    moves_left: usize,
    /// The threshold for ignoring light partitions. A partition with at most this weight is not
    /// worth a leader change.
    negligible_weight: u128,
    /// The largest load difference at which two brokers still count as balanced.
    negligible_gap: u128,
}

impl<'a> Search<'a> {
    fn new(problem: &'a Problem<'a>, limit: usize) -> Self {
        let mut led = vec![Vec::new(); problem.brokers.len()];
        let mut loads = vec![0; problem.brokers.len()];
        for (index, item) in problem.items.iter().enumerate() {
            led[item.leader].push(index);
            loads[item.leader] += u128::from(item.weight);
        }
        let tolerance = loads.iter().sum::<u128>() * TOLERANCE_PERCENT / 100;
        Self {
            problem,
            leaders: problem.current_leaders(),
            moves_left: limit,
            negligible_weight: tolerance / problem.items.len().max(1) as u128,
            negligible_gap: tolerance / loads.len().max(1) as u128,
            led,
            loads,
        }
    }

    fn run(&mut self) -> Result<(), LimitReached> {
        let mut mandatory: Vec<_> = (0..self.leaders.len())
            .filter(|&item| self.problem.must_move(item))
            .collect();
        mandatory.sort_by_key(|&item| Reverse(self.weight(item)));
        for item in mandatory {
            self.move_to_lightest(item)?;
        }

        let mut improved = true;
        while improved {
            improved = false;
            let mut open: Vec<_> = (0..self.loads.len()).collect();
            while let Some(busiest) = open
                .iter()
                .copied()
                .max_by_key(|&broker| self.loads[broker])
            {
                let gains = self.led[busiest]
                    .iter()
                    .filter_map(|&item| Some((self.gain(item)?, item)));
                if let Some((_, item)) = gains.max() {
                    self.move_to_lightest(item)?;
                    improved = true;
                } else {
                    open.retain(|&broker| broker != busiest);
                }
            }
        }
        Ok(())
    }

    fn weight(&self, item: usize) -> u128 {
        self.problem.items[item].weight.into()
    }

    fn lightest_candidate(&self, item: usize) -> usize {
        let candidates = self.problem.candidates(item).iter().copied();
        candidates
            .min_by_key(|&broker| (self.loads[broker], self.led[broker].len()))
            .expect("a partition has a candidate")
    }

    /// Returns how much the balance improves if the least loaded eligible broker becomes the leader
    /// of partition `item`. Returns `None` if there is no significant improvement.
    fn gain(&self, item: usize) -> Option<u128> {
        let weight = self.weight(item);
        let gap = self.loads[self.leaders[item]] - self.loads[self.lightest_candidate(item)];
        (weight > self.negligible_weight && gap > weight + self.negligible_gap)
            .then(|| weight.saturating_mul(gap - weight))
    }

    fn move_to_lightest(&mut self, item: usize) -> Result<(), LimitReached> {
        let from = self.leaders[item];
        let to = self.lightest_candidate(item);
        let weight = self.weight(item);

        // Moving a partition again adds no leader change.
        if from == self.problem.items[item].leader {
            self.moves_left = self.moves_left.checked_sub(1).ok_or(LimitReached)?;
        }

        self.led[from].retain(|&other| other != item);
        self.led[to].push(item);
        self.loads[from] -= weight;
        self.loads[to] += weight;
        self.leaders[item] = to;
        Ok(())
    }
}
