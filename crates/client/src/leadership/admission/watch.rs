//! Reads the log ends of a broker that awaits its admission.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_plan::View;
use tokio::time::{Instant, sleep_until};

use super::activity::{Activity, Growth, Offsets, growth};
use super::sample::Replica;
use crate::ReplicaOffsetKind::LogEnd;
use crate::{Admin, BrokerId, ClientError, TopicPartition};

const FIRST_POLL: Duration = Duration::from_millis(25);

/// Reads the log end offsets of one broker, and records each result in its [`Activity`]. A command
/// keeps it for all attempts to admit that broker. Clones share the activity.
#[derive(Clone, Default)]
pub(crate) struct TrafficWatch {
    activity: Arc<Mutex<Activity>>,
    is_started: bool,
}

impl TrafficWatch {
    /// Takes the first reading of `names` on broker `id` in the background. The time that proves
    /// them idle then passes while a roll waits for the cluster to settle, or a broker is compared.
    pub(crate) fn start(
        &mut self,
        admin: &Admin,
        view: &View,
        id: BrokerId,
        names: Vec<TopicPartition>,
    ) {
        if self.is_started || names.is_empty() {
            return;
        }
        let Some(broker) = Replica::new(admin, view, id) else {
            return;
        };

        self.is_started = true;
        let watch = self.clone();
        tokio::spawn(async move { watch.read(&broker, &names).await });
    }

    /// See [`Activity::record_write`].
    pub(crate) fn record_write(&self, name: TopicPartition) {
        self.activity().record_write(name);
    }

    pub(super) fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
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
            waited = (2 * waited).max(FIRST_POLL).min(time_limit(&grown));
            sleep_until(started + waited).await;
            grown = growth(first, &self.read(broker, &names).await?);
        }
        Ok(grown)
    }
}
