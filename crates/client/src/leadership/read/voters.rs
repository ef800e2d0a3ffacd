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

/// Names the voters that do not respond or have an expired certificate, if a majority depends on
/// them once `stopping` are down. If no voter responds, a firewall is the likely cause.
pub async fn unreachable_voters(
    admin: &Admin,
    stopping: &BTreeSet<BrokerId>,
    is_checked: impl Fn(&str) -> bool,
) -> Vec<Unverified> {
    // The view reports a quorum that cannot be read.
    let Ok(described) = forwarder(admin).describe_quorum().await else {
        return Vec::new();
    };
    let quorum = Quorum::from(&described);
    let probed = probe_voters(admin, described, &quorum.caught_up).await;
    at_risk(quorum, &probed, stopping, is_checked)
}

fn at_risk(
    mut quorum: Quorum,
    probed: &BTreeMap<BrokerId, Listeners>,
    stopping: &BTreeSet<BrokerId>,
    is_checked: impl Fn(&str) -> bool,
) -> Vec<Unverified> {
    let fault = |listeners: &Listeners, fault, summary| {
        let mut checked = listeners.iter().filter(|it| is_checked(it.0));
        checked.find_map(|(name, it)| {
            let (address, cause) = (&it.address, it.faults.get(&fault)?);
            Some(format!(
                "its listener {name} at {address} {summary}: {cause}"
            ))
        })
    };
    let unreachable = |it| fault(it, ListenerFault::Unreachable, "does not respond");
    if probed.values().all(|it| unreachable(it).is_some()) {
        return Vec::new();
    }
    // Unlike trust and host names, an expiry does not depend on the other voters' settings.
    let faults = probed.iter().filter_map(|(&id, it)| {
        Some((
            id,
            unreachable(it).or_else(|| fault(it, ListenerFault::Expired, "is broken"))?,
        ))
    });
    let mut faults = BTreeMap::from_iter(faults);
    quorum
        .caught_up
        .retain(|id| !stopping.contains(id) && !faults.contains_key(id));
    let is_at_risk = quorum.require_majority().is_err();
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

#[cfg(test)]
mod tests {
    use ListenerFault::{Expired, Unreachable, Untrusted};
    use klamm_plan::Listener;

    use super::*;

    #[test]
    fn only_needed_voters_with_a_proven_fault_are_named() {
        for (faults, expected) in [
            ([None, Some(Unreachable), None], &[2][..]),
            ([None, Some(Expired), None], &[2]),
            ([Some(Expired); 3], &[2, 3]),
            ([Some(Expired), None, None], &[]),
            ([Some(Unreachable); 3], &[]),
            ([Some(Untrusted); 3], &[]),
        ] {
            let probed = BTreeMap::from_iter((1..).zip(faults).map(|(id, fault)| {
                let mut listener = Listener::default();
                listener.faults.extend(fault.map(|it| (it, String::new())));
                (BrokerId(id), [("C".to_owned(), listener)].into())
            }));
            let mut quorum = Quorum::default();
            quorum.voters.extend(probed.keys());
            quorum.caught_up.extend(probed.keys());
            let named = at_risk(quorum, &probed, &[BrokerId(1)].into(), |_| true);
            let named = Vec::from_iter(named.iter().filter_map(|it| Some(it.broker?.0)));
            assert_eq!(named, expected, "{faults:?}");
        }
    }
}
