//! Files that release 0.7.0 (b8078a97) wrote, which must never be regenerated.
//!
//! A roll drained broker 2 after its `--verify` command had failed. Later, `elect --plan` drained
//! broker 1, which its followers could not reach. A reassignment of topic `u` from broker 1 to
//! broker 3 was killed when `u-0` had finished, and `u-1` was being copied.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{
    BrokerId, Cluster, ConfigValues, DrainReason, PartitionId, Plan, Reassignment,
    ReassignmentJournal, ReassignmentSchedule, Refusal, RollPhase, RollPlan, ScheduleOptions,
    TemporaryConfig, View,
};
use serde_json::Value;

use crate::released_0_6::without_reasons;
use crate::{ids, restore};

const ORIGINAL: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
const JOURNAL: &str = include_str!("b8078a97/reassignment-journal.json");

type Lists = BTreeMap<PartitionId, Vec<BrokerId>>;

/// The cluster on which the files were written, with this assignment of topic `t`.
fn cluster(assignment: &[&[i32]]) -> Cluster {
    let mut cluster = crate::cluster(3, assignment);
    cluster.id = "MkU3OEVBNTcwNTJENDM2Qg".into();
    cluster.topics.get_mut("t").unwrap().id = "3GU-k0DXTH2CGaBPoTR0hQ".parse().ok();
    cluster
}

/// A view of topic `u`, in which `u-1` has these replicas, all in sync.
fn view(replicas: &[i32]) -> View {
    let mut cluster = cluster(&[&[2, 3], replicas]);
    let mut topic = cluster.topics.remove("t").unwrap();
    topic.id = "g2depXb6QSebG5_HbFTBTw".parse().ok();
    cluster.topics.insert("u".into(), topic);
    View::new(cluster)
}

/// The view at the time of the kill.
fn copying() -> View {
    let (mut view, mut running) = (view(&[1, 2, 3]), Reassignment::default());
    let partition = view.cluster.partition_mut("u", 1).unwrap();
    (partition.isr, partition.reported_isr) = (ids(&[1, 2]), ids(&[1, 2]));
    partition.reassigning = true;
    running.adding = ids(&[3]);
    view.reassignments.insert(id(1), running);
    view
}

fn id(index: i32) -> PartitionId {
    ("u".into(), index)
}

fn journal() -> ReassignmentJournal {
    ReassignmentJournal::from_json(JOURNAL).unwrap()
}

fn options() -> ScheduleOptions {
    let mut options = ScheduleOptions::default();
    (options.throttle, options.pace) = (journal().throttle.unwrap(), true);
    options
}

fn removals(schedule: &ReassignmentSchedule, view: &View) -> Lists {
    let removals = schedule.removals(view).into_iter();
    removals.map(|it| (it.partition, it.replicas)).collect()
}

#[test]
fn failed_roll_keeps_its_drain_reason() {
    let text = include_str!("b8078a97/roll-failed.json");
    let stored = RollPlan::from_json(text).unwrap();
    assert_eq!(
        stored.to_json().parse::<Value>().unwrap(),
        crate::without_node_records(text)
    );
    let drained = View::new(cluster(&[&[1, 3, 2], &[3, 1, 2], &[3, 1, 2]]));
    let mut plan = RollPlan::new(&drained, &ids(&[2]), false, Some(&stored)).unwrap();
    plan.end_external_restart(BrokerId(2)).unwrap();
    assert_eq!(plan.nodes[0].phase(), RollPhase::Starting);
    assert_eq!(
        plan.drain_reason(BrokerId(2)),
        Some(DrainReason::FailedCheck)
    );
    let restore = plan.plan_restore(&plan.drained(), |_, _| true).unwrap();
    assert_eq!(restore.forecast(&drained.cluster), cluster(ORIGINAL));
}

#[test]
fn election_drain_keeps_its_reason_and_restores() {
    let text = include_str!("b8078a97/elect-drain.json");
    let mut plan = Plan::from_json(text).unwrap();
    assert_eq!(without_reasons(&plan.to_json()), without_reasons(text));
    assert_eq!(plan.refusals().get(BrokerId(1)), Some(&Refusal::trial()));
    let drained = cluster(&[&[2, 3, 1], &[2, 3, 1], &[3, 2, 1]]);
    assert_eq!(restore(&mut plan, &drained), cluster(ORIGINAL));
}

#[test]
fn interrupted_reassignment_continues() {
    let (mut journal, copying) = (journal(), copying());
    assert_eq!(journal.to_json(), JOURNAL);
    journal.require_cluster(&copying.cluster).unwrap();
    let targets = journal.running_targets(&copying);
    assert_eq!(targets, [(id(1), ids(&[3, 2]))].into());
    let (_, mut schedule) =
        ReassignmentSchedule::new(&copying, &journal, &targets, options()).unwrap();
    assert!(schedule.copying().eq([&id(1)]));

    let copied = view(&[1, 2, 3]);
    schedule.observe(&copied, Duration::from_secs(1));
    let hand_over = schedule.hand_over(&copied).unwrap();
    assert_eq!(hand_over.plan.moves()[0].target[0], BrokerId(3));
    schedule.record_hand_over(ids(&[3]), Duration::from_secs(2));
    let handed_over = view(&[3, 1, 2]);
    schedule.observe(&handed_over, Duration::from_secs(3));
    assert_eq!(removals(&schedule, &handed_over), targets);

    let finished = view(&[3, 2]);
    let current = [
        (TemporaryConfig::LeaderReplicas("u".into()), "1:1,1:2"),
        (TemporaryConfig::LeaderRate(1), "1000000"),
        (TemporaryConfig::LeaderRate(2), "1000000"),
    ];
    let current = ConfigValues::from(current.map(|(config, value)| (config, value.to_owned())));
    let configs = Vec::from_iter(journal.configs().cloned());
    let updates = journal.restore(&finished, &configs, &current, &[].into());
    assert_eq!(updates, current.into_keys().map(|it| (it, None)).collect());
    journal.forget_settled(&finished);
    assert!(journal.is_empty());
}

#[test]
fn interrupted_reassignment_is_cancelled() {
    let revert = |view| ReassignmentSchedule::reverting(view, &journal(), |_| true, options());
    let (copying, copied) = (copying(), view(&[1, 2, 3]));
    assert_eq!(revert(&copying).cancellations(), [id(1)].into());
    assert_eq!(
        removals(&revert(&copied), &copied),
        [(id(1), ids(&[1, 2]))].into()
    );
}

/// The binary has the parser of this file, and tests it on the same text.
#[test]
fn rollback_file_undoes_both_partitions() {
    let file: Value = include_str!("b8078a97/reassignment-rollback.json")
        .parse()
        .unwrap();
    let entries = file["partitions"].as_array().unwrap().iter().map(|it| {
        let replicas: Vec<i32> = serde_json::from_value(it["replicas"].clone()).unwrap();
        (id(it["partition"].as_i64().unwrap() as i32), ids(&replicas))
    });
    let (journal, copying, targets) = (journal(), copying(), entries.collect());
    let (_, mut schedule) =
        ReassignmentSchedule::new(&copying, &journal, &targets, options()).unwrap();
    assert_eq!(schedule.cancellations(), [id(1)].into());
    let cancelled = view(&[1, 2]);
    schedule.observe(&cancelled, Duration::from_secs(1));
    let copies = schedule.next_requests(&cancelled, &journal);
    assert_eq!(copies, [(id(0), ids(&[2, 1]))].into());
}
