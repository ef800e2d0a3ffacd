//! What the ISRs show about a broker as a leader.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use crate::View;

impl View {
    /// Describes a running replica that does not follow `leader`, although its broker follows
    /// another leader, or has no other to follow. The `ignored` brokers do not count. This method is
    /// only for `klamm-client`.
    #[doc(hidden)]
    pub fn missing_follower(
        &self,
        leader: BrokerId,
        ignored: &BTreeSet<BrokerId>,
    ) -> Option<String> {
        let cluster = &self.cluster;
        let settled = || cluster.partitions().filter(|(.., it)| !it.reassigning);
        let (mut hosts, mut replicating) = (BTreeSet::<BrokerId>::new(), BTreeSet::new());
        for (.., partition) in settled() {
            if partition.leader.is_some_and(|id| id != leader) {
                hosts.extend(&partition.replicas);
                if partition.reported_isr.len() > 1 {
                    replicating.extend(&partition.reported_isr);
                }
            }
        }
        let excused = &(&hosts - &replicating) | ignored;
        let mut led = settled().filter(|(.., it)| it.leader == Some(leader));
        led.find_map(|(name, _, partition)| {
            let follower = partition.replicas.iter().find(|&&id| {
                let follows = partition.isr.contains(&id) && self.is_usable(id);
                let counts = id != leader && !excused.contains(&id);
                counts && !follows && cluster.is_online(partition, id)
            })?;
            Some(format!(
                "broker {follower} does not replicate {name}-{}, which broker {leader} leads; check \
                 that it can connect to the inter-broker listener of broker {leader}",
                partition.index
            ))
        })
    }
}
