//! Voter set changes on a single-voter quorum: Apache Kafka's controller and klamm's return the
//! same error codes.

use std::fmt::Write;

use expect_test::{Expect, expect};
use klamm_harness::{Cluster, Program, Spec, Wire, directory_id};
use klamm_protocol::messages::add_raft_voter::{self, AddRaftVoterRequest};
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use klamm_protocol::messages::update_raft_voter::{
    self, KRaftVersionFeature, UpdateRaftVoterRequest,
};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_testkit::describe_quorum_request;

use crate::{CONTROLLER, Context};

/// A nonexistent node.
const OTHER: i32 = 200;
/// A nonexistent directory.
const STRANGE: Uuid = Uuid::from_bytes([7; 16]);
/// The upgrade types of a feature update.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;
/// A port without a listener.
const NOWHERE: u16 = 1;

/// The quorum's description of itself.
struct Quorum<'a> {
    cluster: &'a Cluster,
    wire: Wire,
    port: u16,
    epoch: i32,
    /// The directory of the only voter.
    directory: Uuid,
    /// The directory id that the quorum reports: zero for a static quorum.
    described: Uuid,
    transcript: String,
}

impl<'a> Quorum<'a> {
    fn of(cluster: &'a Cluster) -> Self {
        let address = cluster.controller(CONTROLLER);
        let (_, port) = address.rsplit_once(':').unwrap();
        let mut quorum = Self {
            cluster,
            wire: Wire::connect(&address),
            port: port.parse().unwrap(),
            epoch: -1,
            directory: directory_id(&cluster.data_dir(CONTROLLER)).parse().unwrap(),
            described: Uuid::ZERO,
            transcript: String::new(),
        };
        quorum.describe();
        quorum
    }

    fn describe(&mut self) {
        let response = self.wire.call(2, &describe_quorum_request());
        let partition = &response.topics[0].partitions[0];
        assert_eq!(partition.current_voters.len(), 1, "{response:?}");
        self.epoch = partition.leader_epoch;
        self.described = partition.current_voters[0].replica_directory_id;
    }

    fn note(&mut self, what: &str, code: i16) {
        writeln!(self.transcript, "{what}: {}", ErrorCode(code)).unwrap();
    }

    fn add(&mut self, what: &str, change: impl Fn(&mut AddRaftVoterRequest)) {
        let mut request = AddRaftVoterRequest {
            cluster_id: Some(self.cluster.id().into()),
            timeout_ms: 5_000,
            voter_id: OTHER,
            voter_directory_id: STRANGE,
            listeners: vec![add_raft_voter::Listener {
                name: "CONTROLLER".into(),
                host: "127.0.0.1".into(),
                port: NOWHERE,
                ..Default::default()
            }],
            ..Default::default()
        };
        change(&mut request);
        let response = self.wire.call(1, &request);
        self.note(&format!("add {what}"), response.error_code);
    }

    fn remove(&mut self, what: &str, change: impl Fn(&mut RemoveRaftVoterRequest)) {
        let mut request = RemoveRaftVoterRequest {
            cluster_id: Some(self.cluster.id().into()),
            voter_id: OTHER,
            voter_directory_id: STRANGE,
            ..Default::default()
        };
        change(&mut request);
        let response = self.wire.call(0, &request);
        self.note(&format!("remove {what}"), response.error_code);
    }

    /// An update of the only voter that changes nothing.
    fn update(&mut self, what: &str, change: impl Fn(&mut UpdateRaftVoterRequest)) {
        let mut request = UpdateRaftVoterRequest {
            cluster_id: Some(self.cluster.id().into()),
            current_leader_epoch: self.epoch,
            voter_id: CONTROLLER as i32,
            voter_directory_id: self.directory,
            listeners: vec![update_raft_voter::Listener {
                name: "CONTROLLER".into(),
                host: "127.0.0.1".into(),
                port: self.port,
                ..Default::default()
            }],
            k_raft_version_feature: KRaftVersionFeature {
                max_supported_version: 1,
                ..Default::default()
            },
            ..Default::default()
        };
        change(&mut request);
        let response = self.wire.call(0, &request);
        let leader = &response.current_leader;
        let is_right = (leader.leader_id, leader.leader_epoch, leader.port)
            == (CONTROLLER as i32, self.epoch, i32::from(self.port));
        let code = ErrorCode(response.error_code);
        let leader = if is_right { "leader" } else { "no leader" };
        writeln!(self.transcript, "update {what}: {code}, {leader}").unwrap();
    }

    /// An update of the level of `kraft.version`.
    fn level(&mut self, level: i16, upgrade_type: i8, validate_only: bool) {
        let request = UpdateFeaturesRequest {
            timeout_ms: 10_000,
            feature_updates: vec![FeatureUpdateKey {
                feature: "kraft.version".into(),
                max_version_level: level,
                upgrade_type,
                ..Default::default()
            }],
            validate_only,
            ..Default::default()
        };
        let response = self.wire.call(2, &request);
        let check = if validate_only { ", only a check" } else { "" };
        let what = format!("kraft.version {level} by {upgrade_type}{check}");
        self.note(&what, response.error_code);
    }

    /// Sends every kind of request that leaves the voter set unchanged.
    fn send_all_requests(&mut self) -> String {
        let (own, port) = (CONTROLLER as i32, self.port);
        let directory = self.directory;
        let other_cluster = "AAAAAAAAAAAAAAAAAAAAAQ";
        self.add("of another cluster", |r| {
            r.cluster_id = Some(other_cluster.into())
        });
        self.add("without an id", |r| r.voter_id = -1);
        self.add("without a directory", |r| r.voter_directory_id = Uuid::ZERO);
        self.add("without an endpoint", |r| r.listeners.clear());
        self.add("with another endpoint", |r| {
            r.listeners[0].name = "ELSE".into()
        });
        self.add("the voter", |r| {
            (r.voter_id, r.voter_directory_id) = (own, directory)
        });
        self.add("the voter with another directory", |r| r.voter_id = own);
        self.add("an absent node", |_| {});
        self.add("an absent node without a cluster id", |r| {
            r.cluster_id = None
        });
        self.add("a node that never fetched", |r| r.listeners[0].port = port);
        self.remove("of another cluster", |r| {
            r.cluster_id = Some(other_cluster.into())
        });
        self.remove("without an id", |r| r.voter_id = -1);
        self.remove("without a directory", |r| r.voter_directory_id = Uuid::ZERO);
        self.remove("a non-voter", |_| {});
        self.remove("the voter with another directory", |r| r.voter_id = own);
        self.update("of another cluster", |r| {
            r.cluster_id = Some(other_cluster.into())
        });
        self.update("in an earlier epoch", |r| r.current_leader_epoch -= 1);
        self.update("in a later epoch", |r| r.current_leader_epoch += 1);
        self.update("without an id", |r| r.voter_id = -1);
        self.update("without a directory", |r| r.voter_directory_id = Uuid::ZERO);
        self.update("without an endpoint", |r| r.listeners.clear());
        self.update("with another endpoint", |r| {
            r.listeners[0].name = "ELSE".into()
        });
        self.update("with levels turned around", |r| {
            r.k_raft_version_feature.min_supported_version = 2;
        });
        self.update("with a negative level", |r| {
            r.k_raft_version_feature.min_supported_version = -1;
        });
        self.take()
    }

    /// The responses so far.
    fn take(&mut self) -> String {
        std::mem::take(&mut self.transcript)
    }
}

/// A dynamic quorum, whose voters are in the log.
pub(crate) fn dynamic(context: &mut Context) {
    let spec = Spec::separate(1, 0).dynamic_quorum();
    let cluster = spec.controllers(context.program.clone()).start();
    let mut quorum = Quorum::of(&cluster);
    in_the_log().assert_eq(&quorum.send_all_requests());
    quorum.update("a non-voter", |r| r.voter_id = OTHER);
    quorum.update("with another directory", |r| {
        r.voter_directory_id = STRANGE;
    });
    quorum.update("without the level", |r| {
        r.k_raft_version_feature.max_supported_version = 0;
    });
    expect![[r#"
        update a non-voter: VOTER_NOT_FOUND (127), leader
        update with another directory: VOTER_NOT_FOUND (127), leader
        update without the level: INVALID_REQUEST (42), leader
    "#]]
    .assert_eq(&quorum.take());
    if let Program::Apache = context.program {
        // Apache Kafka's active controller closes the connection on an update of itself.
        return;
    }
    quorum.update("with what it is", |_| {});
    quorum.update("with more levels", |r| {
        r.k_raft_version_feature.max_supported_version = 2;
    });
    quorum.update("with what it is", |_| {});
    expect![[r#"
        update with what it is: NONE (0), leader
        update with more levels: NONE (0), leader
        update with what it is: NONE (0), leader
    "#]]
    .assert_eq(&quorum.take());
}

fn in_the_log() -> Expect {
    expect![[r#"
        add of another cluster: INCONSISTENT_CLUSTER_ID (104)
        add without an id: INVALID_REQUEST (42)
        add without a directory: INVALID_REQUEST (42)
        add without an endpoint: INVALID_REQUEST (42)
        add with another endpoint: INVALID_REQUEST (42)
        add the voter: DUPLICATE_VOTER (126)
        add the voter with another directory: DUPLICATE_VOTER (126)
        add an absent node: REQUEST_TIMED_OUT (7)
        add an absent node without a cluster id: REQUEST_TIMED_OUT (7)
        add a node that never fetched: REQUEST_TIMED_OUT (7)
        remove of another cluster: INCONSISTENT_CLUSTER_ID (104)
        remove without an id: INVALID_REQUEST (42)
        remove without a directory: INVALID_REQUEST (42)
        remove a non-voter: VOTER_NOT_FOUND (127)
        remove the voter with another directory: VOTER_NOT_FOUND (127)
        update of another cluster: INCONSISTENT_CLUSTER_ID (104), leader
        update in an earlier epoch: FENCED_LEADER_EPOCH (74), leader
        update in a later epoch: UNKNOWN_LEADER_EPOCH (75), leader
        update without an id: INVALID_REQUEST (42), leader
        update without a directory: INVALID_REQUEST (42), leader
        update without an endpoint: INVALID_REQUEST (42), leader
        update with another endpoint: INVALID_REQUEST (42), leader
        update with levels turned around: INVALID_REQUEST (42), leader
        update with a negative level: INVALID_REQUEST (42), leader
    "#]]
}

/// A static quorum and, with klamm's controller, the `kraft.version` upgrade that writes its voters
/// to the log.
pub(crate) fn configured(context: &mut Context) {
    let spec = Spec::separate(1, 0).controllers(context.program.clone());
    let cluster = spec.start();
    let mut quorum = Quorum::of(&cluster);
    assert_eq!(quorum.described, Uuid::ZERO);
    expect![[r#"
        add of another cluster: INCONSISTENT_CLUSTER_ID (104)
        add without an id: INVALID_REQUEST (42)
        add without a directory: INVALID_REQUEST (42)
        add without an endpoint: INVALID_REQUEST (42)
        add with another endpoint: INVALID_REQUEST (42)
        add the voter: UNSUPPORTED_VERSION (35)
        add the voter with another directory: UNSUPPORTED_VERSION (35)
        add an absent node: UNSUPPORTED_VERSION (35)
        add an absent node without a cluster id: UNSUPPORTED_VERSION (35)
        add a node that never fetched: UNSUPPORTED_VERSION (35)
        remove of another cluster: INCONSISTENT_CLUSTER_ID (104)
        remove without an id: INVALID_REQUEST (42)
        remove without a directory: INVALID_REQUEST (42)
        remove a non-voter: UNSUPPORTED_VERSION (35)
        remove the voter with another directory: UNSUPPORTED_VERSION (35)
        update of another cluster: INCONSISTENT_CLUSTER_ID (104), leader
        update in an earlier epoch: FENCED_LEADER_EPOCH (74), leader
        update in a later epoch: UNKNOWN_LEADER_EPOCH (75), leader
        update without an id: INVALID_REQUEST (42), leader
        update without a directory: INVALID_REQUEST (42), leader
        update without an endpoint: INVALID_REQUEST (42), leader
        update with another endpoint: INVALID_REQUEST (42), leader
        update with levels turned around: INVALID_REQUEST (42), leader
        update with a negative level: INVALID_REQUEST (42), leader
    "#]]
    .assert_eq(&quorum.send_all_requests());
    if let Program::Apache = context.program {
        return;
    }
    quorum.level(0, UPGRADE, false);
    quorum.level(1, SAFE_DOWNGRADE, false);
    quorum.level(2, UPGRADE, false);
    quorum.level(1, UPGRADE, true);
    quorum.describe();
    assert_eq!(
        quorum.described,
        Uuid::ZERO,
        "validation must not change the quorum"
    );
    quorum.level(1, UPGRADE, false);
    quorum.describe();
    assert_eq!(quorum.described, quorum.directory);
    quorum.level(1, UPGRADE, false);
    quorum.level(0, UNSAFE_DOWNGRADE, false);
    expect![[r#"
        kraft.version 0 by 1: NONE (0)
        kraft.version 1 by 2: INVALID_UPDATE_VERSION (95)
        kraft.version 2 by 1: INVALID_UPDATE_VERSION (95)
        kraft.version 1 by 1, only a check: NONE (0)
        kraft.version 1 by 1: NONE (0)
        kraft.version 1 by 1: NONE (0)
        kraft.version 0 by 3: INVALID_UPDATE_VERSION (95)
    "#]]
    .assert_eq(&quorum.take());
    in_the_log().assert_eq(&quorum.send_all_requests());
}
