use klamm_plan::{BrokerState, BrokerStatus, Reassignment, View};

use super::*;

/// A view of `t-0`, which is on brokers 1 to 4. Broker 4 is down, and `hung` are hung.
fn view((leader, isr): (i32, &[i32]), hung: &[i32]) -> View {
    let mut cluster = cluster(3, &[&[1, 2, 3, 4]]);
    let partition = cluster.partition_mut("t", 0).unwrap();
    partition.leader = BrokerId(leader).known();
    (partition.isr, partition.reported_isr) = (ids(isr), ids(isr));
    let mut view = View::new(cluster);
    let state = |&id| (BrokerId(id), BrokerState::new(BrokerStatus::Hung, ""));
    view.brokers.extend(hung.iter().map(state));
    view
}

fn reassignment(adding: &[i32], removing: &[i32]) -> Reassignment {
    let mut reassignment = Reassignment::default();
    (reassignment.adding, reassignment.removing) = (ids(adding), ids(removing));
    reassignment
}

fn hazard(adding: &[i32], view: &View) -> String {
    let hazard = reassignment(adding, &[]).cancellation_hazard(view, &("t".into(), 0));
    hazard.unwrap_or_default()
}

#[test]
fn reassignment_is_stuck_only_if_the_leader_or_a_required_replica_is_unavailable() {
    let stuck = |adding, removing, state, hung| {
        let obstacle =
            reassignment(adding, removing).obstacle(&view(state, hung), &("t".into(), 0));
        obstacle.unwrap_or_default()
    };
    let led = (1, &[1, 2][..]);
    assert_eq!(stuck(&[3], &[2], led, &[2]), "");
    assert_eq!(stuck(&[3], &[2], led, &[3]), "broker 3 is hung");
    assert_eq!(stuck(&[3], &[2], led, &[1]), "broker 1 is hung");
    assert_eq!(stuck(&[4], &[2], led, &[]), "broker 4 is down");
    assert_eq!(stuck(&[], &[2], led, &[]), "broker 4 is down");
    assert_eq!(stuck(&[3], &[], (-1, &[]), &[]), "the partition is offline");
}

#[test]
fn reassignment_cancellation_never_removes_the_last_healthy_in_sync_replica() {
    let hazard = |state, hung| hazard(&[3, 4], &view(state, hung));
    assert_eq!(hazard((1, &[1]), &[]), "");
    assert_eq!(hazard((1, &[1, 2, 3]), &[1]), "");
    assert_eq!(hazard((3, &[1, 2, 3]), &[2]), "");
    assert!(hazard((3, &[3]), &[]).contains("could lose records"));
    assert!(hazard((-1, &[]), &[]).contains("could lose records"));
    assert!(hazard((3, &[1, 2, 3]), &[1]).contains("would become the leader"));
    assert!(hazard((1, &[1, 3]), &[1]).contains("only new replicas"));
    assert!(hazard((1, &[1]), &[1]).contains("only new replicas"));
}

#[test]
fn reassignment_cancellation_is_unsafe_if_the_isr_would_drop_below_min_isr() {
    let mut view = view((1, &[1, 3]), &[]);
    assert_eq!(hazard(&[3, 4], &view), "");
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    assert!(hazard(&[3, 4], &view).contains("under min ISR 2"));
}

#[test]
fn reassignment_cancellation_is_skipped_for_an_offline_partition() {
    // Without eligible leader replicas, the last leader stays in the ISR.
    assert!(hazard(&[3], &view((-1, &[4]), &[])).contains("cancelling could lose records"));
}
