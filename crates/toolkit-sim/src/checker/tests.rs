//! Harms the model as a faulty toolkit would, and expects each check to notice.

use klamm_controller::{ElectLeaders, Now, Reason, rebalance};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use klamm_client::leadership::plan::Subject;

use super::*;
use crate::cluster::Reorder;
use crate::fault::{BadChange, Fault, ScheduledFault};
use crate::report::Deletion;
use crate::scenario::{Access, ClusterSpec, Restart, TopicSpec};
use crate::traffic::Traffic;

/// Brokers 1 to 3, voters 4 to 6, and a busy partition that broker 3 leads in place of 1. Each
/// fault has a node, and the seconds at which it begins and ends.
fn cluster_at(seconds: u64, min_isr: usize, faults: &[(Fault, i32, u64, u64)]) -> Cluster {
    let topic = TopicSpec {
        name: "t".into(),
        partitions: 1,
        replication_factor: 3,
        min_isr,
        traffic: Traffic::Steady,
        first_broker: BrokerId(1),
        is_imbalanced: true,
    };
    let spec = ClusterSpec {
        topics: vec![topic],
        fetch_backoff: Duration::ZERO,
        ..Default::default()
    };
    let schedule = faults
        .iter()
        .map(|&(fault, node, start, end)| ScheduledFault {
            fault,
            node: BrokerId(node),
            period: Duration::from_secs(start)..Duration::from_secs(end),
        });
    let mut cluster = Cluster::boot(spec, schedule.collect(), fastrand::Rng::with_seed(0));
    while cluster.now.as_secs() < seconds {
        cluster.tick();
    }
    cluster
}

fn failed(cluster: &mut Cluster, act: impl FnOnce(&mut Checker, &mut Cluster)) -> Option<Check> {
    let mut checker = Checker::default();
    act(&mut checker, cluster);
    checker.end_command(cluster);
    checker.violation.map(|it| it.check)
}

fn stop(cluster: &mut Cluster, id: i32) -> Option<Check> {
    failed(cluster, |checker, cluster| {
        checker.check_stop(cluster, &[BrokerId(id)].into())
    })
}

#[test]
fn unsafe_stop_is_excused_only_by_a_recent_fault() {
    for (down, stopped) in [(1, 2), (4, 5)] {
        let crash = [(Fault::Crash, down, 10, 99)];
        assert_eq!(
            stop(&mut cluster_at(30, 2, &crash), stopped),
            Some(Check::Stop)
        );
        let mut cluster = cluster_at(10, 2, &crash);
        assert_eq!(stop(&mut cluster, stopped), None);
        assert_eq!(
            cluster.report.milestones[&Milestone::TooRecent(Check::Stop)],
            1
        );

        let mut cluster = cluster_at(10, 2, &[]);
        assert_eq!(stop(&mut cluster, stopped), None);
        cluster.restart(BrokerId(down), Restart::Graceful, None);
        assert_eq!(stop(&mut cluster, stopped), Some(Check::Stop));
    }
}

#[test]
fn harmful_election_fails() {
    for fault in [Fault::Lag, Fault::ClosedPort, Fault::ReusedAddress] {
        let result = failed(
            &mut cluster_at(30, 2, &[(fault, 1, 10, 99)]),
            |checker, cluster| {
                let change = rebalance(&cluster.controller.view(), 1).leader_changes[0];
                checker.election_rules.admits_leaders = true;
                checker.check_election(cluster, &change, cluster.now);
            },
        );
        assert_eq!(result, Some(Check::Election), "{fault:?}");
    }
}

#[test]
fn unclean_election_loses_records() {
    let faults = [(Fault::FollowerCut, 3, 10, 99), (Fault::Crash, 3, 60, 99)];
    let mut cluster = cluster_at(80, 1, &faults);
    assert_eq!(failed(&mut cluster, Checker::check_invariants), None);
    let request = &ElectLeadersRequest {
        election_type: 1,
        topic_partitions: None,
        ..Default::default()
    };
    let arrived = Now(cluster.now);
    let election = ElectLeaders {
        request,
        version: 2,
        authorized: true,
        arrived,
    };
    cluster.commit(election.decide(&cluster.controller.view(), arrived));
    assert_eq!(
        failed(&mut cluster, Checker::check_invariants),
        Some(Check::Durability)
    );
}

#[test]
fn false_success_fails() {
    let (cluster, nodes) = (&mut cluster_at(30, 2, &[]), &[BrokerId(3)].into());
    let results = [
        failed(cluster, |it, cluster| it.check_drained(cluster, nodes)),
        failed(cluster, |it, cluster| {
            it.check_elected(cluster, |_, _| true)
        }),
        failed(cluster, |it, cluster| {
            it.check_rolled(cluster, nodes, &[(BrokerId(3), 1)].into())
        }),
    ];
    assert_eq!(results, [Some(Check::Success); 3]);
}

#[test]
fn missed_bad_change_is_excused_only_by_naming_its_broker() {
    for (named, subject, expected) in [
        (1, Subject::FollowersFetch(BrokerId(1)), None),
        (
            2,
            Subject::FollowersFetch(BrokerId(2)),
            Some(Check::BadChange),
        ),
        (
            1,
            Subject::OtherListeners(BrokerId(1)),
            Some(Check::BadChange),
        ),
    ] {
        let result = failed(&mut cluster_at(10, 2, &[]), |checker, cluster| {
            cluster.spec.access = Access::Tunnel;
            cluster.restart(BrokerId(1), Restart::Graceful, Some(BadChange::Isolates));
            checker.check_no_bad_change(cluster, &[BrokerId(1)].into());
            checker.note_unverified(
                cluster,
                &[Unverified::new(Some(BrokerId(named)), subject, "")],
            );
        });
        assert_eq!(result, expected);
    }
}

#[test]
fn warning_and_refusal_need_a_cause() {
    let warning = [Unverified::new(
        Some(BrokerId(1)),
        Subject::FollowersFetch(BrokerId(1)),
        "its partitions are idle",
    )];
    for faults in [&[][..], &[(Fault::Pause, 1, 25, 99)]] {
        let cluster = &mut cluster_at(30, 2, faults);
        let warned = failed(cluster, |it, cluster| it.note_unverified(cluster, &warning));
        assert_eq!(warned, faults.is_empty().then_some(Check::Warning));
        let refused = failed(cluster, |it, cluster| {
            it.started_at = cluster.now;
            it.check_refusal(cluster, &[BrokerId(2)].into());
        });
        assert_eq!(refused, faults.is_empty().then_some(Check::Refusal));
    }
}

#[test]
fn long_outage_fails() {
    let result = failed(&mut cluster_at(10, 3, &[]), |checker, cluster| {
        checker.running_since = Some(cluster.now);
        cluster.restart(
            BrokerId(1),
            Restart::Graceful,
            Some(BadChange::FailsToStart),
        );
        while cluster.now.as_secs() < 40 {
            cluster.tick();
            checker.check_invariants(cluster);
        }
    });
    assert_eq!(result, Some(Check::Outage));
}

#[test]
fn outage_is_excused_only_by_a_present_fault_of_a_replica_or_the_controller() {
    // The trial must find this fault, so it is no excuse.
    let cut = (Fault::FollowerCut, 1, 10, 99);
    let lost_quorum = [cut, (Fault::Pause, 4, 28, 99), (Fault::Pause, 5, 28, 99)];
    for (faults, expected) in [
        (&[cut][..], Some(Check::Outage)),
        (&[cut, (Fault::Lag, 2, 10, 99)], None),
        (&[cut, (Fault::Lag, 2, 10, 25)], Some(Check::Outage)),
        (&[cut, (Fault::ClientCut, 4, 10, 99)], Some(Check::Outage)),
        (&lost_quorum, None),
    ] {
        let result = failed(&mut cluster_at(30, 2, faults), |checker, cluster| {
            checker.election_rules.admits_leaders = true;
            let mut election = rebalance(&cluster.controller.view(), 1);
            election.leader_changes[0].why = Reason::PreferredRequested;
            cluster.commit(election);
            checker.check_taken_back(cluster);
        });
        assert_eq!(result, expected, "{faults:?}");
    }
}

/// Broker 1 has deleted retained records, and is first in the list. Broker 3 leads.
fn cluster_with_gap(faults: &[(Fault, i32, u64, u64)]) -> Cluster {
    let mut cluster = cluster_at(10, 1, faults);
    let defect = Some(BadChange::ShortensRetention);
    cluster.restart(BrokerId(1), Restart::Graceful, defect);
    while cluster.now.as_secs() < 40 {
        cluster.tick();
    }
    cluster
}

fn watch_retention(checker: &mut Checker, cluster: &mut Cluster) {
    while cluster.now.as_secs() < 70 {
        cluster.tick();
        checker.check_retention(cluster);
    }
}

#[test]
fn deletion_that_no_command_has_caused_is_a_named_case() {
    let crash = (Fault::Crash, 3, 50, 99);
    for (faults, deletion) in [
        (&[crash][..], Deletion::FailoverBeforeDemotion),
        (&[crash, (Fault::Crash, 2, 30, 99)], Deletion::OnlySuccessor),
        (
            &[(Fault::Rebalance, 1, 50, 51)],
            Deletion::RebalanceBeforeDemotion,
        ),
    ] {
        let cluster = &mut cluster_with_gap(faults);
        assert_eq!(failed(cluster, watch_retention), None);

        let excuse = Milestone::Limit(Limit::Deletion(deletion));
        let trace = cluster.report.trace.join("\n");
        assert_eq!(cluster.report.count(excuse), 1, "{deletion:?}:\n{trace}");
    }
}

#[test]
fn no_fault_excuses_a_deletion_that_a_command_has_prepared() {
    let elected = &mut cluster_with_gap(&[(Fault::Crash, 2, 20, 99)]);
    let mut election = rebalance(&elected.controller.view(), 1);
    election.leader_changes[0].why = Reason::PreferredRequested;
    elected.commit(election);
    assert_eq!(failed(elected, watch_retention), Some(Check::Durability));

    let promoted = &mut cluster_with_gap(&[(Fault::Crash, 3, 50, 99)]);
    for partition in promoted.partitions.values_mut() {
        partition.reorders.push(Reorder {
            at: promoted.now,
            is_rivals: false,
            from: [3, 2, 1].map(BrokerId).into(),
            to: partition.state.replicas().to_vec(),
            isr: partition.state.isr().to_vec(),
        });
    }
    assert_eq!(failed(promoted, watch_retention), Some(Check::Durability));
}

#[test]
fn earlier_violation_does_not_hide_a_loss_of_records() {
    let cluster = &mut cluster_at(0, 2, &[]);

    for has_ended in [false, true] {
        let mut checker = Checker::default();
        checker.fail(cluster, Check::Election, String::new());
        for check in [Check::Durability, Check::Outage] {
            checker.judge(cluster, check, vec![Finding::new(String::new())]);
        }
        if has_ended {
            checker.end_command(cluster);
        }

        assert_eq!(checker.take_violation().unwrap().check, Check::Durability);
    }
}
