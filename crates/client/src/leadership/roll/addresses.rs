//! Tracks the address, host and rack of each node, and the active controller.
//!
//! If a restarted broker advertises a new host and does not respond there, a correction or a revert
//! passes the old host to the restart command.

use std::collections::BTreeSet;
use std::net::IpAddr;

use klamm_plan::{BrokerStatus, Controllers, View};
use klamm_protocol::BrokerId;

use super::Roll;
use crate::leadership::read::view::forwarder;
use crate::{ClientError, ServerAddress};

impl Roll<'_> {
    /// Resolves the host name of node `id`. Returns nothing for an advertised IP address, because
    /// clients do not cache that.
    pub(super) async fn lookup(&self, id: BrokerId) -> BTreeSet<IpAddr> {
        let Some(address) = self.addresses.get(&id) else {
            return BTreeSet::new();
        };
        if address.host().parse::<IpAddr>().is_ok() {
            return BTreeSet::new();
        }

        let resolved = self.admin.client.pool().unsecured().lookup(address).await;
        resolved.into_iter().collect()
    }

    /// Updates the active controller, and the address and rack of each node that reports them.
    pub(super) async fn locate_nodes(&mut self, view: &View) -> Result<(), ClientError> {
        match view.controllers {
            // In ZooKeeper mode, one of the brokers is the controller.
            Controllers::Unknown => {
                let admin = forwarder(self.admin);
                let cluster = admin.describe_cluster(Default::default()).await?;
                self.active_controller = cluster.controller;
            }
            Controllers::Denied(_) => {}
            _ => self.locate_voters().await?,
        }

        self.locate_brokers(view);
        Ok(())
    }

    pub(super) async fn locate_voters(&mut self) -> Result<(), ClientError> {
        let quorum = forwarder(self.admin).describe_quorum().await?;
        self.active_controller = Some(quorum.leader);

        for voter in quorum.voters {
            if let Some(address) = voter.endpoints.into_values().next() {
                self.addresses.insert(voter.id, address);
            }
        }
        Ok(())
    }

    /// Takes the brokers' addresses and racks from `view`, and updates the host of every node.
    pub(super) fn locate_brokers(&mut self, view: &View) {
        for (&id, address) in &view.cluster.addresses {
            if let Ok(address) = address.parse() {
                self.addresses.insert(id, address);
            }
        }

        for node in &mut self.plan.nodes {
            // A bad change may advertise a wrong host, and its revert must still reach the node.
            let has_stopped_responding = matches!(
                view.status(node.id),
                None | Some(BrokerStatus::Unreachable | BrokerStatus::Silent)
            );
            let keeps_host = node.is_broker && node.is_reachable && has_stopped_responding;
            if !keeps_host && let Some(address) = self.addresses.get(&node.id) {
                let broker = view.brokers.get(&node.id);
                let is_misdirected = broker.is_some_and(|broker| broker.is_misdirected);
                node.host = if is_misdirected {
                    None
                } else {
                    valid_host(address)
                };
            }

            if let Some(rack) = view.cluster.brokers.get(&node.id) {
                // A combined node may have been down and without replicas at first.
                node.is_broker = true;
                node.rack = rack.as_ref().map(ToString::to_string);
            }
        }
    }
}

/// A host is text from the cluster, which a command such as `ssh` must not read as an option.
fn valid_host(address: &ServerAddress) -> Option<String> {
    let parsed = address.to_string().parse::<ServerAddress>();
    let is_valid = parsed.as_ref() == Ok(address) && !address.host().starts_with('-');
    is_valid.then(|| address.host().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rolling_restart_accepts_only_a_valid_host_name_or_ip_address_for_a_node() {
        let host = |text: &str| valid_host(&ServerAddress::new(text, 9093));
        for valid in ["kafka-1.example.com", "10.0.0.1", "::1"] {
            assert_eq!(host(valid).as_deref(), Some(valid));
        }
        for invalid in ["", "-v", "-oOption=x", "a b", "a;b", "user@host", "x://a"] {
            assert_eq!(host(invalid), None, "host {invalid} must be rejected");
        }
    }
}
