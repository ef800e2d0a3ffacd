//! Probes the voters' controller listeners. [`VoterProbes`] decides what the results mean.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{
    Listener, Listeners, Quorum, Subject, Unverified, VoterFault, VoterFaultKind, VoterProbes,
};
use klamm_protocol::{BrokerId, SmallString};
use tokio::task::JoinSet;

use super::listeners::{probe_port, probe_voter};
use super::view::forwarder;
use crate::{Admin, ClientError, QuorumDescription, ServerAddress};

/// A controller's addresses by listener name.
type Endpoints = BTreeMap<SmallString, ServerAddress>;

/// How much of a controller listener is tested.
#[derive(Clone, Copy)]
enum Depth {
    Port,
    Protocol,
}

/// The evidence against the voters that remain after a stop.
#[derive(Default)]
pub(crate) struct RemainingVoters {
    /// See [`unreachable_voters`].
    pub(crate) doubtful: Vec<Unverified>,
    /// See [`VoterProbes::broken`].
    pub(crate) broken: BTreeMap<BrokerId, VoterFault>,
}

/// Returns the faults of the caught-up voters, and of a controller that is to be `added`.
pub async fn voter_faults(
    admin: &Admin,
    described: &QuorumDescription,
    added: Option<(BrokerId, &Endpoints)>,
) -> BTreeMap<BrokerId, VoterFault> {
    let probes = VoterProbes {
        quorum: &Quorum::from(described),
        leader: described.leader,
        listeners: &probe_quorum(admin, described, added, Depth::Protocol).await,
    };
    probes.faults()
}

/// Names the voters that may be unable to vote, if a majority depends on them once `stopping` are
/// down. A failed read of the voters' endpoints is missing evidence too, but a firewall is not.
pub async fn unreachable_voters(
    admin: &Admin,
    stopping: &BTreeSet<BrokerId>,
    is_checked: impl Fn(&str) -> bool,
) -> Vec<Unverified> {
    remaining_voters(admin, stopping, is_checked).await.doubtful
}

/// Probes the voters on the listeners for which `is_checked` returns true.
pub(crate) async fn remaining_voters(
    admin: &Admin,
    stopping: &BTreeSet<BrokerId>,
    is_checked: impl Fn(&str) -> bool,
) -> RemainingVoters {
    let described = match describe(admin).await {
        Ok(Some(described)) => described,
        result => {
            return RemainingVoters {
                doubtful: result.err().into_iter().collect(),
                ..Default::default()
            };
        }
    };

    let mut listeners = probe_quorum(admin, &described, None, Depth::Protocol).await;
    for listeners in listeners.values_mut() {
        listeners.retain(|name, _| is_checked(name));
    }

    let mut quorum = Quorum::from(&described);
    let probes = VoterProbes {
        quorum: &quorum,
        leader: described.leader,
        listeners: &listeners,
    };
    let broken = probes.broken();
    let mut faults = probes.faults();
    faults.retain(|id, fault| !fault.is_likely_harmless() && !stopping.contains(id));

    quorum
        .caught_up
        .retain(|id| !stopping.contains(id) && !faults.contains_key(id));
    if quorum.require_majority().is_ok() {
        faults.clear();
    }

    let doubtful = faults
        .into_iter()
        .map(|(id, fault)| {
            let subject = Subject::Vote(id);
            Unverified::new(Some(id), subject, fault.reason)
        })
        .collect();
    RemainingVoters { doubtful, broken }
}

/// Returns the caught-up voters that refuse connections, while most others accept them.
pub(crate) async fn refusing_voters(
    admin: &Admin,
) -> Result<BTreeMap<BrokerId, VoterFault>, Unverified> {
    let Some(described) = describe(admin).await? else {
        return Ok(BTreeMap::new());
    };

    let probes = VoterProbes {
        quorum: &Quorum::from(&described),
        leader: described.leader,
        listeners: &probe_quorum(admin, &described, None, Depth::Port).await,
    };
    let mut broken = probes.broken();
    broken.retain(|_, fault| fault.kind == VoterFaultKind::BrokenListener);
    Ok(broken)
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
    probe(admin, selected, Depth::Protocol).await
}

async fn describe(admin: &Admin) -> Result<Option<QuorumDescription>, Unverified> {
    match forwarder(admin).describe_quorum().await {
        Ok(described) => Ok(Some(described)),
        // The view has met the same refusal, and reports it.
        Err(ClientError::NotAuthorized { .. } | ClientError::Unsupported { .. }) => Ok(None),
        Err(error) => Err(Unverified::new(
            None,
            "that the controllers can vote",
            error,
        )),
    }
}

async fn probe_quorum(
    admin: &Admin,
    described: &QuorumDescription,
    added: Option<(BrokerId, &Endpoints)>,
    depth: Depth,
) -> BTreeMap<BrokerId, Listeners> {
    let quorum = Quorum::from(described);

    // A lagging voter does not count anyway, so its probe would only cost a timeout.
    let (mut probed, lagging): (Vec<_>, Vec<_>) = described
        .voters
        .iter()
        .map(|voter| (voter.id, &voter.endpoints))
        .partition(|(id, _)| quorum.caught_up.contains(id));
    probed.extend(added.filter(|(id, _)| !quorum.voters.contains(id)));

    let mut listeners = probe(admin, probed, depth).await;
    for (id, endpoints) in lagging {
        listeners.insert(id, unprobed(endpoints));
    }
    listeners
}

async fn probe(
    admin: &Admin,
    controllers: Vec<(BrokerId, &Endpoints)>,
    depth: Depth,
) -> BTreeMap<BrokerId, Listeners> {
    let mut probes = JoinSet::new();
    for (id, endpoints) in controllers {
        let admin = admin.clone();
        let endpoints = endpoints.clone();
        probes.spawn(async move {
            let mut listeners = Listeners::new();
            for (name, address) in endpoints {
                let listener = match depth {
                    Depth::Port => probe_port(&admin, &address).await,
                    Depth::Protocol => probe_voter(&admin, &address).await,
                };
                listeners.insert(name.to_uppercase(), listener);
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
