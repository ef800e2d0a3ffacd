//! Finds the partitions that are written without a pause. This takes ten seconds, so it runs in the
//! background while a roll waits for the cluster to settle, or while a broker is compared.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::View;
use tokio::sync::watch::{self, Receiver, Sender};
use tokio::time::{Instant, sleep, timeout_at};

use super::sample::Replica;
use super::traffic::growth;
use crate::{Admin, BrokerId, TopicPartition};

/// A partition is steady if it grows in each of this many consecutive periods.
const PERIODS: u32 = 5;
const PERIOD: Duration = Duration::from_secs(2);

/// Samples log end offsets on one broker, until it is dropped or a read fails.
pub(crate) struct TrafficWatch(Receiver<Streaks>);

impl TrafficWatch {
    pub(crate) fn start(
        admin: &Admin,
        view: &View,
        id: BrokerId,
        names: Vec<TopicPartition>,
    ) -> Self {
        let (sender, receiver) = watch::channel(Streaks::default());
        if !names.is_empty()
            && let Some(broker) = Replica::new(admin, view, id)
        {
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    () = sample(&broker, &names, &sender) => {}
                }
            });
        }
        Self(receiver)
    }

    /// Whether the sampling has ended, because a read has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Returns the partitions that have grown since the watch began.
    pub(super) fn grown(&self) -> Vec<TopicPartition> {
        self.0.borrow().lengths.keys().cloned().collect()
    }

    /// Waits until the steady partitions are known. There are none if a read has failed.
    pub(super) async fn steady(&mut self) -> BTreeSet<TopicPartition> {
        let known = self.0.wait_for(|streaks| streaks.steady().is_some()).await;
        known
            .ok()
            .and_then(|streaks| streaks.steady())
            .unwrap_or_default()
    }

    /// Waits for a new sample with steady partitions. There are none if the `deadline` passes
    /// first, or if a read has failed.
    pub(super) async fn next_steady(&mut self, deadline: Instant) -> BTreeSet<TopicPartition> {
        while let Ok(Ok(())) = timeout_at(deadline, self.0.changed()).await {
            let steady = self.0.borrow().steady().unwrap_or_default();
            if !steady.is_empty() {
                return steady;
            }
        }
        BTreeSet::new()
    }
}

/// A failed read is not repeated, because requests could pile up on a broker with a hung disk.
async fn sample(broker: &Replica, names: &[TopicPartition], sender: &Sender<Streaks>) {
    let mut ends = broker.log_ends(names).await;
    while !ends.is_empty() {
        sleep(PERIOD).await;
        let previous = std::mem::replace(&mut ends, broker.log_ends(names).await);
        sender.send_modify(|streaks| streaks.record(growth(&previous, &ends).into_keys()));
    }
}

/// For how many consecutive periods each partition has grown, up to the latest one.
#[derive(Default)]
struct Streaks {
    periods: u32,
    /// A partition that has never grown has no entry.
    lengths: BTreeMap<TopicPartition, u32>,
}

impl Streaks {
    fn record(&mut self, grown: impl IntoIterator<Item = TopicPartition>) {
        self.periods += 1;
        let grown: BTreeSet<_> = grown.into_iter().collect();
        for (name, length) in &mut self.lengths {
            if !grown.contains(name) {
                *length = 0;
            }
        }
        for name in grown {
            *self.lengths.entry(name).or_default() += 1;
        }
    }

    /// Returns the partitions that were steady in the latest periods, once that is known.
    fn steady(&self) -> Option<BTreeSet<TopicPartition>> {
        if self.periods == 0 {
            return None;
        }

        let required = self.periods.min(PERIODS);
        let unbroken: BTreeSet<_> = self
            .lengths
            .iter()
            .filter(|&(_, &length)| length >= required)
            .map(|(name, _)| name.clone())
            .collect();

        // The result is known early if every partition has already had a pause.
        let is_known = required == PERIODS || unbroken.is_empty();
        is_known.then_some(unbroken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_periods_count() {
        for (periods, is_steady) in [
            ("", None),
            ("++++", None),
            ("+-", Some(false)),
            ("+++++", Some(true)),
            ("+++++-", Some(false)),
            ("+-++++", Some(false)),
            ("+-+++++", Some(true)),
        ] {
            let mut streaks = Streaks::default();
            for period in periods.chars() {
                streaks.record((period == '+').then(|| TopicPartition::new("t", 0)));
            }
            let found = streaks.steady().map(|names| !names.is_empty());
            assert_eq!(found, is_steady, "{periods}");
        }
    }
}
