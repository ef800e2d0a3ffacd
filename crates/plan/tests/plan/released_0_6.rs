//! Files that release 0.6.0 (9f86752c) wrote, which must never be regenerated.
//!
//! A roll with `--expect message.max.bytes=4000000` stopped at broker 2, which also had a shorter
//! retention. After a correction, `--before` prepared the restart of broker 3. Then `elect --plan`
//! drained broker 1, which its followers could not reach. The journal is that of a running
//! reassignment, which adds brokers 2 and 3 to the only replica of `u-0`.

use klamm_plan::{
    BrokerId, Cluster, ConfigValues, DrainReason, Hazard, Plan, ReassignmentJournal, Refusal,
    RollPhase, RollPlan, TemporaryConfig, View,
};
use serde_json::Value;

use crate::{ids, restore};

const ORIGINAL: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];

/// The cluster on which the files were written, with this assignment of topic `t`.
fn cluster(assignment: &[&[i32]]) -> Cluster {
    let mut cluster = crate::cluster(3, assignment);
    cluster.id = "MkU3OEVBNTcwNTJENDM2Qg".into();
    cluster.topics.get_mut("t").unwrap().id = "Tm7Y4-3xQauKT_pbWDnLBQ".parse().ok();
    cluster
}

/// Parses a file without the keys that now say why its brokers are drained.
pub(crate) fn without_reasons(text: &str) -> Value {
    const KEYS: [&str; 4] = [
        "checksum",
        "needs_trial",
        "drain_reasons",
        "refused_brokers",
    ];
    let mut document = crate::without_node_records(text);
    let pointer = if document["drain"].is_null() {
        ""
    } else {
        "/drain"
    };
    let drain = document
        .pointer_mut(pointer)
        .unwrap()
        .as_object_mut()
        .unwrap();
    drain.retain(|key, _| !KEYS.contains(&key.as_str()));
    document
}

/// Opens a roll plan, and asserts that it loses nothing and restores `broker` from `drained`.
fn open_roll(text: &str, broker: i32, drained: &[&[i32]]) -> RollPlan {
    let stored = RollPlan::from_json(text).unwrap();
    assert_eq!(without_reasons(&stored.to_json()), without_reasons(text));
    let plan = RollPlan::new(
        &View::new(cluster(drained)),
        &[].into(),
        false,
        Some(&stored),
    );
    assert_eq!(plan.unwrap(), stored);
    assert_eq!(stored.drained(), ids(&[broker]));
    let restore = stored.plan_restore(&stored.drained(), |_, _| true).unwrap();
    assert_eq!(restore.forecast(&cluster(drained)), cluster(ORIGINAL));
    stored
}

#[test]
fn failed_roll_keeps_its_comparison_and_drain() {
    let text = include_str!("9f86752c/roll-failed.json");
    let plan = open_roll(text, 2, &[&[1, 3, 2], &[3, 1, 2], &[3, 1, 2]]);
    let phases = Vec::from_iter(plan.nodes.iter().map(|it| it.phase()));
    assert_eq!(
        phases,
        [RollPhase::Verified, RollPhase::Starting, RollPhase::Waiting]
    );
    for node in &plan.nodes {
        let baseline = node.baseline().unwrap();
        assert_eq!(baseline.value("log.retention.ms"), Some("604800000"));
    }
    let change = plan.nodes[0].changes().unwrap()[0].to_string();
    assert_eq!(change, "message.max.bytes: 1048588 -> 4000000");

    assert_eq!(
        plan.drain_reason(BrokerId(2)),
        Some(DrainReason::IncompleteLog)
    );
    let failed = &plan.nodes[1];
    assert!(failed.failure.is_some() && failed.has_declared_change());
    let hazards = Vec::from_iter(failed.hazards().map(|it| it.0));
    assert_eq!(hazards, [Hazard::ShorterRetention]);
}

#[test]
fn prepared_roll_continues_after_the_restart() {
    let text = include_str!("9f86752c/roll-prepared.json");
    let mut plan = open_roll(text, 3, &[&[1, 2, 3], &[2, 1, 3], &[1, 2, 3]]);
    assert_eq!(plan.unverified().count(), 1);
    assert_eq!(
        plan.drain_reason(BrokerId(3)),
        Some(DrainReason::Maintenance)
    );
    assert_eq!(plan.export_drain().unwrap().failed_leaders(), ids(&[]));
    plan.end_external_restart(BrokerId(3)).unwrap();
    assert_eq!(plan.nodes[2].phase(), RollPhase::Starting);
    assert_eq!(plan.nodes[2].old_session, Some(974_768_818));
}

#[test]
fn election_drain_needs_a_trial_and_restores() {
    let text = include_str!("9f86752c/elect-drain.json");
    let mut plan = Plan::from_json(text).unwrap();
    assert_eq!(without_reasons(&plan.to_json()), without_reasons(text));
    assert_eq!(plan.refusals().get(BrokerId(1)), Some(&Refusal::trial()));
    assert_eq!(plan.failed_leaders(), ids(&[1]));
    let drained = cluster(&[&[2, 3, 1], &[2, 3, 1], &[3, 2, 1]]);
    assert_eq!(restore(&mut plan, &drained), cluster(ORIGINAL));
}

#[test]
fn reassignment_journal_restores_every_config() {
    let text = include_str!("9f86752c/reassignment-journal.json");
    let mut journal = ReassignmentJournal::from_json(text).unwrap();
    assert_eq!(journal.to_json(), text);
    assert_eq!(journal.throttle, Some(1000));

    let mut cluster = cluster(&[&[1, 2, 3]]);
    let mut topic = cluster.topics.remove("t").unwrap();
    topic.id = "UH1DKS3ST2aphFtisXl2Jg".parse().ok();
    cluster.topics.insert("u".into(), topic);
    journal.require_cluster(&cluster).unwrap();
    let current = [
        (TemporaryConfig::MinIsr("u".into()), "1"),
        (TemporaryConfig::LeaderReplicas("u".into()), "0:1"),
        (TemporaryConfig::FollowerReplicas("u".into()), "0:2,0:3"),
        (TemporaryConfig::LeaderRate(1), "1000"),
        (TemporaryConfig::FollowerRate(2), "1000"),
        (TemporaryConfig::FollowerRate(3), "1000"),
    ];
    let current = ConfigValues::from(current.map(|(config, value)| (config, value.to_owned())));
    let configs = Vec::from_iter(journal.configs().cloned());
    let updates = journal.restore(&View::new(cluster), &configs, &current, &[].into());
    assert_eq!(updates, current.into_keys().map(|it| (it, None)).collect());
    assert!(journal.is_empty());
}
