//! Probes the voters' controller listeners.
//!
//! A voter fetches from the quorum leader, so it catches up even if its own listener is broken. The
//! fault shows only in the next election, in which it receives no Vote request.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{ListenerFault, Listeners, Quorum, Unverified};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;

use super::listeners::probe_voter;
use super::view::forwarder;
use crate::{Admin, QuorumDescription};

/// Names the voters that do not respond, if a majority depends on them once `stopping` are down.
/// If no voter responds, a firewall is the likely cause, and none is named.
pub async fn unreachable_voters(
    admin: &Admin,
    stopping: &BTreeSet<BrokerId>,
    is_checked: impl Fn(&str) -> bool,
) -> Vec<Unverified> {
    // The view reports a quorum that cannot be read.
    let Ok(described) = forwarder(admin).describe_quorum().await else {
        return Vec::new();
    };
    let mut quorum = Quorum::from(&described);
    let probed = probe_voters(admin, described, &quorum.caught_up).await;
    let faults = probed.iter().filter_map(|(&id, listeners)| {
        let mut checked = listeners.iter().filter(|it| is_checked(it.0));
        checked.find_map(|(name, it)| {
            let (address, cause) = (&it.address, it.faults.get(&ListenerFault::Unreachable)?);
            Some((
                id,
                format!("its listener {name} at {address} does not respond: {cause}"),
            ))
        })
    });
    let mut faults = BTreeMap::from_iter(faults);
    quorum
        .caught_up
        .retain(|id| !stopping.contains(id) && !faults.contains_key(id));
    let is_at_risk = faults.len() < probed.len() && quorum.require_majority().is_err();
    faults.retain(|id, _| is_at_risk && !stopping.contains(id));
    let unverified =
        |(id, reason)| Unverified::new(Some(id), format!("that controller {id} can vote"), reason);
    faults.into_iter().map(unverified).collect()
}

/// Probes the endpoints that the quorum leader knows. It reports none before Kafka 3.9.
pub(crate) async fn probe_voters(
    admin: &Admin,
    quorum: QuorumDescription,
    ids: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, Listeners> {
    let voters = quorum.voters.into_iter().filter(|it| ids.contains(&it.id));
    let probes = voters.map(|voter| {
        let admin = admin.clone();
        async move {
            let mut listeners = Listeners::new();
            for (name, address) in voter.endpoints {
                listeners.insert(name.to_uppercase(), probe_voter(&admin, &address).await);
            }
            (voter.id, listeners)
        }
    });
    BTreeMap::from_iter(JoinSet::from_iter(probes).join_all().await)
}
