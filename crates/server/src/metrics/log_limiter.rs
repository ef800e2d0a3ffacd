use std::collections::BTreeMap;
use std::time::Duration;

/// Between two lines about the same.
const PAUSE: Duration = Duration::from_secs(10);

/// What was told of each of many: what fails is tried again many times a second, for as long as it
/// fails. What they are may be others' to choose. Beyond `max` of them, some are told once more than
/// they need be.
#[derive(Debug)]
pub(crate) struct Paced<K, W> {
    max: usize,
    told: BTreeMap<K, Told<W>>,
}

#[derive(Debug)]
struct Told<W> {
    what: W,
    at: Duration,
    /// How many like it have come since.
    untold: u64,
}

impl<K: Ord, W: PartialEq> Paced<K, W> {
    pub(crate) fn new(max: usize) -> Self {
        let told = BTreeMap::new();
        Self { max, told }
    }

    /// Says whether that is to be told of `whose`, and then how many like it were not told since the
    /// last that was.
    pub(crate) fn came(&mut self, whose: K, what: W, now: Duration) -> Option<u64> {
        if self.told.len() >= self.max && !self.told.contains_key(&whose) {
            self.told.clear();
        }
        let known = self.told.get_mut(&whose);
        let untold = match known.filter(|told| told.what == what) {
            Some(told) if now.saturating_sub(told.at) < PAUSE => {
                told.untold += 1;
                return None;
            }
            Some(told) => told.untold,
            None => 0,
        };
        let told = Told {
            what,
            at: now,
            untold: 0,
        };
        self.told.insert(whose, told);
        Some(untold)
    }

    /// What comes next of `whose` is news.
    pub(crate) fn ended(&mut self, whose: &K) {
        self.told.remove(whose);
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.told.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 100;

    fn tenths(tenths: u64) -> Duration {
        Duration::from_millis(100 * tenths)
    }

    #[test]
    fn what_goes_on_is_told_once_and_then_now_and_then() {
        let mut troubles = Paced::new(MAX);
        let came = (0..=200).map(|at| troubles.came("nobody answers", (), tenths(at)));
        let told: Vec<(usize, u64)> = came
            .enumerate()
            .filter_map(|(at, told)| told.map(|untold| (at, untold)))
            .collect();
        assert_eq!(told, [(0, 0), (100, 99), (200, 99)]);
    }

    #[test]
    fn another_trouble_is_told_at_once() {
        let mut troubles = Paced::new(MAX);
        assert_eq!(troubles.came("one", (), tenths(0)), Some(0));
        assert_eq!(troubles.came("two", (), tenths(1)), Some(0));
        assert_eq!(troubles.came("one", (), tenths(2)), None);
    }

    #[test]
    fn troubles_that_others_make_up_fill_no_memory() {
        let mut troubles = Paced::new(MAX);
        for number in 0..10_000 {
            assert_eq!(troubles.came(number, (), tenths(0)), Some(0));
            assert!(troubles.len() <= MAX);
        }
    }
}
