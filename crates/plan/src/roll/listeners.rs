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
    /// Whether a controller's address refuses connections, or leads to another kind of server.
    #[serde(skip)]
    pub has_no_controller: bool,
    /// Whether its certificate is its own issuer.
    #[serde(skip)]
    pub is_self_signed: bool,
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
        let baseline = self.0.entry(broker.0).or_insert_with(|| listeners.clone());

        for (name, old) in baseline {
            let address = listeners.get(name).map(|new| new.address.clone());
            old.is_removed = address.is_none();
            old.moved_to = address.filter(|address| *address != old.address);
        }
    }

    /// Returns the names of the listeners that a broker lacks since its restart.
    pub fn removed(&self) -> BTreeSet<&str> {
        let removed = self
            .0
            .values()
            .flatten()
            .filter(|(_, listener)| listener.is_removed);
        removed.map(|(name, _)| name.as_str()).collect()
    }

    /// Iterates over the names of the listeners that `broker` lacks since its restart.
    pub fn removed_from(&self, broker: BrokerId) -> impl Iterator<Item = &str> {
        let listeners = self.of(broker).into_iter().flatten();
        listeners
            .filter(|(_, listener)| listener.is_removed)
            .map(|(name, _)| name.as_str())
    }

    /// Returns the names of the listeners that all brokers except `broker` have had.
    pub fn common_to_peers(&self, broker: BrokerId) -> BTreeSet<&str> {
        self.0
            .iter()
            .filter(|&(&id, _)| id != broker.0)
            .map(|(_, listeners)| listeners.keys().map(String::as_str).collect())
            .reduce(|common: BTreeSet<_>, names| &common & &names)
            .unwrap_or_default()
    }

    /// Returns the listeners that all peers have had, and that the baseline of `broker` lacks. If
    /// there are any, those that no peer has had leave that baseline: they may have replaced the
    /// missing ones, so a correction may remove them.
    pub(super) fn infer_missing(&mut self, broker: BrokerId) -> BTreeSet<String> {
        let Some(mut own) = self.of(broker).cloned() else {
            return BTreeSet::new();
        };

        let mut missing = self.common_to_peers(broker);
        missing.retain(|&name| !own.contains_key(name));
        let missing: BTreeSet<_> = missing.into_iter().map(str::to_owned).collect();

        if !missing.is_empty() {
            own.retain(|name, _| !self.peers(broker, name).is_empty());
            self.0.insert(broker.0, own);
        }
        missing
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
    /// store and network need not suit all controllers. It also reports a new protocol, because a
    /// controller's settings are often unreadable.
    pub fn compare_voter(
        &self,
        voter: BrokerId,
        current: &Listeners,
        name: &str,
    ) -> Result<Vec<Unverified>, (ListenerFault, String)> {
        let own = self.of(voter).map(|listeners| (voter.0, listeners.clone()));
        let without_peers = Self(own.into_iter().collect());

        let mut doubts =
            without_peers.compare_as("controller", voter, current, |other| other == name)?;

        let before = self.of(voter).and_then(|listeners| listeners.get(name));
        if let Some((before, now)) = before.zip(current.get(name))
            && before.protocol != now.protocol
        {
            let subject = format!("listener {name} of controller {voter}");
            let reason = format!(
                "its protocol changed from {} to {}",
                before.protocol, now.protocol
            );
            doubts.push(Unverified::new(Some(voter), subject, reason));
        }
        Ok(doubts)
    }

    fn compare_as(
        &self,
        role: &str,
        broker: BrokerId,
        current: &Listeners,
        is_checked: impl Fn(&str) -> bool,
    ) -> Result<Vec<Unverified>, (ListenerFault, String)> {
        let subject = |name: &str| format!("listener {name} of {role} {broker}");
        let unverified = |name: &str, reason| Unverified::new(Some(broker), subject(name), reason);

        let mut doubts = Vec::new();
        for (name, now) in current.iter().filter(|(name, _)| is_checked(name)) {
            let before = self.of(broker).and_then(|listeners| listeners.get(name));
            let peers = self.peers(broker, name);

            let reasons = now.compare(before, &peers).map_err(|(fault, detail)| {
                let detail = format!("{} at {} is broken: {detail}", subject(name), now.address);
                (fault, detail)
            })?;
            doubts.extend(reasons.into_iter().map(|reason| unverified(name, reason)));
        }

        for name in self.of(broker).into_iter().flat_map(Listeners::keys) {
            if is_checked(name) && !current.contains_key(name) {
                doubts.push(unverified(name, "it was removed".to_owned()));
            }
        }

        Ok(doubts)
    }

    /// Returns the baselines of listener `name` on all brokers except `broker`.
    fn peers(&self, broker: BrokerId, name: &str) -> Vec<&Listener> {
        self.0
            .iter()
            .filter(|&(&id, _)| id != broker.0)
            .filter_map(|(_, listeners)| listeners.get(name))
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Listener {
    /// Fails with a fault that this listener did not have `before`, or that none of its `peers`
    /// had. Otherwise describes the old faults, and the changes that may be intended.
    fn compare(
        &self,
        before: Option<&Self>,
        peers: &[&Self],
    ) -> Result<Vec<String>, (ListenerFault, &str)> {
        let address = &self.address;
        let mut doubts = Vec::new();

        // The probe shows only that some broker responds.
        if peers.iter().any(|peer| peer.latest_address() == address) {
            let detail = "another broker advertises the same address";
            let has_moved = before.is_some_and(|before| before.address != *address);
            if has_moved {
                return Err((ListenerFault::SharedAddress, detail));
            }

            // Either broker may be the right one, or the address may be local to each host.
            if !self.is_in_use {
                doubts.push(format!("{address}: {detail}"));
            }
        }

        for (&fault, detail) in &self.faults {
            let is_new = before.is_some_and(|before| before.rules_out(fault));
            let is_unique = !peers.is_empty() && peers.iter().all(|peer| peer.rules_out(fault));
            if is_new || is_unique {
                return Err((fault, detail.as_str()));
            }

            // Applications that trusted this CA before the roll still do.
            let mut baselines = before.iter().chain(peers);
            let has_known_ca = baselines.any(|baseline| baseline.issuer == self.issuer);
            let is_harmless = fault == ListenerFault::Untrusted && has_known_ca;
            if !is_harmless {
                doubts.push(format!("{address}: {detail}"));
            }
        }

        Ok(doubts)
    }

    /// For a baseline, returns the address that the broker last advertised.
    fn latest_address(&self) -> &String {
        self.moved_to.as_ref().unwrap_or(&self.address)
    }

    /// Whether the probe tested for `fault`, and did not find it.
    fn rules_out(&self, fault: ListenerFault) -> bool {
        let needs_certificate = !matches!(
            fault,
            ListenerFault::Unreachable | ListenerFault::SharedAddress
        );
        let was_tested = !needs_certificate || self.issuer.is_some();

        was_tested && !self.faults.contains_key(&fault)
    }
}
