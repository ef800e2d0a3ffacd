//! Proves that a partition is *steady*: written at least every [`MAX_GAP`]. Only the silence of
//! such a partition counts against its new leader.
//!
//! Among a thousand lightly written partitions, one always looks steady by chance. So the writes
//! for which a partition is chosen prove nothing. It needs [`PROVING_WRITES`] further ones, and only
//! one partition at a time can collect them. If its records arrive at random, the probability that
//! it does so and is then silent for a minute is at most 0.4%, whatever their rate.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use klamm_protocol::Offset;

/// The longest time between two writes to a steady partition, and the shortest time for which it
/// must have been written.
pub const MAX_GAP: Duration = Duration::from_secs(10);

const PROVING_WRITES: u32 = 3;

/// The partitions that may still prove to be steady. `N` is the caller's name for a partition.
#[derive(Debug)]
pub struct SteadyProof<N> {
    logs: BTreeMap<N, Log>,
    /// How long a partition may be silent before its first write.
    first_gap: Duration,
    /// The partition that is being proven, and the number of writes that it must reach.
    chosen: Option<(N, u32)>,
}

#[derive(Debug, Default)]
struct Log {
    /// The latest end, and the time of its first reading.
    end: Option<(Offset, Duration)>,
    first_write: Option<Duration>,
    /// The number of readings in which it had grown.
    writes: u32,
}

impl<N> Default for SteadyProof<N> {
    fn default() -> Self {
        Self {
            logs: BTreeMap::new(),
            first_gap: Duration::ZERO,
            chosen: None,
        }
    }
}

impl<N: Clone + Ord> SteadyProof<N> {
    /// Watches the partitions with these `names`. Each may be silent for `first_gap` at first.
    pub fn new(names: impl IntoIterator<Item = N>, first_gap: Duration) -> Self {
        let logs = names.into_iter().map(|name| (name, Log::default()));
        Self {
            logs: logs.collect(),
            first_gap,
            chosen: None,
        }
    }

    /// Whether every partition has been ruled out.
    pub fn has_failed(&self) -> bool {
        self.logs.is_empty()
    }

    /// Returns the partitions to read.
    pub fn names(&self) -> Vec<N> {
        self.logs.keys().cloned().collect()
    }

    /// Returns the partition that is being proven.
    pub fn chosen(&self) -> Option<&N> {
        self.chosen.as_ref().map(|(name, _)| name)
    }

    /// Rules out the partitions that fail `keep`.
    pub fn retain(&mut self, keep: impl Fn(&N) -> bool) {
        self.logs.retain(|name, _| keep(name));
        self.chosen.take_if(|(name, _)| !keep(name));
    }

    /// Records the response to a request that was in flight for `period`. All periods must count
    /// from the same origin. A partition without an offset begins again. Returns a steady partition
    /// that has just grown, and forgets it.
    pub fn record(
        &mut self,
        period: Range<Duration>,
        end_of: impl Fn(&N) -> Option<Offset>,
    ) -> Option<N> {
        self.logs.retain(|name, log| {
            match end_of(name) {
                Some(end) => return log.record(&period, end, self.first_gap),
                None => *log = Log::default(),
            }
            true
        });

        let is_unbroken = |name: &_| self.logs.get(name).is_some_and(|log| log.writes > 0);
        self.chosen.take_if(|(name, _)| !is_unbroken(name));
        let Some((name, goal)) = &self.chosen else {
            self.choose();
            return None;
        };

        let log = &self.logs[name];
        let (_, last_write) = log.end?;
        let written_for = last_write.saturating_sub(log.first_write?);
        if log.writes < *goal || written_for < MAX_GAP {
            return None;
        }

        let (name, _) = self.chosen.take()?;
        self.logs.remove(&name);
        Some(name)
    }

    fn choose(&mut self) {
        let written = self.logs.iter().filter(|(_, log)| log.writes > 0);
        self.chosen = written
            .max_by_key(|(_, log)| log.writes)
            .map(|(name, log)| (name.clone(), log.writes + PROVING_WRITES));
    }
}

impl Log {
    /// Returns whether the partition may still be steady.
    fn record(&mut self, period: &Range<Duration>, end: Offset, first_gap: Duration) -> bool {
        let (previous, unchanged_since) = *self.end.get_or_insert((end, period.end));
        if end != previous {
            self.end = Some((end, period.end));
            self.first_write.get_or_insert(period.end);
            self.writes += 1;
            return true;
        }

        let max_gap = if self.writes == 0 { first_gap } else { MAX_GAP };
        period.start.saturating_sub(unchanged_since) < max_gap
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the partitions every second. Each is unchanged (`.`), has grown (`+`), or fails (`!`).
    /// Returns the second and the index of the first steady one.
    fn prove(logs: &[&str]) -> Option<(usize, usize)> {
        let mut proof = SteadyProof::new(0..logs.len(), MAX_GAP);

        (0..logs[0].len()).find_map(|second| {
            let now = Duration::from_secs(second as u64);
            let end_of = |&index: &usize| {
                let past = &logs[index][..=second];
                let writes = past.matches('+').count();
                (!past.ends_with('!')).then_some(Offset(writes as i64))
            };
            Some((second, proof.record(now..now, end_of)?))
        })
    }

    #[test]
    fn proof_takes_ten_seconds_and_four_writes_without_a_longer_gap() {
        for (log, expected) in [
            (".+++++++++++", Some(11)),
            (".++++++++++..............", None),
            (".+.........+.........+.........+", Some(31)),
            (".+..........+.........+.........+.........+", None),
            ("...........++++++++++++", None),
            (".+++++!.+++++++++++", Some(18)),
        ] {
            assert_eq!(prove(&[log]).map(|(second, _)| second), expected, "{log}");
        }
    }

    #[test]
    fn writes_before_the_choice_prove_nothing() {
        let first = ".+..........................";
        let lucky = "..+..+..+..+..+.............";
        let steady = "..+.....+.....+.....+.....+.";
        assert_eq!(prove(&[first, lucky]), None);
        assert_eq!(prove(&[first, steady]), Some((26, 1)));
    }
}
