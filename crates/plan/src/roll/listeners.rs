//! Decides whether a restart has broken one of a broker's listeners.
//!
//! klamm is not the application: a firewall may hide a listener from it, and it may lack the CA. A
//! fault therefore counts only if it is new, compared with the broker's own baseline or with those
//! of all other brokers.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use crate::Unverified;

/// A broker's advertised listeners by name.
pub type Listeners = BTreeMap<String, Listener>;

/// The result of probing a listener without credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a listener object")]
#[non_exhaustive]
pub struct Listener {
    /// The advertised `host:port`.
    pub address: String,
    /// In a baseline, the other address that the broker advertises since its restart.
    moved_to: Option<String>,
    /// In a baseline, whether the broker lacks the listener since its restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_removed: bool,
    /// The security protocol.
    pub protocol: String,
    /// Whether the client uses this listener. The view verifies it, so it was not probed.
    pub is_in_use: bool,
    /// The CA that a TLS client must trust.
    pub issuer: Option<String>,
    /// The faults, each with a description.
    pub faults: BTreeMap<ListenerFault, String>,
}

/// A reason why a client may fail to use a [`Listener`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ListenerFault {
    /// The connection, the TLS handshake or the first request failed.
    Unreachable,
    /// The certificate is not valid for the advertised host.
    WrongHost,
    /// A certificate has expired, or is not valid yet.
    Expired,
    /// The certificate chain does not lead to a CA that klamm trusts.
    Untrusted,
    /// Another broker advertises the same address, or responds at it.
    SharedAddress,
}

/// The listeners of each broker before a roll restarted it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerBaseline(BTreeMap<i32, Listeners>);

impl ListenerBaseline {
    /// Returns a broker's recorded listeners.
    pub fn of(&self, broker: BrokerId) -> Option<&Listeners> {
        self.0.get(&broker.0)
    }

    /// Records a broker's listeners. If it has a baseline, only their addresses are noted.
    pub fn record(&mut self, broker: BrokerId, listeners: Listeners) {
        for (name, old) in self.0.entry(broker.0).or_insert_with(|| listeners.clone()) {
            let address = listeners.get(name).map(|it| it.address.clone());
            old.is_removed = address.is_none();
            old.moved_to = address.filter(|it| *it != old.address);
        }
    }

    /// Returns the names of the listeners that a broker lacks since its restart.
    pub fn removed(&self) -> BTreeSet<&str> {
        let removed = self.0.values().flatten().filter(|(_, it)| it.is_removed);
        removed.map(|(name, _)| name.as_str()).collect()
    }

    /// Fails with a new fault in the `current` listeners of a restarted broker. Otherwise returns
    /// the old faults, and the changes that may be intended.
    pub fn compare(
        &self,
        broker: BrokerId,
        current: &Listeners,
        is_checked: impl Fn(&str) -> bool,
    ) -> Result<Vec<Unverified>, (ListenerFault, String)> {
        self.compare_as("broker", broker, current, is_checked)
    }

    /// Like [`Self::compare`], for a voter. Only its own baseline counts, because klamm's trust
    /// store and network need not suit all controllers.
    #[doc(hidden)]
    pub fn compare_voter(
        &self,
        voter: BrokerId,
        current: &Listeners,
        name: &str,
    ) -> Result<Vec<Unverified>, (ListenerFault, String)> {
        let own = self.of(voter).map(|it| (voter.0, it.clone()));
        Self(own.into_iter().collect()).compare_as("controller", voter, current, |it| it == name)
    }

    fn compare_as(
        &self,
        role: &str,
        broker: BrokerId,
        current: &Listeners,
        is_checked: impl Fn(&str) -> bool,
    ) -> Result<Vec<Unverified>, (ListenerFault, String)> {
        let subject = |name: &str| format!("listener {name} of {role} {broker}");
        let mut doubts = Vec::new();
        for (name, now) in current.iter().filter(|(name, _)| is_checked(name)) {
            let before = self.of(broker).and_then(|it| it.get(name));
            let peers = self.0.iter().filter(|&(&id, _)| id != broker.0);
            let peers = Vec::from_iter(peers.filter_map(|(_, it)| it.get(name)));
            // The probe shows only that some broker responds.
            let is_same =
                |peer: &&Listener| peer.moved_to.as_ref().unwrap_or(&peer.address) == &now.address;
            let (subject, address) = (subject(name), &now.address);
            let broken = |detail: &str| format!("{subject} at {address} is broken: {detail}");
            if peers.iter().any(is_same) {
                let detail = "another broker advertises the same address";
                if before.is_some_and(|it| it.address != now.address) {
                    return Err((ListenerFault::SharedAddress, broken(detail)));
                }
                // Either broker may be the right one, or the address may be local to each host.
                if !now.is_in_use {
                    doubts.push((name, format!("{address}: {detail}")));
                }
            }
            for (&fault, detail) in &now.faults {
                if before.is_some_and(|it| it.rules_out(fault))
                    || !peers.is_empty() && peers.iter().all(|it| it.rules_out(fault))
                {
                    return Err((fault, broken(detail)));
                }
                // Applications that trusted this CA before the roll still do.
                let mut known = before.iter().chain(&peers);
                if fault != ListenerFault::Untrusted || !known.any(|it| it.issuer == now.issuer) {
                    doubts.push((name, format!("{}: {detail}", now.address)));
                }
            }
            if let Some(before) = before.filter(|it| it.protocol != now.protocol) {
                let (old, new) = (&before.protocol, &now.protocol);
                doubts.push((name, format!("its protocol changed from {old} to {new}")));
            }
        }
        let names = self.of(broker).into_iter().flat_map(Listeners::keys);
        let removed = names.filter(|&name| is_checked(name) && !current.contains_key(name));
        doubts.extend(removed.map(|name| (name, "it was removed".to_owned())));
        let unverified =
            |(name, why): (&String, _)| Unverified::new(Some(broker), subject(name), why);
        Ok(doubts.into_iter().map(unverified).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Listener {
    /// Whether the probe tested for `fault`, and did not find it.
    fn rules_out(&self, fault: ListenerFault) -> bool {
        let was_tested = matches!(
            fault,
            ListenerFault::Unreachable | ListenerFault::SharedAddress
        ) || self.issuer.is_some();
        was_tested && !self.faults.contains_key(&fault)
    }
}
