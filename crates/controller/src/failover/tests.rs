use klamm_metadata::Replicas;
use klamm_protocol::data::metadata::PartitionChangeRecord;

use super::*;
use crate::How;
use crate::testing::Fixture;

fn broker(fixture: &Fixture, id: i32) -> Broker {
    fixture
        .image
        .cluster()
        .broker(BrokerId(id))
        .unwrap()
        .clone()
}

fn fenced(fixture: &mut Fixture, id: i32, why: Reason) -> Decision<()> {
    let decision = fence(&fixture.view(), &broker(fixture, id), why);
    fixture.apply_decision(&decision);
    assert!(broker(fixture, id).fenced);
    decision
}

fn unfenced(fixture: &mut Fixture, id: i32) -> Decision<()> {
    let mut decision = Decision::answer(());
    unfence(&fixture.view(), &broker(fixture, id), &mut decision);
    fixture.apply_decision(&decision);
    decision
}

/// Leader, ISR, ELR, last known ELR.
fn state(fixture: &Fixture, index: i32) -> (i32, Vec<i32>, Vec<i32>, Vec<i32>) {
    let ids = |replicas: &Replicas| replicas.to_wire().to_vec();
    let p = fixture.partition("t", index);
    (
        p.leader().0,
        ids(p.isr()),
        ids(p.elr()),
        ids(p.last_known_elr()),
    )
}

fn isr(isr: &[i32]) -> PartitionChangeRecord {
    PartitionChangeRecord {
        isr: Some(isr.into()),
        leader: isr[0],
        ..Default::default()
    }
}

#[test]
fn fencing_moves_leadership_to_other_replicas() {
    let mut fixture = Fixture::new(3);
    fixture.topic("t", &[&[1, 2, 3], &[2, 1, 3], &[2, 3]]);
    let decision = fenced(&mut fixture, 1, Reason::SessionTimedOut);
    assert_eq!(state(&fixture, 0), (2, vec![2, 3], vec![], vec![]));
    assert_eq!(state(&fixture, 1), (2, vec![2, 3], vec![], vec![]));
    assert_eq!(state(&fixture, 2), (2, vec![2, 3], vec![], vec![]));
    // Two partitions and the registration; the leader epoch rises only where the leader changes.
    assert_eq!(decision.records.len(), 3);
    assert_eq!(decision.leader_changes.len(), 1);
    assert_eq!(decision.leader_changes[0].why, Reason::SessionTimedOut);
    let again = fence(
        &fixture.view(),
        &broker(&fixture, 1),
        Reason::SessionTimedOut,
    );
    assert_eq!(again, Decision::answer(()));
}

#[test]
fn last_isr_member_is_reelected_when_it_is_unfenced() {
    for (elr, left) in [
        (1, (-1, vec![], vec![1], vec![1])),
        (0, (-1, vec![1], vec![], vec![])),
    ] {
        let mut fixture = Fixture::new(2);
        fixture.feature("eligible.leader.replicas.version", elr);
        fixture.topic("t", &[&[1, 2]]);
        fixture.change("t", 0, isr(&[1]));
        fenced(&mut fixture, 1, Reason::SessionTimedOut);
        assert_eq!(state(&fixture, 0), left);
        let decision = unfenced(&mut fixture, 1);
        assert_eq!(state(&fixture, 0), (1, vec![1], vec![], vec![]));
        assert_eq!(decision.leader_changes[0].why, Reason::Unfenced);
        assert!(!decision.leader_changes[0].how.is_unclean());
    }
}

#[test]
fn unfenced_out_of_sync_broker_is_not_elected() {
    let mut fixture = Fixture::new(2);
    fixture.topic("t", &[&[1, 2]]);
    fixture.change("t", 0, isr(&[1]));
    fixture.fence(2, true);
    fenced(&mut fixture, 1, Reason::SessionTimedOut);
    let decision = unfenced(&mut fixture, 2);
    assert_eq!(decision.leader_changes, []);
    assert_eq!(state(&fixture, 0).0, -1);
}

#[test]
fn fencing_the_last_isr_member_elects_an_out_of_sync_replica_if_unclean_election_is_enabled() {
    let mut fixture = Fixture::new(2);
    fixture.topic("t", &[&[1, 2]]);
    fixture.config(2, "t", "unclean.leader.election.enable", "true");
    // Without ELR, only the last ISR member is known to have every record.
    fixture.change("t", 0, isr(&[1]));
    let decision = fenced(&mut fixture, 1, Reason::SessionTimedOut);
    assert_eq!(decision.leader_changes[0].how, How::Unclean);
    assert_eq!(state(&fixture, 0), (2, vec![2], vec![], vec![]));
}

#[test]
fn fencing_a_broker_on_connection_loss_causes_no_unclean_election_before_session_expiry() {
    let mut fixture = Fixture::new(3);
    fixture.topic("t", &[&[1, 2], &[1, 3]]);
    fixture.config(2, "t", "unclean.leader.election.enable", "true");
    fixture.change("t", 0, isr(&[1]));
    // A partition with another ISR member fails over immediately; the other stays leaderless.
    let decision = fenced(&mut fixture, 1, Reason::ConnectionLost);
    assert_eq!(state(&fixture, 0), (-1, vec![], vec![1], vec![1]));
    assert_eq!(state(&fixture, 1), (3, vec![3], vec![], vec![]));
    assert!(
        decision
            .leader_changes
            .iter()
            .all(|change| !change.how.is_unclean())
    );
    let mut back = fixture.clone();
    unfenced(&mut back, 1);
    assert_eq!(state(&back, 0), (1, vec![1], vec![], vec![]));
    // Once the session expires, the topic's unclean election setting applies.
    let decision = elect_leaderless(&fixture.view(), Reason::SessionTimedOut);
    assert_eq!(decision.leader_changes[0].how, How::Unclean);
    fixture.apply_decision(&decision);
    assert_eq!(state(&fixture, 0).0, 2);
}

#[test]
fn unregistered_broker_leaves_every_isr() {
    let mut fixture = Fixture::new(2);
    fixture.topic("t", &[&[1, 2], &[2, 1]]);
    let decision = unregister(&fixture.view(), BrokerId(1)).unwrap();
    fixture.apply_decision(&decision);
    assert_eq!(state(&fixture, 0), (2, vec![2], vec![], vec![]));
    assert_eq!(state(&fixture, 1), (2, vec![2], vec![], vec![]));
    assert!(fixture.image.cluster().broker(BrokerId(1)).is_none());
    let again = unregister(&fixture.view(), BrokerId(1));
    assert_eq!(again, Err(ErrorCode::BROKER_ID_NOT_REGISTERED));
}

/// Under random failures, restarts and shutdowns with unclean elections disabled, the leader is
/// always in the ISR and no out-of-sync replica is elected.
#[test]
fn random_failures_never_elect_an_out_of_sync_or_inactive_replica() {
    for seed in 0..200u64 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut fixture = Fixture::new(4);
        fixture.topic("t", &[&[1, 2, 3], &[2, 3, 4], &[4, 1], &[3]]);
        fixture.config(4, "", "min.insync.replicas", "2");
        for _ in 0..60 {
            let id = rng.i32(1..5);
            let fenced = broker(&fixture, id).fenced;
            let decision = match (fenced, rng.u8(..3)) {
                (true, 0) => elect_leaderless(&fixture.view(), Reason::Unfenced),
                (true, _) => {
                    let mut decision = Decision::answer(());
                    unfence(&fixture.view(), &broker(&fixture, id), &mut decision);
                    decision
                }
                (false, 0) => rejoin(&mut fixture, id),
                (false, _) => fence(
                    &fixture.view(),
                    &broker(&fixture, id),
                    Reason::ConnectionLost,
                ),
            };
            fixture.apply_decision(&decision);
            for change in &decision.leader_changes {
                assert!(
                    change.how != How::Unclean,
                    "seed {seed}: elections must be clean: {change:?}"
                );
            }
            for (index, partition) in fixture.image.topics().iter().flat_map(|t| t.partitions()) {
                let leader = partition.leader();
                let context = || format!("seed {seed}, partition {index}: {partition:?}");
                assert!(
                    partition.replicas().contains_all(partition.isr()),
                    "the ISR must be a subset of the replicas: {}",
                    context()
                );
                if leader == BrokerId::NONE {
                    continue;
                }
                assert!(
                    partition.isr().contains(&leader),
                    "the leader must be in the ISR: {}",
                    context()
                );
                assert!(
                    fixture.image.cluster().is_active(leader),
                    "the leader must be an active broker: {}",
                    context()
                );
            }
        }
    }
}

/// A replica catches up and joins the ISR of every partition that another one leads.
fn rejoin(fixture: &mut Fixture, id: i32) -> Decision<()> {
    let mut decision = Decision::answer(());
    for index in 0..4 {
        let partition = fixture.partition("t", index).clone();
        let is_behind = partition.replicas().contains(&BrokerId(id))
            && !partition.isr().contains(&BrokerId(id));
        if is_behind && partition.leader() != BrokerId::NONE {
            let place = Place {
                topic: crate::testing::topic_id("t"),
                index: klamm_protocol::PartitionIndex(index),
            };
            let joined = partition
                .isr()
                .iter()
                .copied()
                .chain([BrokerId(id)])
                .collect();
            let topic = fixture.image.topics().by_name("t").unwrap();
            let view = fixture.view();
            let wanted =
                WantedChange::new(place, &partition, view.rules(topic, ElectionKind::Online));
            let change = wanted
                .isr(joined)
                .build(|b| view.is_live(&partition, b), |b| view.default_dir(b));
            decision.change(place, &partition, change.unwrap(), Reason::Unfenced);
        }
    }
    decision
}
