//! The advice for an operator who lacks the files of a drain, a roll or a reassignment.

use std::collections::BTreeMap;

use klamm_plan::advice::{
    Action, Condition, Mitigation, ReassignmentTraces, Situation, Step, UnfinishedWork, risk_steps,
};
use klamm_plan::{Controllers, Correction, NodeProfile, Reassignment, SettingSource, View};

use super::*;

type Profiles = BTreeMap<BrokerId, NodeProfile>;

pub(super) fn advice(view: &View, profiles: &Profiles) -> Vec<Step> {
    let situation = Situation {
        view,
        unfiltered: view,
        problems: &[],
        stop: &[],
        profiles,
    };
    let mut maintenance = view.maintenance_risks(|_| true);
    maintenance.extend(view.change_risks(profiles));

    let unfinished = UnfinishedWork {
        drained: view.drained_to_report(),
        has_journal: false,
        traces: ReassignmentTraces::find(view),
    };
    risk_steps(situation, &view.risks(), &maintenance, &unfinished)
}

pub(super) fn advises(view: &View, mitigation: Mitigation) -> bool {
    let action = Action::Mitigate(mitigation);
    let steps = advice(view, &Profiles::new());
    steps.iter().any(|step| step.action == action)
}

/// Returns the conditions of the steps that elect or balance.
fn leadership_changes(steps: &[Step]) -> Vec<Option<Condition>> {
    let changes_leaders = |step: &&Step| match &step.action {
        Action::Mitigate(Mitigation::Correct(corrections)) => {
            matches!(corrections[0], Correction::Elect | Correction::Reorder)
        }
        _ => false,
    };
    let changes = steps.iter().filter(changes_leaders);
    changes.map(|step| step.condition).collect()
}

/// Broker 3 is drained.
fn drained() -> View {
    let lists: [&[i32]; 2] = [&[1, 2, 3], &[2, 1, 3]];
    View::new(cluster(3, &lists.repeat(10)))
}

/// `t-0` has been copied to broker 3, but is still on broker 4. Broker 1 is throttled.
fn interrupted_retirement() -> View {
    let mut view = View::new(cluster(4, &[&[4, 1, 2, 3], &[1, 2, 3], &[1, 2, 3]]));
    view.brokers.get_mut(&BrokerId(1)).unwrap().throttle_sources =
        [klamm_plan::SettingSource::Node].into();
    view
}

#[test]
fn interrupted_reassignment_is_only_continued() {
    let mut view = interrupted_retirement();
    let traces = ReassignmentTraces::find(&view).unwrap();
    assert_eq!(traces.topics, ["t"]);
    assert_eq!(traces.throttled, ids(&[1]));

    // This topic would otherwise get more replicas.
    let single = cluster(4, &[&[1]]).topics.remove("t").unwrap();
    view.cluster.topics.insert("single".into(), single);

    let steps = advice(&view, &Profiles::new());
    let actions: Vec<_> = steps.into_iter().map(|step| step.action).collect();
    assert_eq!(actions, [Action::Mitigate(Mitigation::ContinueElsewhere)]);
}

#[test]
fn one_trace_alone_shows_no_reassignment() {
    let mut unthrottled = interrupted_retirement();
    unthrottled.brokers = View::new(cluster(4, &[])).brokers;
    assert!(advises(&unthrottled, Mitigation::LevelFactors));

    let mut level = interrupted_retirement();
    level.cluster = cluster(4, &[&[1, 2, 3]]);
    let removal = vec![Correction::RemoveThrottle(
        BrokerId(1),
        klamm_plan::SettingSource::Node,
    )];
    assert!(advises(&level, Mitigation::Correct(removal)));

    let mut copying = interrupted_retirement();
    let running = Reassignment::default();
    copying.reassignments.insert(("t".into(), 1), running);

    let mut unknown = interrupted_retirement();
    unknown.controllers = Controllers::Unavailable("timeout".into());

    for view in [unthrottled, level, copying, unknown] {
        assert_eq!(ReassignmentTraces::find(&view), None);
    }
}

#[test]
fn drained_broker_gets_leadership_only_after_its_repair() {
    // A topic that is newer than the drain prefers the broker, which has since restarted.
    let mut with_new_topic = drained();
    let mut topic = cluster(3, &[&[3, 1, 2]]).topics.remove("t").unwrap();
    topic.partitions[0].leader = Some(BrokerId(1));
    with_new_topic.cluster.topics.insert("new".into(), topic);

    for view in [drained(), with_new_topic] {
        assert_eq!(view.drained_to_report(), ids(&[3]));
        assert_eq!(leadership_changes(&advice(&view, &Profiles::new())), []);
        assert!(advises(&view, Mitigation::RestoreDrain));
    }
}

#[test]
fn drain_does_not_prevent_the_election_of_another_broker() {
    let mut view = drained();
    partitions_mut(&mut view.cluster).for_each(|partition| partition.leader = Some(BrokerId(1)));

    assert!(advises(&view, Mitigation::Correct(vec![Correction::Elect])));
    assert!(advises(&view, Mitigation::RestoreDrain));
}

#[test]
fn drained_broker_stays_drained_while_the_nodes_differ() {
    for (key, usual, rejected) in [
        ("unclean.leader.election.enable", "false", "true"),
        ("log.retention.ms", "600000", "1000"),
    ] {
        let profile = |value| NodeProfile::new([(SettingSource::File, key, Some(value))]);
        let profiles = (1..)
            .map(BrokerId)
            .zip([usual, usual, rejected].map(profile));

        let steps = advice(&drained(), &profiles.collect());
        assert_eq!(leadership_changes(&steps), [], "{key}");

        let last = steps.last().unwrap();
        assert_eq!(last.action, Action::Mitigate(Mitigation::KeepDrained));
        assert_eq!(last.nodes, ids(&[3]));
    }
}

#[test]
fn unread_throttles_matter_only_beside_surplus_replicas() {
    let mut uneven = View::new(cluster(3, &[&[1, 2, 3], &[1, 2]]));
    assert_eq!(ReassignmentTraces::find(&uneven), None);
    assert!(ReassignmentTraces::are_unknown(&uneven));

    for broker in uneven.brokers.values_mut() {
        broker.default_min_isr = Some(1);
    }
    assert!(!ReassignmentTraces::are_unknown(&uneven));
    assert!(!ReassignmentTraces::are_unknown(&drained()));
}

#[test]
fn dynamic_retention_that_deletes_sooner_is_not_made_permanent() {
    for (dynamic, is_reviewed) in [("1000", false), ("900000", true)] {
        let in_file = (SettingSource::File, "log.retention.ms", Some("600000"));
        let overriding = (SettingSource::Node, "log.retention.ms", Some(dynamic));
        let profiles = (1..).map(BrokerId).zip([
            NodeProfile::new([in_file]),
            NodeProfile::new([in_file]),
            NodeProfile::new([overriding, in_file]),
        ]);

        let view = View::new(cluster(3, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]));
        let mut corrections = Vec::new();
        for step in advice(&view, &profiles.collect()) {
            if let Action::Mitigate(Mitigation::Correct(group)) = step.action {
                corrections.extend(group);
            }
        }

        let (repair, others) = corrections.split_first().unwrap();
        assert!(matches!(repair, Correction::AlignRetention { .. }));
        let review = Vec::from_iter(is_reviewed.then_some(Correction::ReviewOverride));
        assert_eq!(others, review, "{dynamic}");
    }
}

#[test]
fn balance_fixes_the_topics_of_an_interrupted_reassignment() {
    let mut options = klamm_plan::BalanceOptions::default();
    assert!(!options.fix_unfinished_topics(&drained()));
    assert!(options.fix_unfinished_topics(&interrupted_retirement()));
    assert!(!options.fix_unfinished_topics(&interrupted_retirement()));
    assert_eq!(options.fixed_topics, ["t".into()].into());
}
