//! Watches the traffic of a broker that awaits its admission.
//!
//! Finding the partitions that are written without a pause takes ten seconds, so that runs in the
//! background while a roll waits for the cluster to settle, or while a broker is compared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_plan::View;
use tokio::sync::watch::{self, Receiver, Sender};
use tokio::time::{Instant, sleep, sleep_until};

use super::POLL_INTERVAL;
use super::activity::{Activity, Growth, Offsets, growth};
use super::sample::Replica;
use crate::ReplicaOffsetKind::LogEnd;
use crate::{Admin, BrokerId, ClientError, TopicPartition};

/// A partition is steady if it grows in each of this many consecutive periods.
const PERIODS: u32 = 5;
pub(super) const PERIOD: Duration = Duration::from_secs(2);

/// Reads the log end offsets of one broker, and records each result in its [`Activity`]. A command
/// keeps it for all attempts to admit that broker. Clones share the activity.
#[derive(Clone, Default)]
pub(crate) struct TrafficWatch {
    activity: Arc<Mutex<Activity>>,
    /// The background sampling, which runs until the watch is dropped or a request fails.
    streaks: Option<Receiver<Streaks>>,
}

impl TrafficWatch {
    /// Begins to sample `names` on broker `id`, unless the sampling is still running.
    pub(crate) fn start(
        &mut self,
        admin: &Admin,
        view: &View,
        id: BrokerId,
        names: Vec<TopicPartition>,
    ) {
        let is_running = |streaks: &Receiver<_>| streaks.has_changed().is_ok();
        if names.is_empty() || self.streaks.as_ref().is_some_and(is_running) {
            return;
        }
        let Some(broker) = Replica::new(admin, view, id) else {
            return;
        };

        // The task must not hold a receiver, or it would never end.
        self.streaks = None;
        let watch = self.clone();
        let (sender, receiver) = watch::channel(Streaks::default());
        self.streaks = Some(receiver);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                _ = watch.sample(&broker, &names, &sender) => {}
            }
        });
    }

    /// See [`Activity::record_write`].
    pub(crate) fn record_write(&self, name: TopicPartition) {
        self.activity().record_write(name);
    }

    pub(super) fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the steady partitions are known. Returns `None` unless the sampling is running.
    pub(super) async fn steady(&mut self) -> Option<BTreeSet<TopicPartition>> {
        let streaks = self.streaks.as_mut()?;
        streaks.has_changed().ok()?;
        let known = streaks.wait_for(|streaks| streaks.steady().is_some()).await;
        known.ok()?.steady()
    }

    /// Reads the log ends of `names`.
    pub(super) async fn read(
        &self,
        broker: &Replica,
        names: &[TopicPartition],
    ) -> Result<Offsets, ClientError> {
        let sent_at = Instant::now();
        let result = broker.offsets(names, LogEnd).await;
        match &result {
            Ok(ends) => self.activity().record(sent_at..Instant::now(), ends),
            Err(_) => self.activity().record_failure(names),
        }
        result
    }

    /// Polls the logs that had the `first` ends, until the time limit for their growth so far has
    /// passed.
    pub(super) async fn poll_growth(
        &self,
        broker: &Replica,
        first: &Offsets,
        time_limit: impl Fn(&Growth) -> Duration,
    ) -> Result<Growth, ClientError> {
        let names: Vec<_> = first.keys().cloned().collect();
        let started = Instant::now();
        let mut grown = Growth::new();
        let mut waited = Duration::ZERO;
        while waited < time_limit(&grown) {
            // A broker can have thousands of partitions, so the polls become less frequent.
            waited = (2 * waited).max(POLL_INTERVAL).min(time_limit(&grown));
            sleep_until(started + waited).await;
            grown = growth(first, &self.read(broker, &names).await?);
        }
        Ok(grown)
    }

    /// A failed request is not repeated, because requests could pile up on a broker with a hung
    /// disk.
    async fn sample(
        &self,
        broker: &Replica,
        names: &[TopicPartition],
        sender: &Sender<Streaks>,
    ) -> Result<(), ClientError> {
        let mut ends = self.read(broker, names).await?;
        loop {
            sleep(PERIOD).await;
            let previous = std::mem::replace(&mut ends, self.read(broker, names).await?);
            sender.send_modify(|streaks| streaks.record(growth(&previous, &ends).into_keys()));
        }
    }
}

/// For how many consecutive periods each partition has grown, up to the latest one.
#[derive(Default)]
struct Streaks {
    periods: u32,
    /// A partition that has not grown in the latest period has no entry.
    lengths: BTreeMap<TopicPartition, u32>,
}

impl Streaks {
    fn record(&mut self, grown: impl IntoIterator<Item = TopicPartition>) {
        self.periods += 1;
        let extended = grown.into_iter().map(|name| {
            let length = self.lengths.get(&name).map_or(1, |length| length + 1);
            (name, length)
        });
        self.lengths = extended.collect();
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
