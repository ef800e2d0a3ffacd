//! A file that release 0.9.0 (3ddeec89) wrote, which must never be regenerated. Only its `log.dirs`
//! was edited. A continued roll found a narrow gap on broker 1, and refused that broker.

use klamm_plan::{BrokerId, RollPlan};

#[test]
fn roll_keeps_its_refusal() {
    let text = include_str!("3ddeec89/roll-refused.json");
    let plan = RollPlan::from_json(text).unwrap();
    assert_eq!(plan.to_json(), text);
    assert!(plan.refusals.contains(BrokerId(1)));
}
