//! Keeps the printed commands working while a bootstrap server is down.

use std::collections::BTreeSet;

use klamm_plan::{BrokerId, BrokerStatus, View};

use crate::ui::command;

/// Makes sure that each command printed from now on has the address of a broker that stays up while
/// the `stopping` nodes are down.
pub(crate) fn add_fallback_server(view: &View, stopping: &BTreeSet<BrokerId>) {
    if !stopping.is_empty() {
        command::require_server(&remaining_addresses(view, stopping));
    }
}

/// Returns the addresses at which the other brokers have responded to this run. Behind a tunnel or a
/// load balancer there may be none. The highest id comes first, because maintenance reaches it last.
fn remaining_addresses<'a>(view: &'a View, stopping: &BTreeSet<BrokerId>) -> Vec<&'a str> {
    let remains = |id: &BrokerId| {
        let has_responded = view.brokers.get(id).is_some_and(|broker| {
            broker.status == BrokerStatus::Responding && !broker.has_bad_address()
        });
        has_responded && !stopping.contains(id)
    };

    let addresses = view.cluster.addresses.iter().rev();
    addresses
        .filter(|(id, _)| remains(id))
        .map(|(_, address)| address.as_str())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn only_a_reached_address_is_a_fallback() {
        let mut view = View::new(cluster(&[1, 2, 3, 4, 5], &[]));
        view.cluster.addresses = (1..=6).map(|id| (BrokerId(id), format!("k{id}"))).collect();
        view.brokers.get_mut(&BrokerId(4)).unwrap().status = BrokerStatus::Unreachable;
        view.brokers.get_mut(&BrokerId(5)).unwrap().is_misdirected = true;

        let stopping = [BrokerId(2)].into();
        assert_eq!(remaining_addresses(&view, &stopping), ["k3", "k1"]);
    }
}
