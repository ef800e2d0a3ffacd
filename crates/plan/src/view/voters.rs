//! Decides whether a caught-up voter can take part in an election.
//!
//! A voter fetches from the quorum leader, so it catches up even if its advertised address is wrong.
//! The fault shows only in the next election: it receives no Vote request, and if it wins, no other
//! node can reach it.
//!
//! A shared or a loopback address does not count against a leader from which other voters fetch.
//! With several controller listeners, an address is shared only if all of a voter's endpoints are
//! the other's.

use core::net::IpAddr;
use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use crate::{Listener, ListenerFault, Listeners, Quorum};

/// The evidence about the voters' controller listeners.
#[derive(Clone, Copy, Debug)]
pub struct VoterProbes<'a> {
    /// The present voters.
    pub quorum: &'a Quorum,
    /// The quorum leader.
    pub leader: BrokerId,
    /// The listeners of every voter, and of a controller that is to be added. Those of a lagging
    /// voter need only their addresses.
    pub listeners: &'a BTreeMap<BrokerId, Listeners>,
}

/// Why a voter cannot vote, or is not known to be able to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VoterFault {
    /// What the evidence shows.
    pub kind: VoterFaultKind,
    /// The name of the controller listener.
    pub listener: String,
    /// A description for operators.
    pub reason: String,
    /// The lagging voter whose address a controller to be added has, and which it may replace.
    pub predecessor: Option<BrokerId>,
}

/// The kinds of [`VoterFault`], most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum VoterFaultKind {
    /// The advertised address leads the other voters to another node.
    WrongAddress,
    /// The listener refuses connections, is not a controller's, or has an expired certificate.
    BrokenListener,
    /// The probe failed in another way, such as a timeout, although another voter responds.
    NoResponse,
    /// No voter responds on that listener, so a firewall in front of klamm is the likely cause.
    Firewalled,
    /// A self-signed certificate has expired, but so has that of the leader, from which voters fetch.
    ToleratedExpiry,
}

impl VoterFault {
    /// Whether the voter does not count towards a majority. Otherwise, evidence is only missing.
    pub fn is_proven(&self) -> bool {
        self.kind <= VoterFaultKind::BrokenListener
    }

    /// Whether the evidence has a harmless explanation that is more likely than a fault.
    pub fn is_likely_harmless(&self) -> bool {
        self.kind >= VoterFaultKind::Firewalled
    }
}

impl VoterProbes<'_> {
    /// Returns the most severe fault of each caught-up voter, and of the controller to be added.
    pub fn faults(self) -> BTreeMap<BrokerId, VoterFault> {
        self.listeners
            .keys()
            .filter(|&id| self.quorum.caught_up.contains(id) || self.is_new(*id))
            .filter_map(|&id| Some((id, self.fault(id)?)))
            .collect()
    }

    /// Returns the faults that klamm's own network does not explain.
    pub fn broken(self) -> BTreeMap<BrokerId, VoterFault> {
        let mut faults = self.faults();

        // A forwarded port leads to one voter, and the others then seem to refuse connections.
        let caught_up = self.quorum.caught_up.iter();
        let working = caught_up.filter(|id| !faults.contains_key(id)).count();
        let most_work = working > self.quorum.voters.len() / 2;

        faults.retain(|&id, fault| match fault.kind {
            VoterFaultKind::WrongAddress => true,
            // The other voters fetch from the leader, so they have an address that works.
            VoterFaultKind::BrokenListener => most_work && id != self.leader,
            VoterFaultKind::NoResponse
            | VoterFaultKind::Firewalled
            | VoterFaultKind::ToleratedExpiry => false,
        });
        faults
    }

    fn fault(self, id: BrokerId) -> Option<VoterFault> {
        let rival = self.voter_with_addresses_of(id);
        let predecessor = rival.filter(|rival| !self.quorum.caught_up.contains(rival));

        let mut faults = Vec::new();
        for (name, listener) in &self.listeners[&id] {
            let mut add = |kind, problem: String| {
                let reason = format!("its listener {name} at {} {problem}", listener.address);
                faults.push(VoterFault {
                    kind,
                    listener: name.clone(),
                    reason,
                    predecessor,
                });
            };

            if let Some(problem) = self.address_problem(id, name, rival) {
                add(VoterFaultKind::WrongAddress, problem);
            }
            if let Some((kind, problem)) = self.connection_problem(id, name) {
                add(kind, problem);
            }
        }
        faults.into_iter().min_by_key(|fault| fault.kind)
    }

    fn address_problem(self, id: BrokerId, name: &str, rival: Option<BrokerId>) -> Option<String> {
        // The other voters fetch from the leader, so they have an address that works.
        if id == self.leader && self.quorum.caught_up.len() > 1 {
            return None;
        }
        if let Some(rival) = rival {
            return Some(format!("has the same address as controller {rival}"));
        }

        self.is_only_loopback(id, name)
            .then(|| "has a loopback address, unlike the other controllers".to_owned())
    }

    fn is_only_loopback(self, id: BrokerId, name: &str) -> bool {
        let others: Vec<_> = self
            .listeners
            .iter()
            .filter(|&(&other, _)| other != id)
            .filter_map(|(_, listeners)| listeners.get(name))
            .collect();
        let are_others_remote = !others.is_empty() && !others.into_iter().any(is_loopback);

        are_others_remote && is_loopback(&self.listeners[&id][name])
    }

    /// Returns a present voter that has all the addresses of `id`. One common address is harmless
    /// on a listener that Raft does not use, and DescribeQuorum does not say which those are.
    fn voter_with_addresses_of(self, id: BrokerId) -> Option<BrokerId> {
        // A running voter may have taken over the address of a dead one, which must stay removable.
        let rivals = if self.is_new(id) {
            &self.quorum.voters
        } else {
            &self.quorum.caught_up
        };

        let has_address = |other: BrokerId, own: &Listener| {
            let mut listeners = self.listeners.get(&other).into_iter().flatten();
            listeners.any(|(_, listener)| listener.address.eq_ignore_ascii_case(&own.address))
        };
        let own = &self.listeners[&id];
        rivals
            .iter()
            .copied()
            .filter(|&other| other != id)
            .find(|&other| own.values().all(|listener| has_address(other, listener)))
    }

    fn connection_problem(self, id: BrokerId, name: &str) -> Option<(VoterFaultKind, String)> {
        let listener = &self.listeners[&id][name];

        if let Some(cause) = listener.faults.get(&ListenerFault::Expired) {
            return Some(
                if listener.is_self_signed && self.tolerates_expiry_on(name) {
                    let problem = format!(
                        "may be broken, although voters fetch from the leader despite the same fault: {cause}"
                    );
                    (VoterFaultKind::ToleratedExpiry, problem)
                } else {
                    (
                        VoterFaultKind::BrokenListener,
                        format!("is broken: {cause}"),
                    )
                },
            );
        }

        let cause = listener.faults.get(&ListenerFault::Unreachable)?;

        // A static quorum's leader may list itself under a loopback address, at which the probe
        // reaches klamm's own host.
        let kind = if !self.reaches_voter_on(name) {
            VoterFaultKind::Firewalled
        } else if listener.has_no_controller && !self.is_only_loopback(id, name) {
            VoterFaultKind::BrokenListener
        } else {
            VoterFaultKind::NoResponse
        };
        Some((kind, format!("does not respond: {cause}")))
    }

    /// Whether voters fetch from a leader whose self-signed certificate has expired. Java does not
    /// check the dates of a certificate that is itself in the trust store. With one from a CA, the
    /// fetches only use connections from before the expiry.
    fn tolerates_expiry_on(self, name: &str) -> bool {
        let listener = self
            .listeners
            .get(&self.leader)
            .and_then(|listeners| listeners.get(name));
        let has_expired = listener.is_some_and(|listener| {
            listener.is_self_signed && listener.faults.contains_key(&ListenerFault::Expired)
        });

        has_expired && self.quorum.caught_up.len() > 1
    }

    /// A controller to be added is no evidence against a firewall, because klamm runs on its host.
    fn reaches_voter_on(self, name: &str) -> bool {
        self.quorum
            .caught_up
            .iter()
            .filter_map(|id| self.listeners.get(id)?.get(name))
            .any(|listener| !listener.faults.contains_key(&ListenerFault::Unreachable))
    }

    fn is_new(self, id: BrokerId) -> bool {
        !self.quorum.voters.contains(&id)
    }
}

/// Names are not resolved, because many hosts resolve their own name to a loopback address. A
/// connection to the wildcard address also stays on its host.
fn is_loopback(listener: &Listener) -> bool {
    let Some((host, _port)) = listener.address.rsplit_once(':') else {
        return false;
    };

    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost")
        || ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}
