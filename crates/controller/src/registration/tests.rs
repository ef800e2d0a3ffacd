use std::time::Duration;

use klamm_protocol::Uuid;
use klamm_protocol::messages::broker_registration::{Feature, Listener};

use super::*;
use crate::testing::Fixture;

const CLUSTER: &str = "cluster";

fn request(broker_id: i32, run: u8) -> BrokerRegistrationRequest {
    let feature = |name: &str, max: i16| Feature {
        name: name.into(),
        min_supported_version: if name == "metadata.version" { 7 } else { 0 },
        max_supported_version: max,
        ..Default::default()
    };
    BrokerRegistrationRequest {
        broker_id,
        cluster_id: CLUSTER.into(),
        incarnation_id: Uuid::from_bytes([run; 16]),
        listeners: vec![Listener {
            name: "PLAINTEXT".into(),
            host: "localhost".into(),
            port: 9092,
            ..Default::default()
        }],
        features: vec![
            feature("metadata.version", 33),
            feature("eligible.leader.replicas.version", 1),
        ],
        log_dirs: vec![Uuid::from_bytes([0x70 + broker_id as u8; 16])],
        ..Default::default()
    }
}

fn sessions(fixture: &Fixture) -> Sessions {
    Sessions::new(
        Duration::from_secs(9),
        fixture.image.cluster(),
        Offset(0),
        Now::default(),
    )
}

fn ask(request: &BrokerRegistrationRequest) -> Registration<'_> {
    Registration {
        request,
        version: 4,
        cluster_id: CLUSTER,
        next_offset: Offset(500),
        earlier: EarlierRun::Connected,
    }
}

fn decide(
    fixture: &Fixture,
    request: &BrokerRegistrationRequest,
) -> Result<Decision<Registered>, RegistrationError> {
    let late = Now(Duration::from_secs(60));
    ask(request).decide(&fixture.view(), &sessions(fixture), late)
}

#[test]
fn newly_registered_broker_starts_fenced() {
    let mut fixture = Fixture::new(0);
    let decision = decide(&fixture, &request(1, 9)).unwrap();
    assert_eq!(decision.response.response.broker_epoch, 500);
    fixture.apply_decision(&decision);
    let broker = fixture.image.cluster().broker(BrokerId(1)).unwrap();
    assert!(broker.fenced);
    assert_eq!(broker.epoch, BrokerEpoch(500));
    assert_eq!(broker.listeners["PLAINTEXT"].port, 9092);
    assert_eq!(broker.features["metadata.version"].max, 33);
}

#[test]
fn reregistration_of_the_same_incarnation_keeps_its_epoch_and_state() {
    let mut fixture = Fixture::new(1);
    fixture.topic("t", &[&[1]]);
    let again = request(1, 1);
    let early = ask(&again)
        .decide(&fixture.view(), &sessions(&fixture), Now::default())
        .unwrap();
    assert_eq!(early.response.response.broker_epoch, 1);
    fixture.apply_decision(&early);
    assert!(!fixture.image.cluster().broker(BrokerId(1)).unwrap().fenced);
    assert_eq!(fixture.partition("t", 0).leader(), BrokerId(1));
}

#[test]
fn duplicate_broker_id_is_rejected_until_the_old_incarnation_disconnects_or_times_out() {
    let fixture = Fixture::new(1);
    let other = request(1, 9);
    let sessions = sessions(&fixture);
    let decide = |requested: Registration<'_>, seconds| {
        requested.decide(
            &fixture.view(),
            &sessions,
            Now(Duration::from_secs(seconds)),
        )
    };
    let duplicate = Err(RegistrationError::Duplicate(BrokerId(1)));
    assert_eq!(decide(ask(&other), 9), duplicate);
    assert!(decide(ask(&other), 10).is_ok());
    // If the first incarnation is disconnected, registration succeeds immediately.
    let unconnected = Registration {
        earlier: EarlierRun::Gone,
        ..ask(&other)
    };
    assert!(decide(unconnected, 9).is_ok());
}

#[test]
fn duplicate_broker_registration_is_rejected_while_the_fenced_broker_has_a_valid_session() {
    let mut fixture = Fixture::new(0);
    fixture.register(1, 1, true);
    let other = request(1, 9);
    let mut sessions = sessions(&fixture);
    let decide = |sessions: &Sessions, seconds| {
        let now = Now(Duration::from_secs(seconds));
        ask(&other).decide(&fixture.view(), sessions, now)
    };
    assert!(
        decide(&sessions, 1).is_ok(),
        "registration must succeed if the previous incarnation has no session"
    );
    let broker = fixture.image.cluster().broker(BrokerId(1)).unwrap();
    sessions.heard(broker, Offset(1), Now(Duration::from_secs(2)));
    let duplicate = Err(RegistrationError::Duplicate(BrokerId(1)));
    assert_eq!(decide(&sessions, 11), duplicate);
    assert!(decide(&sessions, 12).is_ok());
}

#[test]
fn restarted_broker_can_register_before_session_expiry_if_it_has_the_same_log_directory_id() {
    let fixture = Fixture::new(1);
    let known = fixture.image.cluster().broker(BrokerId(1)).unwrap();
    let (own, other) = (known.log_dirs.clone(), vec![Uuid::from_bytes([0x60; 16])]);
    assert_eq!(own.len(), 1);
    let decide = |earlier, log_dirs: &[Uuid]| {
        let request = BrokerRegistrationRequest {
            log_dirs: log_dirs.to_vec(),
            ..request(1, 9)
        };
        let requested = Registration {
            earlier,
            ..ask(&request)
        };
        let decided = requested.decide(&fixture.view(), &sessions(&fixture), Now::default());
        decided.map(|decision| decision.response.awaited_until)
    };
    let duplicate = Err(RegistrationError::Duplicate(BrokerId(1)));
    let session_end = Now(Duration::from_secs(9));
    let (unknown, connected) = (EarlierRun::Unknown, EarlierRun::Connected);
    assert_eq!(decide(unknown, &own), Ok(Some(session_end)));
    let both = [&other[..], &own].concat();
    assert_eq!(decide(unknown, &both), Ok(Some(session_end)));
    assert_eq!(decide(unknown, &other), duplicate);
    assert_eq!(
        decide(connected, &own),
        duplicate,
        "registration must fail while the previous incarnation is connected"
    );
}

/// Broker 1 is the only ISR member. Broker 2 could be elected uncleanly.
#[test]
fn broker_reregistration_before_session_expiry_causes_no_unclean_election() {
    for elr in [0, 1] {
        for previous_broker_epoch in [-1, 1] {
            let mut fixture = Fixture::new(2);
            fixture.feature("eligible.leader.replicas.version", elr);
            fixture.topic("t", &[&[1, 2]]);
            fixture.config(2, "t", "unclean.leader.election.enable", "true");
            let alone = klamm_protocol::data::metadata::PartitionChangeRecord {
                isr: Some([1][..].into()),
                ..Default::default()
            };
            fixture.change("t", 0, alone);
            let next = BrokerRegistrationRequest {
                previous_broker_epoch,
                ..request(1, 9)
            };
            let requested = Registration {
                earlier: EarlierRun::Gone,
                ..ask(&next)
            };
            let sessions = sessions(&fixture);
            let (early, late) = (Now::default(), Now(Duration::from_secs(60)));
            let decided = requested.decide(&fixture.view(), &sessions, late).unwrap();
            assert_eq!(decided.response.awaited_until, None);
            assert_eq!(
                decided.leader_changes[0].to,
                BrokerId(2),
                "after session expiry, broker 2 must be elected uncleanly"
            );

            let decided = requested.decide(&fixture.view(), &sessions, early).unwrap();
            fixture.apply_decision(&decided);
            assert_eq!(fixture.partition("t", 0).leader(), BrokerId::NONE);
            let mut lost = crate::Lost::default();
            let session_end = decided.response.awaited_until.unwrap();
            lost.add(BrokerId(1), session_end);
            let view = fixture.view().awaiting(&lost);
            assert_eq!(crate::elect_uncleanly(&view, 10).records, []);
            // The broker regains its leaderships without data loss.
            let mut comes = Decision::answer(());
            let broker = fixture.image.cluster().broker(BrokerId(1)).unwrap();
            crate::failover::unfence(&view, broker, &mut comes);
            fixture.apply_decision(&comes);
            assert_eq!(fixture.partition("t", 0).leader(), BrokerId(1));
        }
    }
}

/// Partition 0 has the broker in its ISR, partition 1 in its ELR.
fn with_replicas() -> Fixture {
    let mut fixture = Fixture::new(2);
    fixture.config(4, "", "min.insync.replicas", "2");
    fixture.topic("t", &[&[1, 2], &[1, 2]]);
    let change = klamm_protocol::data::metadata::PartitionChangeRecord {
        isr: Some([2][..].into()),
        eligible_leader_replicas: Some([1][..].into()),
        leader: 2,
        ..Default::default()
    };
    fixture.change("t", 1, change);
    fixture
}

/// Registers a new incarnation of broker 1, whose previous epoch was 1.
fn come_back(fixture: &mut Fixture, previous_broker_epoch: i64, version: i16) -> Reason {
    let next = BrokerRegistrationRequest {
        previous_broker_epoch,
        ..request(1, 9)
    };
    let requested = Registration {
        version,
        ..ask(&next)
    };
    let late = Now(Duration::from_secs(60));
    let decision = requested
        .decide(&fixture.view(), &sessions(fixture), late)
        .unwrap();
    fixture.apply_decision(&decision);
    decision.leader_changes[0].why
}

#[test]
fn unclean_restart_removes_the_broker_from_every_elr() {
    // Version 2 has no previous broker epoch.
    for (previous_broker_epoch, version) in [(-1, 4), (7, 4), (-1, 3), (-1, 2), (1, 2)] {
        let mut fixture = with_replicas();
        let why = come_back(&mut fixture, previous_broker_epoch, version);
        for index in [0, 1] {
            let partition = fixture.partition("t", index);
            assert_eq!(partition.isr()[..], [BrokerId(2)]);
            assert!(partition.elr().is_empty());
        }
        assert_eq!(why, Reason::UncleanShutdown);
    }
}

#[test]
fn clean_restart_keeps_the_broker_in_the_elr() {
    for version in [3, 4] {
        let mut fixture = with_replicas();
        let why = come_back(&mut fixture, 1, version);
        for index in [0, 1] {
            let partition = fixture.partition("t", index);
            assert_eq!(partition.isr()[..], [BrokerId(2)]);
            assert_eq!(partition.elr()[..], [BrokerId(1)]);
        }
        assert_eq!(why, Reason::NewIncarnation);
    }
}

#[test]
fn invalid_broker_registrations_are_rejected() {
    let fixture = Fixture::new(1);
    let code = |change: &dyn Fn(&mut BrokerRegistrationRequest)| {
        let mut request = request(2, 9);
        change(&mut request);
        decide(&fixture, &request)
            .map_err(|error| ErrorCode::from(&error))
            .map(|_| ())
    };
    assert_eq!(code(&|_| ()), Ok(()));
    let invalid = Err(ErrorCode::INVALID_REGISTRATION);
    let unsupported = Err(ErrorCode::UNSUPPORTED_VERSION);
    assert_eq!(
        code(&|r| r.cluster_id = "other".into()),
        Err(ErrorCode::INCONSISTENT_CLUSTER_ID)
    );
    let zk = Err(ErrorCode::BROKER_ID_NOT_REGISTERED);
    assert_eq!(code(&|r| r.is_migrating_zk_broker = true), zk);
    assert_eq!(code(&|r| r.log_dirs.clear()), invalid);
    assert_eq!(code(&|r| r.log_dirs[0] = directory::LOST), invalid);
    assert_eq!(code(&|r| r.log_dirs.push(r.log_dirs[0])), invalid);
    assert_eq!(
        code(&|r| r.log_dirs[0] = Uuid::from_bytes([0x71; 16])),
        invalid
    );
    assert_eq!(code(&|r| _ = r.features.remove(0)), invalid);
    assert_eq!(
        code(&|r| r.features[0].max_supported_version = 32),
        unsupported
    );
    assert_eq!(
        code(&|r| r.features[0].min_supported_version = 34),
        unsupported
    );
    // A missing range and an unfinalized feature both mean level 0.
    assert_eq!(code(&|r| _ = r.features.remove(1)), unsupported);
    let from_one = |r: &mut BrokerRegistrationRequest| {
        r.features.push(Feature {
            name: "share.version".into(),
            min_supported_version: 1,
            max_supported_version: 1,
            ..Default::default()
        });
    };
    assert_eq!(code(&from_one), unsupported);
}
