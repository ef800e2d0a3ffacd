//! Decides whether a cluster has become worse between two views, so that a run must stop.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use crate::health::check::regression;
use crate::health::verdict::faulty;
use crate::{BrokerStatus, Finding, FindingKind, StalledLink, View};

impl View {
    /// Returns one problem that `before` did not have: a broker was lost or has become faulty, a
    /// partition went offline, or a follower has stalled or dropped out of an ISR.
    ///
    /// The loss of a broker, or of its place in an ISR, does not count if the broker is in
    /// `ignored` or was faulty before: that is often the reason for moving leadership away from it.
    pub fn regression(&self, before: &Self, ignored: &BTreeSet<BrokerId>) -> Option<Finding> {
        self.brokers
            .keys()
            .filter(|id| !ignored.contains(id))
            .find_map(|&id| self.new_fault(before, id))
            .or_else(|| self.new_stall(before, ignored))
            .or_else(|| self.metadata_regression(before, ignored))
    }

    /// Describes a broker's fault, if it is listed as live but is not usable.
    pub fn fault(&self, broker: BrokerId) -> Option<Finding> {
        faulty(broker, self.brokers.get(&broker)?).map(|(_, finding)| finding)
    }

    /// Describes a broker's failure since `before`, while the metadata still lists it as live.
    fn new_fault(&self, before: &Self, id: BrokerId) -> Option<Finding> {
        if before.is_usable(id)
            && let Some(fault) = self.fault(id)
        {
            return Some(fault);
        }

        self.newly_unreachable(before, id)
    }

    /// Describes an unreachable broker that responded in `before`, which rules out a firewall.
    pub(crate) fn newly_unreachable(&self, before: &Self, id: BrokerId) -> Option<Finding> {
        let broker = self.brokers.get(&id)?;
        let has_responded = before.status(id) == Some(BrokerStatus::Responding);
        if !has_responded || broker.status != BrokerStatus::Unreachable {
            return None;
        }

        let detail = format!("broker {id} no longer responds: {}", broker.reason);
        Some(Finding::general(FindingKind::BrokerSilent, detail))
    }

    /// Describes a new stalled link that blocks commits, between two brokers that worked `before`.
    fn new_stall(&self, before: &Self, ignored: &BTreeSet<BrokerId>) -> Option<Finding> {
        let is_watched = |id| before.is_usable(id) && !ignored.contains(&id);

        self.new_stalled_links(before)
            .find(|link| link.is_in_sync && link.ends().all(is_watched))
            .map(StalledLink::finding)
    }

    /// Describes a lost broker, leader or in-sync replica that no known fault explains.
    fn metadata_regression(&self, before: &Self, ignored: &BTreeSet<BrokerId>) -> Option<Finding> {
        let mut ignored = ignored.clone();
        for (id, _) in before.faulty_brokers().chain(self.faulty_brokers()) {
            ignored.insert(id);
        }

        // These followers were about to leave their ISRs anyway.
        for link in before.stalled_links.iter().filter(|link| link.is_in_sync) {
            ignored.extend(link.follower);
        }

        regression(&before.cluster, &self.cluster, &ignored)
    }
}
