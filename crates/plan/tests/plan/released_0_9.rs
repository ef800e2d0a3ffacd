//! A file that release 0.9.0 (3ddeec89) wrote, which must never be regenerated. Only its `log.dirs`
//! was edited. A continued roll found a narrow gap on broker 1, and refused that broker.

use klamm_plan::{BrokerId, RollPlan};

#[test]
fn roll_keeps_its_refusal_and_counts_as_unobserved() {
    let text = include_str!("3ddeec89/roll-refused.json");
    let mut plan = RollPlan::from_json(text).unwrap();
    assert_eq!(plan.to_json(), text);
    assert!(plan.refusals.contains(BrokerId(1)));

    let node = &mut plan.nodes[0];
    assert_eq!(node.incomplete_replicas(), ["events-0"]);
    node.complete_observation();
    assert!(!node.is_fully_observed());
}
