//! Files that release 0.8.0 (5c676f6c) wrote, which must never be regenerated.
//!
//! A roll shortened the retention of broker 2, which then deleted records of topic `t`. An election,
//! a reassignment and a second roll refused that broker. The first roll then reverted its change,
//! and found the incomplete replicas. The tests of `klamm-cli` run commands with these files.

use klamm_plan::{BrokerId, DrainReason, Plan, ReassignmentJournal, RollPlan, View};
use serde_json::{Value, json};

use crate::{cluster, ids, without_node_records};

const REFUSED: BrokerId = BrokerId(2);
const SHORTENED: &str = include_str!("5c676f6c/roll-shortened.json");

#[test]
fn election_keeps_its_refusal() {
    let text = include_str!("5c676f6c/elect-refused.json");
    let plan = Plan::from_json(text).unwrap();
    assert_eq!(plan.to_json(), text);
    assert!(plan.refusals().contains(REFUSED));
}

#[test]
fn reassignment_keeps_its_refusal() {
    let text = include_str!("5c676f6c/reassignment-journal.json");
    let journal = ReassignmentJournal::from_json(text).unwrap();
    assert_eq!(journal.to_json(), text);
    assert!(journal.refusals.contains(REFUSED));
}

#[test]
fn roll_keeps_its_refusal() {
    let text = include_str!("5c676f6c/roll-refused.json");
    let plan = RollPlan::from_json(text).unwrap();
    assert_eq!(
        plan.to_json().parse::<Value>().unwrap(),
        without_node_records(text)
    );
    assert!(plan.refusals.contains(REFUSED));
}

#[test]
fn shortened_retention_becomes_a_refusal() {
    for compacts in [false, true] {
        let mut stored: Value = SHORTENED.parse().unwrap();
        stored["nodes"][0]["comparison"]["may_be_compacted"] = compacts.into();
        let saved = RollPlan::from_json(&stored.to_string()).unwrap().to_json();

        let mut expected = without_node_records(SHORTENED);
        expected["refused_brokers"] =
            json!({"2": {"may_be_compacted": compacts, "incomplete_replicas": []}});
        assert_eq!(saved.parse::<Value>().unwrap(), expected);

        let plan = RollPlan::from_json(&saved).unwrap();
        assert_eq!(plan.drain_reason(REFUSED), Some(DrainReason::IncompleteLog));

        let view = View::new(cluster(3, &[&[1, 3, 2]]));
        // A gap shows in the logs, so only a compaction holds up the other nodes.
        let blocker = plan.obstacle(&ids(&[1]), &view, &view).map(|(id, _)| id);
        assert_eq!(blocker, compacts.then_some(REFUSED));
    }
}
