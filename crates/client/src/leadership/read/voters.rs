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
use crate::{Admin, ClientError, QuorumDescription};

/// Names the voters that do not respond or have an expired certificate, if a majority depends on
/// them once `stopping` are down. If no voter responds, a firewall is the likely cause. A failed
/// read of the voters' endpoints is missing evidence too.
pub async fn unreachable_voters(
    admin: &Admin,
    stopping: &BTreeSet<BrokerId>,
    is_checked: impl Fn(&str) -> bool,
) -> Vec<Unverified> {
    let described = match forwarder(admin).describe_quorum().await {
        Ok(described) => described,
        // The view has met the same refusal, and reports it.
        Err(ClientError::NotAuthorized { .. } | ClientError::Unsupported { .. }) => {
            return Vec::new();
        }
        Err(error) => {
            let subject = "that the remaining controllers can vote";
            return vec![Unverified::new(None, subject, error)];
        }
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
    let describe = |listeners: &Listeners, fault, summary| {
        listeners
            .iter()
            .filter(|(name, _)| is_checked(name))
            .find_map(|(name, listener)| {
                let cause = listener.faults.get(&fault)?;
                let address = &listener.address;
                Some(format!(
                    "its listener {name} at {address} {summary}: {cause}"
                ))
            })
    };
    let unreachable =
        |listeners| describe(listeners, ListenerFault::Unreachable, "does not respond");
    let expired = |listeners| describe(listeners, ListenerFault::Expired, "is broken");

    // If no voter responds, a firewall is the likely cause.
    if probed
        .values()
        .all(|listeners| unreachable(listeners).is_some())
    {
        return Vec::new();
    }

    // Unlike trust and host names, an expiry does not depend on the other voters' settings.
    let mut faults = BTreeMap::new();
    for (&id, listeners) in probed {
        if let Some(reason) = unreachable(listeners).or_else(|| expired(listeners)) {
            faults.insert(id, reason);
        }
    }

    quorum
        .caught_up
        .retain(|id| !stopping.contains(id) && !faults.contains_key(id));
    if quorum.require_majority().is_ok() {
        return Vec::new();
    }

    faults
        .into_iter()
        .filter(|(id, _)| !stopping.contains(id))
        .map(|(id, reason)| {
            Unverified::new(Some(id), format!("that controller {id} can vote"), reason)
        })
        .collect()
}

/// Probes the endpoints that the quorum leader knows. It reports none before Kafka 3.9.
pub(crate) async fn probe_voters(
    admin: &Admin,
    quorum: QuorumDescription,
    ids: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, Listeners> {
    let mut probes = JoinSet::new();
    for voter in quorum.voters {
        if !ids.contains(&voter.id) {
            continue;
        }

        let admin = admin.clone();
        probes.spawn(async move {
            let mut listeners = Listeners::new();
            for (name, address) in voter.endpoints {
                listeners.insert(name.to_uppercase(), probe_voter(&admin, &address).await);
            }
            (voter.id, listeners)
        });
    }

    probes.join_all().await.into_iter().collect()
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
            let mut probed = BTreeMap::new();
            for (id, fault) in (1..).zip(faults) {
                let mut listener = Listener::default();
                listener
                    .faults
                    .extend(fault.map(|fault| (fault, String::new())));
                probed.insert(BrokerId(id), [("C".to_owned(), listener)].into());
            }

            let mut quorum = Quorum::default();
            quorum.voters.extend(probed.keys());
            quorum.caught_up.extend(probed.keys());

            let named: Vec<_> = at_risk(quorum, &probed, &[BrokerId(1)].into(), |_| true)
                .iter()
                .filter_map(|unverified| Some(unverified.broker?.0))
                .collect();
            assert_eq!(named, expected, "{faults:?}");
        }
    }
}
