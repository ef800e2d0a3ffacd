//! Returns leadership to preferred replicas in waves, once their brokers have caught up.
//!
//! A broker that is still copying some partitions serves the others slowly (KIP-1358), and every
//! election briefly stalls its partition.
//!
//! A wave has 2% of the cluster's partitions, but at least 50 and at most 1,000.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Partition, Place};
use klamm_protocol::BrokerId;

use crate::rounds::elect;
use crate::{Decision, ElectionKind, MAX_ELECTIONS_PER_ROUND, Now, Reason, View};

/// The pause between two waves. Under continuous traffic, a wave of any size stalls `acks=all`
/// writes for one or two follower backoffs, so waves are large, and far enough apart for clients to
/// catch up.
pub(super) const WAVE_INTERVAL: Duration = Duration::from_secs(4);
/// How long leadership is kept away from a broker that is suspect, or does not catch up.
const MAX_CATCH_UP_WAIT: Duration = Duration::from_secs(30 * 60);

/// The state of automatic rebalancing. One pass over the partitions takes several waves.
#[derive(Debug, Default)]
pub(super) struct Rebalancer {
    /// A wave moves at most 2% of the cluster's partitions, unless those are fewer than this.
    min_wave: usize,
    /// The last partition of the previous wave, if the pass is unfinished.
    cursor: Option<Place>,
    /// Whether this pass found each broker to have a replica outside the ISR.
    is_catching_up: BTreeMap<BrokerId, bool>,
    /// When a pass first found each broker to be suspect or catching up.
    lagging_since: BTreeMap<BrokerId, Now>,
}

impl Rebalancer {
    pub(super) fn new(min_wave: usize) -> Self {
        Self {
            min_wave: min_wave.clamp(1, MAX_ELECTIONS_PER_ROUND),
            ..Self::default()
        }
    }

    /// Runs the next wave. Brokers for which `is_suspect` is true wait like those that are catching
    /// up. The response is whether another wave must follow.
    pub(super) fn wave(
        &mut self,
        view: &View<'_>,
        is_suspect: impl Fn(BrokerId) -> bool,
        now: Now,
    ) -> Decision<bool> {
        let topics = view.image().topics();
        let cursor = self.cursor.take();
        if cursor.is_none() {
            let checked = std::mem::take(&mut self.is_catching_up);
            self.lagging_since.retain(|id, _| checked.contains_key(id));
        }
        let size = (topics.partition_count() / 50).clamp(self.min_wave, MAX_ELECTIONS_PER_ROUND);
        let is_due = |(_, partition): &(Place, &Partition)| {
            let is_ready = |id| self.check(view, id, is_suspect(id), now);
            partition.leader().known().is_none()
                || partition.preferred_leader().is_some_and(is_ready)
        };
        let due = topics.off_preferred_after(cursor).filter(is_due);
        let wave: Vec<_> = due.take(size).collect();
        self.cursor = wave.get(size - 1).map(|(place, _)| *place);
        let (kind, why) = (ElectionKind::Preferred, Reason::Rebalance);
        let decision = elect(view, wave.into_iter(), kind, why, size);
        decision.map(|_| self.cursor.is_some())
    }

    /// Whether a broker gets leaderships. Only the first call of a pass scans its partitions.
    fn check(&mut self, view: &View<'_>, id: BrokerId, is_suspect: bool, now: Now) -> bool {
        let is_lagging = |(_, partition): (Place, &Partition)| {
            !partition.isr().contains(&id)
                && !partition.adding().contains(&id)
                && partition.leader().known().is_some()
                && view.is_live(partition, id)
        };
        let is_active = view.image().cluster().is_active(id);
        let scan = || is_active && view.image().topics().of_broker(id).any(is_lagging);
        let is_catching_up = *self.is_catching_up.entry(id).or_insert_with(scan);
        if is_active && (is_catching_up || is_suspect) {
            let since = self.lagging_since.entry(id).or_insert(now);
            return since.after(MAX_CATCH_UP_WAIT) <= now;
        }
        self.lagging_since.remove(&id);
        is_active
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::data::metadata::PartitionChangeRecord;

    use super::*;
    use crate::testing::Fixture;

    /// Broker 1 is the preferred leader of `count` partitions, which broker 2 leads.
    fn unbalanced(count: usize) -> Fixture {
        let mut fixture = Fixture::new(2);
        fixture.topic("orders", &vec![&[1, 2][..]; count]);
        for index in (0..).take(count) {
            let change = PartitionChangeRecord {
                leader: 2,
                ..Default::default()
            };
            fixture.change("orders", index, change);
        }
        fixture
    }

    fn set_isr(fixture: &mut Fixture, isr: &[i32]) {
        let change = PartitionChangeRecord {
            isr: Some(isr.into()),
            ..Default::default()
        };
        fixture.change("orders", 0, change);
    }

    /// Returns the number of elections, and whether another wave follows.
    fn wave(rebalancer: &mut Rebalancer, fixture: &mut Fixture, minute: u64) -> (usize, bool) {
        let now = Now(Duration::from_secs(60 * minute));
        let decision = rebalancer.wave(&fixture.view(), |_| false, now);
        fixture.apply_decision(&decision);
        (decision.leader_changes.len(), decision.response)
    }

    #[test]
    fn preferred_leaders_are_elected_in_bounded_batches() {
        let (mut rebalancer, mut fixture) = (Rebalancer::new(50), unbalanced(120));
        let waves = [0; 3].map(|minute| wave(&mut rebalancer, &mut fixture, minute));
        assert_eq!(waves, [(50, true), (50, true), (20, false)]);
    }

    #[test]
    fn leader_rebalance_skips_a_broker_until_all_its_replicas_are_in_sync() {
        let (mut rebalancer, mut fixture) = (Rebalancer::new(50), unbalanced(3));
        set_isr(&mut fixture, &[2]);
        assert_eq!(wave(&mut rebalancer, &mut fixture, 0), (0, false));
        set_isr(&mut fixture, &[2, 1]);
        assert_eq!(wave(&mut rebalancer, &mut fixture, 5), (3, false));
    }

    #[test]
    fn lagging_replica_delays_leader_rebalancing_for_at_most_30_minutes() {
        let (mut rebalancer, mut fixture) = (Rebalancer::new(50), unbalanced(3));
        set_isr(&mut fixture, &[2]);
        let waves = [0, 29, 30].map(|minute| wave(&mut rebalancer, &mut fixture, minute).0);
        assert_eq!(waves, [0, 0, 2]);
    }

    #[test]
    fn unhealthy_broker_is_excluded_from_leader_rebalancing_for_at_most_30_minutes() {
        let (mut rebalancer, fixture) = (Rebalancer::new(50), unbalanced(3));
        let waves = [0, 29, 30].map(|minute| {
            let now = Now(Duration::from_secs(60 * minute));
            let decision = rebalancer.wave(&fixture.view(), |id| id == BrokerId(1), now);
            decision.records.len()
        });
        assert_eq!(waves, [0, 0, 3]);
    }
}
