use super::*;
use crate::testing::Fixture;

const TIMEOUT: Duration = Duration::from_secs(9);

fn at(seconds: u64) -> Now {
    Now(Duration::from_secs(seconds))
}

fn broker(fixture: &Fixture, id: i32) -> &Broker {
    fixture.image.cluster().broker(BrokerId(id)).unwrap()
}

#[test]
fn new_controller_gives_unfenced_brokers_a_full_session() {
    let fixture = Fixture::new(3);
    let cluster = fixture.image.cluster();
    let mut sessions = Sessions::new(TIMEOUT, cluster, Offset(0), at(100));
    assert_eq!(sessions.stale(cluster, at(109)), None);
    sessions.heard(broker(&fixture, 2), Offset(1), at(105));
    let unheard = |id| sessions.unheard_for(broker(&fixture, id), at(107));
    assert_eq!(unheard(1), Some(Duration::from_secs(7)));
    assert_eq!(unheard(2), Some(Duration::from_secs(2)));
    // Brokers are reported one at a time, earliest expiry first.
    let stale = |now| sessions.stale(cluster, now).map(|broker| broker.id.0);
    assert_eq!(stale(at(110)), Some(1));
    assert_eq!(
        sessions.next_deadline(cluster),
        Some(at(109).after(Duration::from_nanos(1)))
    );
}

#[test]
fn session_expiry_is_scheduled_only_for_unfenced_brokers() {
    let mut fixture = Fixture::new(1);
    let sessions = Sessions::new(TIMEOUT, fixture.image.cluster(), Offset(0), at(0));
    let deadline = sessions.next_deadline(fixture.image.cluster()).unwrap();
    assert_eq!(sessions.stale(fixture.image.cluster(), at(9)), None);
    assert!(sessions.stale(fixture.image.cluster(), deadline).is_some());
    fixture.fence(1, true);
    assert_eq!(sessions.stale(fixture.image.cluster(), at(100)), None);
    assert_eq!(sessions.next_deadline(fixture.image.cluster()), None);
}

#[test]
fn broker_session_does_not_carry_over_to_a_new_registration() {
    let mut fixture = Fixture::new(1);
    let mut sessions = Sessions::new(TIMEOUT, fixture.image.cluster(), Offset(0), at(0));
    sessions.handed_over(BrokerId(1), Offset(5));
    fixture.register(1, 77, false);
    assert!(!sessions.is_valid(broker(&fixture, 1), at(1)));
    sessions.heard(broker(&fixture, 1), Offset(80), at(1));
    assert!(sessions.is_valid(broker(&fixture, 1), at(10)));
    assert!(!sessions.may_stop(broker(&fixture, 1), fixture.image.cluster()));
    sessions.unregistered(BrokerId(1));
    assert_eq!(sessions.unheard_for(broker(&fixture, 1), at(1)), None);
    assert!(!sessions.is_valid(broker(&fixture, 1), at(1)));
}

#[test]
fn broker_is_caught_up_once_it_has_replayed_its_registration_record() {
    let mut fixture = Fixture::new(1);
    let mut sessions = Sessions::new(TIMEOUT, fixture.image.cluster(), Offset(40), at(0));
    let is_caught_up = |sessions: &Sessions, fixture: &Fixture, offset| {
        sessions.is_caught_up(broker(fixture, 1), Offset(offset))
    };
    // The offsets of registrations from before activation are unknown.
    assert!(!is_caught_up(&sessions, &fixture, 39));
    assert!(is_caught_up(&sessions, &fixture, 40));
    // The partition changes start at the broker epoch's offset and precede the registration record.
    fixture.register(1, 50, true);
    sessions.registered(BrokerId(1), BrokerEpoch(50), Offset(60_000), at(1));
    sessions.heard(broker(&fixture, 1), Offset(50), at(2));
    assert!(!is_caught_up(&sessions, &fixture, 59_999));
    assert!(is_caught_up(&sessions, &fixture, 60_000));
}

#[test]
fn controlled_shutdown_completes_when_all_active_brokers_reach_its_metadata_offset() {
    let mut fixture = Fixture::new(3);
    let mut sessions = Sessions::new(TIMEOUT, fixture.image.cluster(), Offset(0), at(0));
    fixture.apply(
        klamm_protocol::data::metadata::BrokerRegistrationChangeRecord {
            broker_id: 1,
            broker_epoch: 1,
            in_controlled_shutdown: 1,
            ..Default::default()
        },
    );
    fixture.fence(3, true);
    let may_stop =
        |sessions: &Sessions| sessions.may_stop(broker(&fixture, 1), fixture.image.cluster());
    assert!(!may_stop(&sessions));
    sessions.handed_over(BrokerId(1), Offset(50));
    sessions.handed_over(BrokerId(1), Offset(90));
    assert!(!may_stop(&sessions));
    sessions.heard(broker(&fixture, 2), Offset(49), at(1));
    assert!(!may_stop(&sessions));
    sessions.heard(broker(&fixture, 2), Offset(50), at(2));
    assert!(may_stop(&sessions));
}
