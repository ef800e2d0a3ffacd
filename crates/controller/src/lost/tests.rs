use std::time::Duration;

use klamm_protocol::{BrokerId, Offset};

use super::*;
use crate::failover::elect_leaderless;
use crate::testing::Fixture;
use crate::{ElectionKind, Reason, elect_uncleanly, fence, heartbeat};
use crate::{Sessions, rebalance};
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;

fn at(seconds: u64) -> Now {
    Now(Duration::from_secs(seconds))
}

fn sessions(fixture: &Fixture) -> Sessions {
    let session = Duration::from_secs(9);
    Sessions::new(session, fixture.image.cluster(), Offset(0), at(0))
}

/// Broker 1, the only ISR member, is fenced early. Broker 2 could be elected uncleanly.
fn lost(elr: i16) -> (Fixture, Lost) {
    let mut fixture = Fixture::new(3);
    fixture.feature("eligible.leader.replicas.version", elr);
    fixture.topic("orders", &[&[1, 2]]);
    fixture.config(2, "orders", "unclean.leader.election.enable", "true");
    fixture.change(
        "orders",
        0,
        klamm_protocol::data::metadata::PartitionChangeRecord {
            isr: Some((&[1][..]).into()),
            ..Default::default()
        },
    );
    let mut lost = Lost::default();
    let broker = fixture.image.cluster().broker(BrokerId(1)).unwrap().clone();
    let decision = fence(&fixture.view(), &broker, Reason::ConnectionLost);
    fixture.apply_decision(&decision);
    lost.add(broker.id, at(9));
    assert_eq!(fixture.partition("orders", 0).leader(), BrokerId::NONE);
    (fixture, lost)
}

#[test]
fn unclean_election_is_deferred_if_the_last_isr_member_is_fenced_before_session_expiry() {
    for elr in [0, 1] {
        let (mut fixture, lost) = lost(elr);
        let leader = |fixture: &Fixture| fixture.partition("orders", 0).leader();
        let view = fixture.view().awaiting(&lost);
        assert_eq!(elect_uncleanly(&view, 10).records, []);
        assert_eq!(rebalance(&view, 10).records, []);
        assert_eq!(elect_leaderless(&view, Reason::SessionTimedOut).records, []);
        // Unfencing another broker retries the elections of leaderless partitions.
        fixture.fence(2, true);
        let view = fixture.view().awaiting(&lost);
        let request = BrokerHeartbeatRequest {
            broker_id: 2,
            broker_epoch: 2,
            current_metadata_offset: 5,
            ..Default::default()
        };
        let sessions = sessions(&fixture);
        let decision = heartbeat(&view, &sessions, &request);
        assert!(!decision.response.response.is_fenced);
        fixture.apply_decision(&decision);
        assert_eq!(leader(&fixture), BrokerId::NONE);
        // Without the deferral, broker 2 is elected.
        let decision = elect_leaderless(&fixture.view(), Reason::SessionTimedOut);
        fixture.apply_decision(&decision);
        assert_eq!(leader(&fixture), BrokerId(2));
    }
}

#[test]
fn new_controller_defers_unclean_election_until_fenced_broker_sessions_expire() {
    let (fixture, _) = lost(1);
    let mut lost = Lost::new(fixture.image.cluster(), at(20));
    let view = fixture.view().awaiting(&lost);
    assert_eq!(elect_uncleanly(&view, 10).records, []);
    assert!(lost.end_sessions(fixture.image.cluster(), at(20)));
    let view = fixture.view().awaiting(&lost);
    assert_eq!(elect_uncleanly(&view, 10).records.len(), 1);
}

#[test]
fn fencing_a_broker_before_session_expiry_does_not_defer_elections_of_unrelated_partitions() {
    let (mut fixture, lost) = lost(1);
    fixture.topic("bills", &[&[3, 2]]);
    let topic = fixture.image.topics().by_name("bills").unwrap();
    let partition = fixture.partition("bills", 0);
    let kind = fixture.view().awaiting(&lost).automatic(topic, partition);
    assert_eq!(kind, ElectionKind::Online);
}

#[test]
fn last_known_leader_defers_an_unclean_election_only_while_it_is_a_replica() {
    for (replicas, elections) in [(&[1, 2, 3][..], 0), (&[2, 3], 1)] {
        let (mut fixture, lost) = lost(1);
        let reassignment = klamm_protocol::data::metadata::PartitionChangeRecord {
            replicas: Some(replicas.into()),
            eligible_leader_replicas: Some((&[][..]).into()),
            ..Default::default()
        };
        fixture.change("orders", 0, reassignment);
        let last_known = fixture.partition("orders", 0).last_known_elr();
        assert_eq!(last_known[..], [BrokerId(1)]);
        let view = fixture.view().awaiting(&lost);
        assert_eq!(elect_uncleanly(&view, 10).records.len(), elections);
    }
}

#[test]
fn deferral_of_unclean_elections_ends_when_the_broker_is_unfenced_or_its_session_expires() {
    let (mut fixture, mut awaited) = lost(1);
    assert_eq!(awaited.next_deadline(), Some(at(9)));
    assert!(!awaited.end_sessions(fixture.image.cluster(), at(8)));
    assert!(awaited.end_sessions(fixture.image.cluster(), at(9)));
    assert_eq!(awaited.next_deadline(), None);
    assert!(!awaited.end_sessions(fixture.image.cluster(), at(10)));

    let broker = fixture.image.cluster().broker(BrokerId(1)).unwrap().clone();
    awaited.add(broker.id, at(9));
    fixture.fence(1, false);
    assert!(
        awaited.end_sessions(fixture.image.cluster(), at(1)),
        "unfencing must end the deferral of unclean elections"
    );
    assert_eq!(awaited.next_deadline(), None);

    // A new incarnation that stays fenced does not extend the deferral.
    awaited.add(broker.id, at(9));
    fixture.register(1, 77, true);
    assert!(!awaited.end_sessions(fixture.image.cluster(), at(8)));
    assert!(awaited.end_sessions(fixture.image.cluster(), at(9)));
}

/// Broker 1, the last known leader, is unfenced after an unclean restart.
#[test]
fn last_known_leader_fenced_on_connection_loss_is_reelected_when_it_is_unfenced() {
    let mut fixture = Fixture::new(3);
    fixture.feature("eligible.leader.replicas.version", 1);
    fixture.topic("orders", &[&[1]]);
    let mut awaited = Lost::default();
    let broker = fixture.image.cluster().broker(BrokerId(1)).unwrap().clone();
    let decision = fence(&fixture.view(), &broker, Reason::ConnectionLost);
    fixture.apply_decision(&decision);
    awaited.add(broker.id, at(9));
    fixture.change(
        "orders",
        0,
        klamm_protocol::data::metadata::PartitionChangeRecord {
            eligible_leader_replicas: Some((&[][..]).into()),
            ..Default::default()
        },
    );
    assert_eq!(
        fixture.partition("orders", 0).last_known_elr(),
        &klamm_metadata::Replicas::from([1])
    );

    let request = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: 1,
        current_metadata_offset: 5,
        ..Default::default()
    };
    let view = fixture.view().awaiting(&awaited);
    let sessions = sessions(&fixture);
    let decision = heartbeat(&view, &sessions, &request);
    fixture.apply_decision(&decision);
    assert_eq!(fixture.partition("orders", 0).leader(), BrokerId(1));
}
