//! Files that release 0.14.0 (b546864a) wrote, which must never be regenerated. Only the roll's
//! `log.dirs` was edited.
//!
//! Each command began with the lists [`ORIGINAL`]. All but the drain found broker 2 without a
//! leader. The failed trial and the plain election are from `elect --plan`.

use klamm_plan::{BrokerId, Cluster, Plan, ReassignmentJournal, RollPlan};

use crate::{apply, ids, partitions_mut, restore};

const BROKER: BrokerId = BrokerId(2);
const ORIGINAL: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
const DRAINED: &[&[i32]] = &[&[1, 3, 2], &[3, 1, 2], &[3, 1, 2]];
/// That release demoted a broker only where it was preferred.
const DEMOTED: &[&[i32]] = &[&[1, 2, 3], &[3, 1, 2], &[3, 1, 2]];

/// The cluster on which the files were written, with another assignment.
fn cluster(assignment: &[&[i32]]) -> Cluster {
    let mut cluster = crate::cluster(3, assignment);
    cluster.id = "MkU3OEVBNTcwNTJENDM2Qg".into();

    let mut topic = cluster.topics.remove("t").unwrap();
    topic.id = "Loi-epHFThGW_9SqZLOmIA".parse().ok();
    cluster.topics.insert("orders".into(), topic);
    cluster
}

/// Asserts that the plan restores the lists from `present`, and which evidence it keeps in a save.
fn assert_restorable(text: &str, present: &[&[i32]], is_compacted: bool, has_failed: bool) {
    let opened = Plan::from_json(text).unwrap();
    let saved = Plan::from_json(&opened.to_json()).unwrap();

    for mut plan in [opened, saved] {
        assert_eq!(plan.drained(), ids(&[2]));
        assert_eq!(plan.refusals().may_be_compacted(BROKER), is_compacted);
        assert_eq!(plan.failed_leaders().contains(&BROKER), has_failed);
        assert_eq!(restore(&mut plan, &cluster(present)), cluster(ORIGINAL));
    }
}

#[test]
fn drain_has_no_evidence() {
    let text = include_str!("b546864a/drain.json");
    assert_restorable(text, DRAINED, false, false);
    assert!(Plan::from_json(text).unwrap().refused_brokers().is_empty());
}

#[test]
fn demotion_for_a_setting_keeps_its_refusal() {
    let text = include_str!("b546864a/demotion-setting.json");
    assert_restorable(text, DEMOTED, false, false);
    assert_eq!(Plan::from_json(text).unwrap().refused_brokers(), ids(&[2]));
}

#[test]
fn demotion_keeps_its_compaction() {
    let text = include_str!("b546864a/demotion-compaction.json");
    assert_restorable(text, DEMOTED, true, false);
}

#[test]
fn election_keeps_its_failed_trial() {
    let text = include_str!("b546864a/elect-failed-trial.json");
    assert_restorable(text, DRAINED, false, true);
}

#[test]
fn planned_election_can_be_applied() {
    let mut plan = Plan::from_json(include_str!("b546864a/elect.json")).unwrap();
    let mut before = cluster(ORIGINAL);
    partitions_mut(&mut before).nth(1).unwrap().leader = Some(BrokerId(3));

    assert_eq!(apply(&mut plan, &before), cluster(ORIGINAL));
}

#[test]
fn roll_keeps_its_compaction() {
    let opened = RollPlan::from_json(include_str!("b546864a/roll-compaction.json")).unwrap();
    let saved = RollPlan::from_json(&opened.to_json()).unwrap();

    for plan in [opened, saved] {
        assert!(plan.refusals.may_be_compacted(BROKER));
    }
}

#[test]
fn reassignment_keeps_its_compaction() {
    let text = include_str!("b546864a/reassignment-journal.json");
    let opened = ReassignmentJournal::from_json(text).unwrap();
    let saved = ReassignmentJournal::from_json(&opened.to_json()).unwrap();

    for journal in [opened, saved] {
        assert!(journal.refusals.may_be_compacted(BROKER));
    }
}
