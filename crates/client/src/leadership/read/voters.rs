//! Probes the voters' controller listeners. [`VoterProbes`] decides what the results mean.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{
    Listener, Listeners, Quorum, Unverified, VoterFault, VoterFaultKind, VoterProbes,
};
use klamm_protocol::{BrokerId, SmallString};
use tokio::task::JoinSet;

use super::listeners::probe_voter;
use super::view::forwarder;
use crate::{Admin, ClientError, QuorumDescription, ServerAddress};

/// A controller's addresses by listener name.
type Endpoints = BTreeMap<SmallString, ServerAddress>;

/// Returns the faults of the caught-up voters, and of a controller that is to be `added`.
pub async fn voter_faults(
    admin: &Admin,
    described: &QuorumDescription,
    added: Option<(BrokerId, &Endpoints)>,
) -> BTreeMap<BrokerId, VoterFault> {
    find_faults(admin, described, added, |_| true).await
}

/// Names the voters that may be unable to vote, if a majority depends on them once `stopping` are
/// down. A failed read of the voters' endpoints is missing evidence too, but a firewall is not.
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

    let mut faults = find_faults(admin, &described, None, is_checked).await;
    faults.retain(|id, fault| fault.kind != VoterFaultKind::Firewalled && !stopping.contains(id));

    let mut quorum = Quorum::from(&described);
    quorum
        .caught_up
        .retain(|id| !stopping.contains(id) && !faults.contains_key(id));
    if quorum.require_majority().is_ok() {
        return Vec::new();
    }

    faults
        .into_iter()
        .map(|(id, fault)| {
            let subject = format!("that controller {id} can vote");
            Unverified::new(Some(id), subject, fault.reason)
        })
        .collect()
}

/// Probes the endpoints that the quorum leader knows. It reports none before Kafka 3.9.
pub(crate) async fn probe_voters(
    admin: &Admin,
    quorum: QuorumDescription,
    ids: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, Listeners> {
    let selected = quorum
        .voters
        .iter()
        .filter(|voter| ids.contains(&voter.id))
        .map(|voter| (voter.id, &voter.endpoints))
        .collect();
    probe(admin, selected).await
}

async fn find_faults(
    admin: &Admin,
    described: &QuorumDescription,
    added: Option<(BrokerId, &Endpoints)>,
    is_checked: impl Fn(&str) -> bool,
) -> BTreeMap<BrokerId, VoterFault> {
    let quorum = Quorum::from(described);

    // A lagging voter does not count anyway, so its probe would only cost a timeout.
    let (mut probed, lagging): (Vec<_>, Vec<_>) = described
        .voters
        .iter()
        .map(|voter| (voter.id, &voter.endpoints))
        .partition(|(id, _)| quorum.caught_up.contains(id));
    probed.extend(added.filter(|(id, _)| !quorum.voters.contains(id)));

    let mut listeners = probe(admin, probed).await;
    for (id, endpoints) in lagging {
        listeners.insert(id, unprobed(endpoints));
    }
    for listeners in listeners.values_mut() {
        listeners.retain(|name, _| is_checked(name));
    }

    let probes = VoterProbes {
        quorum: &quorum,
        leader: described.leader,
        listeners: &listeners,
    };
    probes.faults()
}

async fn probe(
    admin: &Admin,
    controllers: Vec<(BrokerId, &Endpoints)>,
) -> BTreeMap<BrokerId, Listeners> {
    let mut probes = JoinSet::new();
    for (id, endpoints) in controllers {
        let admin = admin.clone();
        let endpoints = endpoints.clone();
        probes.spawn(async move {
            let mut listeners = Listeners::new();
            for (name, address) in endpoints {
                listeners.insert(name.to_uppercase(), probe_voter(&admin, &address).await);
            }
            (id, listeners)
        });
    }

    probes.join_all().await.into_iter().collect()
}

fn unprobed(endpoints: &Endpoints) -> Listeners {
    let mut listeners = Listeners::new();
    for (name, address) in endpoints {
        let mut listener = Listener::default();
        listener.address = address.to_string();
        listeners.insert(name.to_uppercase(), listener);
    }
    listeners
}
