//! Which voters count towards an election.

use std::collections::BTreeMap;

use klamm_plan::VoterFaultKind::{
    BrokenListener, Firewalled, NoResponse, ToleratedExpiry, WrongAddress,
};
use klamm_plan::{
    BrokerId, Listener, ListenerFault, Listeners, Quorum, VoterFaultKind, VoterProbes,
};

/// Judges the nodes 1, 2 and so on, of which 1 is the leader. Each is a list of its addresses, and
/// of words that describe the preceding listener or the node.
fn faults(nodes: &[&str]) -> Vec<(i32, VoterFaultKind)> {
    let mut quorum = Quorum::default();
    let mut all = BTreeMap::new();
    for (id, node) in (1..).map(BrokerId).zip(nodes) {
        let mut listeners = Listeners::new();
        for word in node.split_whitespace() {
            let fault = match word {
                "new" | "lagging" => continue,
                "refuses" | "silent" => ListenerFault::Unreachable,
                "expired" | "expired-self-signed" => ListenerFault::Expired,
                "untrusted" => ListenerFault::Untrusted,
                address => {
                    let mut listener = Listener::default();
                    listener.address = address.to_owned();
                    listeners.insert(format!("L{}", listeners.len()), listener);
                    continue;
                }
            };
            let listener = listeners.values_mut().next_back().unwrap();
            listener.faults.insert(fault, word.to_owned());
            listener.has_no_controller = word == "refuses";
            listener.is_self_signed = word == "expired-self-signed";
        }
        all.insert(id, listeners);

        if !node.ends_with("new") {
            quorum.voters.insert(id);
            quorum
                .caught_up
                .extend((!node.ends_with("lagging")).then_some(id));
        }
    }

    let probes = VoterProbes {
        quorum: &quorum,
        leader: BrokerId(1),
        listeners: &all,
    };
    let faults = probes.faults().into_iter();
    faults.map(|(id, fault)| (id.0, fault.kind)).collect()
}

#[test]
fn voter_with_a_wrong_address_or_a_broken_listener_does_not_count() {
    for (nodes, expected) in [
        (&["a:1", "b:1 refuses"][..], &[(2, BrokenListener)][..]),
        (&["a:1", "b:1 refuses new"], &[(2, BrokenListener)]),
        (&["a:1 refuses", "b:1"], &[(1, BrokenListener)]),
        (&["[::1]:1 refuses", "[::1]:2"], &[(1, BrokenListener)]),
        (&["a:1", "b:1 expired"], &[(2, BrokenListener)]),
        (&["a:1 expired", "b:1"], &[(1, BrokenListener)]),
        (
            &["a:1 expired-self-signed", "b:1 lagging"],
            &[(1, BrokenListener)],
        ),
        (
            &["a:1 expired-self-signed", "b:1 new"],
            &[(1, BrokenListener)],
        ),
        (&["a:1", "b:1", "A:1"], &[(3, WrongAddress)]),
        (&["a:1", "a:1 new"], &[(2, WrongAddress)]),
        (&["a:1 a:2", "a:1 a:2 new"], &[(2, WrongAddress)]),
        (&["a:1", "b:1 lagging", "b:1 new"], &[(3, WrongAddress)]),
        (
            &["a:1", "b:1", "b:1"],
            &[(2, WrongAddress), (3, WrongAddress)],
        ),
        (&["a:1", "b:1", "localhost:1"], &[(3, WrongAddress)]),
        (&["a:1", "127.0.0.2:1 refuses"], &[(2, WrongAddress)]),
        (&["a:1", "[::1]:1 new"], &[(2, WrongAddress)]),
        (&["a:1", "0.0.0.0:1"], &[(2, WrongAddress)]),
        (&["localhost:1", "b:1 new"], &[(1, WrongAddress)]),
        (
            &["a:1 silent", "localhost:1 new"],
            &[(1, Firewalled), (2, WrongAddress)],
        ),
    ] {
        assert_eq!(faults(nodes), expected, "{nodes:?}");
    }
}

#[test]
fn timeouts_and_firewalls_prove_no_fault() {
    for (nodes, expected) in [
        (&["a:1", "b:1 silent"][..], &[(2, NoResponse)][..]),
        (
            &["a:1 refuses", "b:1 silent"],
            &[(1, Firewalled), (2, Firewalled)],
        ),
        // The probe of a static quorum's leader has reached klamm's own host.
        (&["localhost:1 refuses", "b:1"], &[(1, NoResponse)]),
        (&["0.0.0.0:1 refuses", "b:1"], &[(1, NoResponse)]),
        (&["a:1 refuses", "b:1 new"], &[(1, Firewalled)]),
        (&["a:1 refuses", "b:1 lagging"], &[(1, Firewalled)]),
        (
            &["a:1 a:2 refuses", "b:1 b:2 refuses"],
            &[(1, Firewalled), (2, Firewalled)],
        ),
    ] {
        assert_eq!(faults(nodes), expected, "{nodes:?}");
    }
}

#[test]
fn expiry_proves_no_fault_if_voters_fetch_from_an_expired_self_signed_leader() {
    assert_eq!(
        faults(&["a:1 expired-self-signed", "b:1"]),
        [(1, ToleratedExpiry)]
    );
    assert_eq!(
        faults(&[
            "a:1 expired-self-signed",
            "b:1 expired-self-signed",
            "c:1 expired"
        ]),
        [
            (1, ToleratedExpiry),
            (2, ToleratedExpiry),
            (3, BrokenListener)
        ]
    );
}

#[test]
fn working_quorums_have_no_fault() {
    for nodes in [
        &["localhost:1"][..],
        &["localhost:1", "127.0.0.1:2", "[::1]:3 new"],
        &["a:1", "a:2", "a:3 new"],
        &["a:1 untrusted", "b:1 untrusted"],
        // Before Kafka 3.9, the leader reports no endpoints.
        &["", "", ""],
        // In a static quorum, each voter may list itself under a loopback address.
        &["localhost:1", "b:1", "c:1"],
        &["a:1 localhost:2 proxy:3", "b:1 localhost:2 proxy:3"],
        &["a:1", "b:1 lagging", "b:1"],
    ] {
        assert_eq!(faults(nodes), [], "{nodes:?}");
    }
}
