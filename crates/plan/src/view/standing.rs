//! What a view shows about a broker as a leader.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

use crate::{Partition, StalledLink, View};

impl View {
    /// Returns the brokers that are known to work as leaders: each leads a partition that `counts`,
    /// with an in-sync follower that has not stalled behind it.
    pub fn proven_leaders(
        &self,
        counts: impl Fn(&SmallString, &Partition) -> bool,
    ) -> BTreeSet<BrokerId> {
        let evidence = self.evidence();

        let mut proven = BTreeSet::new();
        for (name, _, partition) in self.cluster.partitions() {
            let Some(leader) = partition.leader.filter(|id| !proven.contains(id)) else {
                continue;
            };

            let has_working_follower = partition
                .reported_isr
                .iter()
                .any(|&id| id != leader && !evidence.is_stalled(leader, id));
            if has_working_follower && counts(name, partition) {
                proven.insert(leader);
            }
        }

        proven
    }

    /// Whether `link` carries no records to a known follower, while its leader serves no other
    /// follower either. The fault may then be the leader's.
    pub fn isolates_leader(&self, link: &StalledLink) -> bool {
        link.is_cut() && !self.proven_leaders(|_, _| true).contains(&link.leader)
    }

    /// Describes a stalled link to `leader` from a follower that is not `ignored`.
    pub fn missing_follower(
        &self,
        leader: BrokerId,
        ignored: &BTreeSet<BrokerId>,
    ) -> Option<String> {
        let link = self
            .evidence()
            .links()
            .filter(|link| link.leader == leader)
            .find(|link| link.follower.is_none_or(|id| !ignored.contains(&id)))?;

        Some(format!(
            "{link}; check that it can connect to the inter-broker listener of broker {leader}"
        ))
    }
}
