//! Roll plans of the releases 568e74e4, bb36cddf and 51d25270, which must never be regenerated. The
//! restart command failed for broker 2. A second run then wrote the finished plans.
//!
//! The plans of bb36cddf come from a build of its child, 2b2ff7f9, which only moves modules. That of
//! 51d25270 comes from its child 697b653f, which only changes the version.

use std::num::NonZeroUsize;

use klamm_plan::{BrokerId, ListenerFault, RollPlan, RollState, View};

/// Continues a stored roll to its end, and returns the nodes that it restarts.
fn remaining_restarts(text: &str) -> Vec<i32> {
    let stored = RollPlan::from_json(text).unwrap();
    assert_eq!(stored.to_json(), text);
    let mut view = View::new(crate::cluster(3, &[&[1, 2, 3]]));
    view.cluster.id = "MkU3OEVBNTcwNTJENDM2Qg".into();
    let mut plan = RollPlan::new(&view, &[].into(), false, Some(&stored)).unwrap();
    assert_eq!(plan, stored);
    Vec::from_iter(std::iter::from_fn(|| {
        let step = plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN);
        assert_eq!(plan.obstacle(&step, &view, &view), None);
        let node = plan.nodes.iter_mut().find(|it| step.contains(&it.id))?;
        node.state = RollState::Finished;
        Some(node.id.0)
    }))
}

#[test]
fn partial_roll_continues() {
    let text = include_str!("568e74e4/roll-partial.json");
    assert_eq!(remaining_restarts(text), [2, 3]);
}

#[test]
fn finished_roll_restarts_nothing() {
    let text = include_str!("568e74e4/roll-finished.json");
    assert_eq!(remaining_restarts(text), [0; 0]);
    let finished_at_ms = RollPlan::from_json(text).unwrap().finished_at_ms();
    assert_eq!(finished_at_ms, Some(1_798_523_740_981));
}

#[test]
fn partial_roll_keeps_its_listeners() {
    let text = include_str!("bb36cddf/roll-partial.json");
    assert_eq!(remaining_restarts(text), [2, 3]);
    let (baseline, id) = (RollPlan::from_json(text).unwrap().listeners, BrokerId(2));
    let mut current = baseline.of(id).unwrap().clone();
    assert_eq!(baseline.compare(id, &current, |_| true), Ok(Vec::new()));
    let faults = &mut current.get_mut("CLIENT").unwrap().faults;
    faults.insert(ListenerFault::Unreachable, "refused".to_owned());
    assert!(baseline.compare(id, &current, |_| true).is_err());
}

#[test]
fn finished_roll_with_listeners_restarts_nothing() {
    let text = include_str!("bb36cddf/roll-finished.json");
    assert_eq!(remaining_restarts(text), [0; 0]);
    let plan = RollPlan::from_json(text).unwrap();
    let last = plan.nodes[2].finished_at_ms.unwrap();
    assert_eq!(plan.finished_at_ms(), Some(last));
}

#[test]
fn partial_roll_restores_its_drain() {
    let text = include_str!("51d25270/roll-drained.json");
    assert_eq!(remaining_restarts(text), [2, 3]);
    let mut plan = RollPlan::from_json(text).unwrap();
    let drained = plan.drained();
    assert_eq!(drained, [BrokerId(2)].into());

    let cluster = |assignment: &[&[i32]]| {
        let mut cluster = crate::cluster(3, assignment);
        cluster.topics.get_mut("t").unwrap().id = Some("s6Ip8fOoQtqcP2q4Y8d9qg".parse().unwrap());
        cluster
    };
    let restore = plan.plan_restore(&drained, |_, _| true).unwrap();
    let restored = restore.forecast(&cluster(&[&[1, 3, 2], &[3, 1, 2], &[3, 1, 2]]));
    assert_eq!(restored, cluster(&[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]));
    plan.finish_restore(&drained, &[]);
    assert_eq!(plan.drained(), [].into());
}
