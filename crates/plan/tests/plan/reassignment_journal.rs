//! The configs that a reassignment changes, and their restoration.

use klamm_plan::TemporaryConfig::{FollowerRate, FollowerReplicas, LeaderReplicas, MinIsr};
use klamm_plan::{
    BrokerStatus, ConfigUpdates, ConfigValues, PlacementObstacle, Reassignment,
    ReassignmentJournal, ReassignmentPlan, ReassignmentState, View,
};

use super::*;

fn view(assignment: &[&[i32]]) -> View {
    let mut view = View::new(cluster(4, assignment));
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    view
}

fn plan(view: &View) -> Result<ReassignmentPlan, Vec<PlacementObstacle>> {
    let targets = [(("t".into(), 0), ids(&[1, 2, 3]))].into();
    ReassignmentPlan::new(view, &targets).map_err(|it| it.into_keys().collect())
}

fn set_isr(view: &mut View, index: i32, isr: &[i32]) {
    let partition = view.cluster.partition_mut("t", index).unwrap();
    partition.isr = ids(isr);
    partition.reported_isr = ids(isr);
    partition.leader = partition.isr.first().copied();
}

fn start(view: &mut View, index: i32, adding: &[i32]) {
    let mut running = Reassignment::default();
    running.adding = ids(adding);
    view.reassignments.insert(("t".into(), index), running);
}

/// Returns the journal and the configs of a reassignment that is about to start.
fn recorded(view: &View) -> (ReassignmentJournal, ConfigValues) {
    let mut journal = ReassignmentJournal::default();
    let needed = plan(view).unwrap().configs(view, 1);
    journal.record(&view.cluster, &needed, &ConfigValues::new());
    (journal, needed)
}

fn restore_all(
    mut journal: ReassignmentJournal,
    view: &View,
    values: &ConfigValues,
) -> ConfigUpdates {
    let configs = Vec::from_iter(journal.configs().cloned());
    journal.restore(view, &configs, values, &[].into())
}

fn update(values: &mut ConfigValues, updates: ConfigUpdates, mut arrives: impl FnMut() -> bool) {
    for (config, value) in updates.into_iter().filter(|_| arrives()) {
        match value {
            Some(value) => values.insert(config, value),
            None => values.remove(&config),
        };
    }
}

#[test]
fn originals_survive_any_sequence_of_interruptions() {
    let view = view(&[&[1]]);
    for seed in 0..500 {
        let mut rng = Rng::with_seed(seed);
        let list = rng.choice(["", "*", "0:2", "9:1, 0:3", "5:5"]).unwrap();
        let mut original = ConfigValues::from([
            (MinIsr("t".into()), "2".into()),
            (FollowerReplicas("t".into()), list.into()),
            (FollowerRate(2), "2".into()),
        ]);
        original.retain(|_, _| rng.bool());
        let mut values = original.clone();
        let mut journal = ReassignmentJournal::default();
        for _ in 0..6 {
            let needed = plan(&view).unwrap().configs(&view, rng.u64(1..4));
            let updates = match rng.bool() {
                true => journal.record(&view.cluster, &needed, &values),
                false => restore_all(journal.clone(), &view, &values),
            };
            update(&mut values, updates, || rng.bool());
            journal = ReassignmentJournal::from_json(&journal.to_json()).unwrap();
        }
        let updates = restore_all(journal, &view, &values);
        update(&mut values, updates, || true);
        assert_eq!(values, original, "seed {seed}");
    }
}

#[test]
fn min_isr_is_lowered_only_if_the_copy_would_stop_writes() {
    let lowered = |view: &View| plan(view).map(|it| it.min_isrs.get("t").copied());
    assert_eq!(lowered(&view(&[&[1]])), Ok(Some(1)));
    assert_eq!(lowered(&view(&[&[1, 2]])), Ok(None));
    let mut unwritable = view(&[&[1, 4]]);
    set_isr(&mut unwritable, 0, &[1]);
    assert_eq!(lowered(&unwritable), Ok(None));
    let mut uncapped = view(&[&[1]]);
    uncapped.cluster.uncapped_min_isr = ids(&[1]);
    assert_eq!(lowered(&uncapped), Ok(None));
    let mut with_elr = view(&[&[1], &[1, 2]]);
    set_isr(&mut with_elr, 1, &[1]);
    assert_eq!(
        lowered(&with_elr),
        Err(vec![PlacementObstacle::UnderMinIsr])
    );
}

#[test]
fn remaining_replicas_must_be_able_to_take_over() {
    let mut lagging = view(&[&[4, 1, 2, 3]]);
    assert!(plan(&lagging).is_ok());
    set_isr(&mut lagging, 0, &[4, 1, 3]);
    let out_of_sync = PlacementObstacle::OutOfSyncReplica(BrokerId(2));
    assert_eq!(plan(&lagging), Err(vec![out_of_sync]));

    let with_hung_broker = |replicas: &[i32]| {
        let mut view = view(&[replicas]);
        view.brokers.get_mut(&BrokerId(2)).unwrap().status = BrokerStatus::Hung;
        plan(&view).err()
    };
    let unusable = Some(vec![PlacementObstacle::UnusableBroker(BrokerId(2))]);
    assert_eq!(with_hung_broker(&[4, 1, 2]), unusable);
    assert_eq!(with_hung_broker(&[1, 2, 3, 4]), unusable);
    assert_eq!(with_hung_broker(&[1, 2, 4]), None);
}

#[test]
fn config_stays_while_it_is_needed() {
    let before = view(&[&[1], &[1, 4]]);
    let (journal, _) = recorded(&before);
    let held = |change: fn(&mut View)| {
        let mut view = before.clone();
        change(&mut view);
        let configs = [
            MinIsr("t".into()),
            FollowerReplicas("t".into()),
            FollowerRate(2),
        ];
        configs.map(|config| journal.obstacle(&view, &config).is_some())
    };
    assert_eq!(held(|_| {}), [false; 3]);
    assert_eq!(held(|view| start(view, 0, &[2, 3])), [true; 3]);
    assert_eq!(held(|view| start(view, 1, &[2])), [false, false, true]);
    assert_eq!(held(|view| view.brokers.clear()), [false, false, true]);
    assert_eq!(held(|view| set_isr(view, 1, &[1])), [true, false, false]);
    assert_eq!(held(|view| set_isr(view, 1, &[])), [true, false, false]);
}

#[test]
fn recreated_topic_keeps_its_configs() {
    let mut view = view(&[&[1]]);
    let (journal, values) = recorded(&view);
    view.cluster.topics.get_mut("t").unwrap().id = "AAAAAAAAAAAAAAAAAAAACA".parse().ok();
    let updates = restore_all(journal, &view, &values);
    assert!(updates.len() == 3 && updates.keys().all(|it| it.broker().is_some()));
}

#[test]
fn stale_metadata_of_a_cancelled_reassignment_is_no_success() {
    let assignment = plan(&view(&[&[1]])).unwrap().pending.remove(0);
    let mut after = view(&[&[1, 2, 3]]);
    assert_eq!(assignment.state(&after), ReassignmentState::Completed);
    set_isr(&mut after, 0, &[1, 2]);
    assert!(matches!(
        assignment.state(&after),
        ReassignmentState::Failed(_)
    ));
}

#[test]
fn rerun_succeeds_only_with_all_replicas_in_sync() {
    let mut view = view(&[&[1, 2, 3]]);
    let assignment = plan(&view).unwrap().started.remove(0);
    for isr in [&[][..], &[1], &[2, 3]] {
        set_isr(&mut view, 0, isr);
        assert_ne!(assignment.state(&view), ReassignmentState::Completed);
    }
    set_isr(&mut view, 0, &[1, 2, 3]);
    assert_eq!(assignment.state(&view), ReassignmentState::Completed);
    view.brokers.get_mut(&BrokerId(1)).unwrap().status = BrokerStatus::Hung;
    assert_ne!(assignment.state(&view), ReassignmentState::Completed);
}

#[test]
fn fault_of_a_remaining_replica_is_a_hazard() {
    let mut view = view(&[&[4, 1, 2]]);
    let assignment = plan(&view).unwrap().pending.remove(0);
    assert_eq!(assignment.hazard(&view), None);
    view.brokers.get_mut(&BrokerId(1)).unwrap().status = BrokerStatus::Hung;
    assert!(
        assignment
            .hazard(&view)
            .unwrap()
            .contains("may become the leader")
    );
    set_isr(&mut view, 0, &[4, 2]);
    assert!(
        assignment
            .hazard(&view)
            .unwrap()
            .contains("raise the throttle")
    );
}

#[test]
fn finished_partition_leaves_the_throttled_list() {
    let mut view = view(&[&[1], &[1]]);
    let list = [FollowerReplicas("t".into())];
    let values = |items: &str| ConfigValues::from([(list[0].clone(), items.into())]);
    let mut journal = ReassignmentJournal::default();
    journal.record(&view.cluster, &values("0:2,1:2"), &values("7:1"));
    start(&mut view, 1, &[2]);
    for (before, after) in [("0:2,1:2,7:1", "1:2,7:1"), ("1:2,7:1", "7:1")] {
        assert_eq!(journal.obstacle(&view, &list[0]), None);
        let updates = journal.restore(&view, &list, &values(before), &[].into());
        assert_eq!(updates[&list[0]].as_deref(), Some(after));
        view.reassignments.clear();
    }
    assert!(journal.is_empty());
}

#[test]
fn lowered_min_isr_keeps_its_trace() {
    let mut view = view(&[&[1], &[1, 4]]);
    let (mut journal, mut values) = recorded(&view);
    for (isr, is_lowered) in [(&[][..], true), (&[1], true), (&[1, 4], false)] {
        set_isr(&mut view, 1, isr);
        let mut due = Vec::from_iter(journal.configs().cloned());
        due.retain(|config| journal.obstacle(&view, config).is_none());
        let updates = journal.restore(&view, &due, &values, &[].into());
        update(&mut values, updates, || true);
        assert_eq!(journal.unrecorded_min_isrs(&values), []);
        let found = ReassignmentJournal::default().unrecorded_min_isrs(&values);
        assert_eq!(found.iter().any(|it| it.looks_lowered), is_lowered);
    }
    assert!(values.is_empty());
}

#[test]
fn foreign_throttle_alone_is_no_lowered_min_isr() {
    for (list, min_isr, looks_lowered) in [
        ("", Some("1"), None),
        ("0:1", None, None),
        ("7:1", Some("1"), Some(true)),
        ("*", Some("1"), Some(false)),
        ("0:1,0:2,0:4", Some("2"), Some(false)),
        ("0:1,0:2", Some("2"), Some(true)),
    ] {
        let mut values = ConfigValues::from([(LeaderReplicas("t".into()), list.into())]);
        values.extend(min_isr.map(|it| (MinIsr("t".into()), it.into())));
        let found = ReassignmentJournal::default().unrecorded_min_isrs(&values);
        assert_eq!(
            found.first().map(|it| it.looks_lowered),
            looks_lowered,
            "{list}"
        );
    }
}
