//! The baseline of a drained broker, at which a roll with a lost plan may have stopped.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use klamm_plan::{BrokerId, Listener, RollNode, RollPhase, RollPlan};

use crate::change::{expect, profile};
use crate::roll::{plan, view};

const DRAINED: BrokerId = BrokerId(5);

const AUTHORIZER: &str = "authorizer.class.name=A";
const SHORT: &str = "log.retention.hours=1";
const LOGIN: &str = "listeners=A://:1 listener.security.protocol.map=A:SASL_SSL";
const NO_LOGIN: &str = "listeners=A://:1 listener.security.protocol.map=A:SSL";

fn drained(roll: &mut RollPlan) -> &mut RollNode {
    let mut nodes = roll.nodes.iter_mut();
    nodes.find(|node| node.id == DRAINED).unwrap()
}

/// Plans a roll in which the drained broker has the settings `own`, up to its restart.
fn retry(own: &str, peers: [&str; 2]) -> RollPlan {
    let mut roll = plan(&view(), &[], false, None);
    roll.record_profile(DRAINED, Some(&profile(own)));
    drained(&mut roll).infer_baseline(&peers.map(profile).each_ref());

    // Each step reads its nodes again.
    roll.record_profile(DRAINED, Some(&profile(own)));
    RollPlan::from_json(&roll.to_json()).unwrap()
}

/// Restarts the drained broker with the settings `new`, and returns whether it passes.
fn passes(roll: RollPlan, new: &str) -> bool {
    passes_with(roll, new, "")
}

fn passes_with(mut roll: RollPlan, new: &str, expected: &str) -> bool {
    let new = profile(new);
    drained(&mut roll).enter(RollPhase::Starting);
    roll.record_profile(DRAINED, Some(&new));

    drained(&mut roll).judge(&expect(expected), &new).is_ok()
}

#[test]
fn retry_stops_at_the_drained_broker_until_it_is_corrected() {
    for (bad, peers, corrected) in [
        (SHORT, ["", "log.retention.hours=168"], ""),
        ("log.retention.bytes=9", [""; 2], ""),
        ("log.cleanup.policy=compact", [""; 2], ""),
        ("", [AUTHORIZER; 2], AUTHORIZER),
        ("", ["broker.rack=a", "broker.rack=b"], "broker.rack=c"),
        (NO_LOGIN, [LOGIN; 2], LOGIN),
        ("cluster:a.b=1 a.b=2", ["cluster:a.b=1"; 2], "cluster:a.b=1"),
    ] {
        assert!(!passes(retry(bad, peers), bad), "{bad} beside {peers:?}");
        assert!(passes(retry(bad, peers), corrected), "{corrected}");
    }
}

#[test]
fn retry_stops_at_a_stricter_limit_until_it_is_corrected_or_expected() {
    for (key, usual, strict, other_strict) in [
        ("message.max.bytes", 2_000, 1_000, 1_500),
        ("group.min.session.timeout.ms", 10, 30, 20),
        ("offsets.retention.minutes", 30, 10, 20),
    ] {
        let with = |value: u32| format!("default:{key}={usual} {key}={value}");
        let unset = format!("default:{key}={usual}");
        let roll = || retry(&with(strict), [&unset, &with(usual)]);

        assert!(!passes(roll(), &with(strict)), "{key}");
        assert!(!passes(roll(), &with(other_strict)), "{key}");
        assert!(passes(roll(), &unset), "{key}");
        assert!(passes_with(roll(), &with(strict), key), "{key}");
    }
}

#[test]
fn drained_broker_keeps_its_own_baseline_without_a_risky_difference_from_all_peers() {
    for (own, peers) in [
        ("log.retention.hours=720 a.b=1 directory=B", [""; 2]),
        ("node:log.retention.ms=1", [""; 2]),
        (SHORT, ["", SHORT]),
        (SHORT, ["", "log.retention.hours=720"]),
        ("", ["broker.rack=a", ""]),
        (AUTHORIZER, [""; 2]),
        ("message.max.bytes=3", ["message.max.bytes=2"; 2]),
        (
            "message.max.bytes=1",
            ["message.max.bytes=1", "message.max.bytes=2"],
        ),
        (
            "default:message.max.bytes=1",
            ["default:message.max.bytes=2"; 2],
        ),
        ("min.insync.replicas=2", ["min.insync.replicas=1"; 2]),
    ] {
        let mut roll = retry(own, peers);
        assert_eq!(drained(&mut roll).baseline(), Some(&profile(own)), "{own}");
    }
}

#[test]
fn old_process_of_the_drained_broker_is_no_evidence_of_its_restart() {
    let mut roll = retry(SHORT, [""; 2]);
    drained(&mut roll).enter(RollPhase::Starting);

    assert!(!drained(&mut roll).has_new_changes(&profile(SHORT)));
    assert!(drained(&mut roll).has_new_changes(&profile("")));
}

#[test]
fn drained_broker_with_a_risky_difference_restarts_first() {
    let view = view();
    for parallel in [1, 3].map(|count| NonZeroUsize::new(count).unwrap()) {
        let first = |roll: &RollPlan| roll.next_step(&view, &view.cluster, None, parallel);
        let mut roll = retry(SHORT, [""; 2]);
        assert_eq!(first(&roll), BTreeSet::from([DRAINED]));

        // An operator has repaired it since.
        roll.record_profile(DRAINED, Some(&profile("")));
        assert_eq!(first(&roll), BTreeSet::from([BrokerId(1)]));
    }
}

#[test]
fn retry_with_expectations_accepts_a_restored_rack() {
    let mut roll = retry("", ["broker.rack=a", "broker.rack=b"]);
    let baseline = drained(&mut roll).baseline().unwrap();

    for (new, is_accepted) in [("a.b=1 broker.rack=c", true), ("a.b=1", false)] {
        let new = profile(new);
        let result = expect("a.b=1").judge(&new, &new.changes_since(baseline), true);
        assert_eq!(result.is_ok(), is_accepted, "{result:?}");
    }
}

#[test]
fn drained_broker_must_return_with_the_listeners_of_all_peers() {
    let view = view();
    let listeners = |names: &str| {
        let listener = |name: &str| (name.to_owned(), Listener::default());
        names.split(' ').map(listener).collect()
    };

    for (own, peers, required, first) in [
        ("A OPEN", ["A LOGIN"; 2], "A LOGIN", DRAINED),
        ("A B", ["A B LOGIN", "A LOGIN"], "A B LOGIN", DRAINED),
        ("A OWN", ["A LOGIN", "A"], "A OWN", BrokerId(1)),
    ] {
        let mut roll = plan(&view, &[], false, None);
        for (id, names) in [(DRAINED.0, own), (1, peers[0]), (2, peers[1])] {
            roll.listeners.record(BrokerId(id), listeners(names));
        }

        // Each step infers them again.
        roll.infer_listeners(DRAINED);
        roll.infer_listeners(DRAINED);
        let mut roll = RollPlan::from_json(&roll.to_json()).unwrap();

        let names = roll.required_listeners(DRAINED);
        assert_eq!(Vec::from_iter(names), Vec::from_iter(required.split(' ')));
        let step = roll.next_step(&view, &view.cluster, None, NonZeroUsize::MIN);
        assert_eq!(step, BTreeSet::from([first]), "{own}");

        // The correction does not count as a removal.
        roll.listeners.record(DRAINED, listeners(required));
        assert_eq!(roll.listeners.removed(), BTreeSet::new(), "{own}");
    }
}
