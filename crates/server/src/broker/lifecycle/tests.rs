use super::*;
use expect_test::expect;
use klamm_metadata::{Feature, Image};
use klamm_protocol::data::metadata::FeatureLevelRecord;

const NODE: BrokerId = BrokerId(3);
const INTERVAL: Duration = Duration::from_secs(2);
const UNHURRIED: Next = Next::After(INTERVAL);
const HURRIED: Next = Next::After(FAST_HEARTBEAT);

fn answer(caught_up: bool, fenced: bool, may_stop: bool) -> BrokerHeartbeatResponse {
    BrokerHeartbeatResponse {
        is_caught_up: caught_up,
        is_fenced: fenced,
        should_shut_down: may_stop,
        ..BrokerHeartbeatResponse::default()
    }
}

fn refusal(code: ErrorCode) -> BrokerHeartbeatResponse {
    BrokerHeartbeatResponse {
        error_code: code.0,
        ..BrokerHeartbeatResponse::default()
    }
}

fn registration(code: ErrorCode, epoch: i64) -> BrokerRegistrationResponse {
    BrokerRegistrationResponse {
        error_code: code.0,
        broker_epoch: epoch,
        ..BrokerRegistrationResponse::default()
    }
}

fn registered() -> Lifecycle {
    let mut lifecycle = Lifecycle::new(NODE, INTERVAL);
    assert_eq!(
        lifecycle.registered(&registration(ErrorCode::NONE, 7)),
        Next::After(Duration::ZERO)
    );
    lifecycle
}

fn running() -> Lifecycle {
    let mut lifecycle = registered();
    lifecycle.handle_heartbeat(&answer(true, true, false));
    lifecycle.ready();
    assert_eq!(
        lifecycle.handle_heartbeat(&answer(true, false, false)),
        UNHURRIED
    );
    assert_eq!(lifecycle.stage(), Stage::Running);
    lifecycle
}

#[test]
fn broker_requests_unfencing_only_after_catching_up_and_opening_its_logs() {
    let mut lifecycle = registered();
    let first = lifecycle.heartbeat(Offset(5), Vec::new());
    assert_eq!((first.broker_epoch, first.current_metadata_offset), (7, 4));
    assert!(first.want_fence && !first.want_shut_down);
    assert_eq!(
        lifecycle.handle_heartbeat(&answer(false, true, false)),
        HURRIED
    );
    assert_eq!(lifecycle.stage(), Stage::CatchingUp);
    // The broker has caught up but has not opened its logs yet.
    assert_eq!(
        lifecycle.handle_heartbeat(&answer(true, true, false)),
        UNHURRIED
    );
    assert_eq!(lifecycle.stage(), Stage::Starting);
    lifecycle.ready();
    assert!(!lifecycle.heartbeat(Offset(9), Vec::new()).want_fence);
    assert_eq!(
        lifecycle.handle_heartbeat(&answer(true, true, false)),
        HURRIED
    );
    assert_eq!(
        lifecycle.handle_heartbeat(&answer(true, false, false)),
        UNHURRIED
    );
    assert_eq!(lifecycle.stage(), Stage::Running);
}

#[test]
fn broker_lifecycle_state_is_running_only_while_the_broker_is_unfenced() {
    let mut lifecycle = running();
    assert_eq!(
        lifecycle.handle_heartbeat(&answer(true, true, false)),
        HURRIED
    );
    assert_eq!(lifecycle.stage(), Stage::Starting);
    lifecycle.handle_heartbeat(&answer(true, false, false));
    assert_eq!(lifecycle.stage(), Stage::Running);
}

#[test]
fn broker_stops_once_the_controller_approves_controlled_shutdown() {
    let mut lifecycle = running();
    lifecycle.shut_down();
    assert!(lifecycle.heartbeat(Offset(9), Vec::new()).want_shut_down);
    assert_eq!(
        lifecycle.handle_heartbeat(&answer(true, false, false)),
        HURRIED
    );
    assert_eq!(lifecycle.stage(), Stage::ShuttingDown);
    lifecycle.handle_heartbeat(&answer(true, true, true));
    assert_eq!(lifecycle.stage(), Stage::Stopped);
}

#[test]
fn broker_that_was_never_unfenced_skips_controlled_shutdown() {
    let mut lifecycle = Lifecycle::new(NODE, INTERVAL);
    lifecycle.shut_down();
    assert_eq!(lifecycle.stage(), Stage::Stopped);
    let mut lifecycle = registered();
    lifecycle.shut_down();
    assert_eq!(lifecycle.stage(), Stage::Stopped);
}

#[test]
fn heartbeat_reports_offline_log_directories() {
    let dir = Uuid::from_bytes([9; 16]);
    let request = running().heartbeat(Offset(9), vec![dir]);
    assert_eq!(request.offline_log_dirs, [dir]);
}

#[test]
fn registration_and_heartbeat_errors_are_classified_as_retriable_or_fatal() {
    let mut lifecycle = Lifecycle::new(NODE, INTERVAL);
    let code = ErrorCode::DUPLICATE_BROKER_REGISTRATION;
    assert_eq!(
        lifecycle.registered(&registration(code, -1)),
        Next::Failed(code)
    );
    assert_eq!(lifecycle.stage(), Stage::Registering);
    for code in [
        ErrorCode::INCONSISTENT_CLUSTER_ID,
        ErrorCode::UNSUPPORTED_VERSION,
    ] {
        let next = lifecycle.registered(&registration(code, -1));
        assert_eq!(
            next,
            Next::Fatal(LifecycleError::Refused { node: NODE, code })
        );
    }
    let mut lifecycle = running();
    let code = ErrorCode::BROKER_ID_NOT_REGISTERED;
    assert_eq!(
        lifecycle.handle_heartbeat(&refusal(code)),
        Next::Failed(code)
    );
    assert_eq!(lifecycle.stage(), Stage::Running);
    let next = lifecycle.handle_heartbeat(&refusal(ErrorCode::STALE_BROKER_EPOCH));
    assert_eq!(next, Next::Fatal(LifecycleError::Replaced(NODE)));
}

#[test]
fn registration_error_lists_the_unsupported_feature_levels() {
    let mut image = Image::new();
    for (name, level) in [
        ("metadata.version", 33),
        (Feature::GROUP_VERSION.name, 1),
        (Feature::ELIGIBLE_LEADER_REPLICAS_VERSION.name, 1),
        ("later.version", 2),
    ] {
        let record = FeatureLevelRecord {
            name: name.into(),
            feature_level: level,
            ..FeatureLevelRecord::default()
        };
        image
            .apply(&record.into())
            .expect("the feature level record should apply");
    }
    let supported = [("eligible.leader.replicas.version", VersionRange::new(0, 1))];
    let found = unsupported(image.features(), &supported);
    expect!["klamm's brokers do not support this cluster's feature levels: group.version is at level 1, and at most 0 is supported, later.version is at level 2, and at most 0 is supported; lower the levels with kafka-features downgrade, or format the cluster with supported levels (klamm format --feature group.version=0 --feature later.version=0)"].assert_eq(&LifecycleError::Features(found).to_string());
}
