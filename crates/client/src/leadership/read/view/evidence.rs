//! Adds each broker's identity, settings and replication to a view of the metadata.

use klamm_plan::{BrokerState, LagTracker, View};
use tokio::time::Instant;

use super::brokers::evidence_timeout;
use super::identity::{self, Identities};
use super::metadata::MetadataReader;
use super::{ViewRead, poller, replication, unserved};
use crate::ClientError;

impl ViewRead<'_> {
    /// Completes the `view` that `reader` has returned, and reads it again if a broker fails
    /// meanwhile.
    pub(super) async fn add_evidence(
        self,
        mut view: View,
        reader: &mut MetadataReader<'_>,
    ) -> Result<View, ClientError> {
        let started = Instant::now();
        let mut identities = identity::verify(self.admin, &view).await;

        // A broker that has failed since its metadata was read would otherwise count as responding.
        let has_timed_out = started.elapsed() >= evidence_timeout(self.admin);
        if has_timed_out || identities.has_failed_request || !identities.faults.is_empty() {
            reader.faults.append(&mut identities.faults);
            view = reader.read().await?;
        }
        identities.apply_settings(&mut view);

        if self.query.options.replication {
            self.add_replication(&mut view, reader, &mut identities)
                .await?;
        } else if let Some(previous) = self.previous {
            LagTracker::carried(previous, &view).conclude(&mut view);
        }

        for (id, earlier) in self.known_brokers() {
            if let Some(broker) = view.brokers.get_mut(&id) {
                keep_evidence(broker, earlier);
            }
        }

        view.unverified.extend(identities.unverified);
        Ok(view)
    }

    async fn add_replication(
        self,
        view: &mut View,
        reader: &mut MetadataReader<'_>,
        identities: &mut Identities,
    ) -> Result<(), ClientError> {
        let admin = self.admin;
        let options = self.query.options;

        let mut measured =
            replication::measure(admin, view, self.previous, self.scope, options).await;

        // If an address now leads to another broker, that broker's offsets may have hidden a lag.
        if identities.connections.is_any_replaced(admin) {
            let repeated = identity::verify(admin, view).await;
            measured.faults.extend(repeated.faults);
            identities.unverified = repeated.unverified;
        }

        measured
            .unapplied
            .retain(|id, _| options.health && !measured.faults.contains_key(id));
        let (rejected, unread) = unserved::confirm(admin, view, &measured.unapplied).await;
        measured.unverified.extend(unread);

        // An ISR may have shrunk during the wait, and a reorder from older metadata would revert a
        // reassignment that has completed since.
        let mut outdated_view = None;
        if measured.is_outdated || !measured.faults.is_empty() || !rejected.is_empty() {
            reader.faults.extend(measured.faults);
            let latest = reader.read().await?;
            let outdated = std::mem::replace(view, latest);

            unserved::record(rejected, &outdated, view);
            identities.apply_settings(view);
            outdated_view = Some(outdated);
        }

        view.unverified.extend(measured.unverified);
        for (id, broker) in &mut view.brokers {
            broker.lag = measured.total_lags.get(id).copied();
        }

        // No leader can expand an ISR without an active controller.
        if let Some(Err(error)) = &reader.quorum
            && !matches!(error, ClientError::NotAuthorized { .. })
        {
            measured.tracker.ignore_pending_joins();
        }
        measured.tracker.conclude(view);

        // The time of this read counts as settled if the view passes, so it must show every flap.
        if options.is_polled {
            measured.shrinks.keep_out_of_sync(&mut view.cluster);
            if let Some(outdated) = outdated_view {
                poller::keep_out_of_sync(&outdated.cluster, &mut view.cluster);
            }
        }
        Ok(())
    }
}

/// Keeps the `earlier` evidence about a broker that one read can miss.
fn keep_evidence(broker: &mut BrokerState, earlier: &BrokerState) {
    broker.fetch_backoff = broker.fetch_backoff.or(earlier.fetch_backoff);

    // A replica shows no lag during a gap in its writes, so it counts as lagging until its whole
    // broker has caught up.
    if !broker.lagging_replicas.is_empty() {
        for (id, &lag) in &earlier.lagging_replicas {
            broker.lagging_replicas.entry(id.clone()).or_insert(lag);
        }
    }
}
