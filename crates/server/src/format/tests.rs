use std::path::Path;

use expect_test::{Expect, expect};
use klamm_config::Properties;
use klamm_log::{OsDir, SnapshotId, Snapshots};
use klamm_protocol::records::{Batch, Batches, ControlKey, DecompressLimit};
use tempfile::TempDir;

use super::*;

mod directories;
mod levels;

const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const OTHER_CLUSTER: &str = "W2X7vRaMSHauCfKw7b_Z8Q";
const NOW_MS: i64 = 1_700_000_000_000;

/// A node with directories under a temporary directory.
struct Fixture {
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        Self { dir }
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.dir.path().join(name)
    }

    /// A controller with directories `a` and `b` and the extra properties `more`.
    fn node(&self, more: &str) -> NodeSettings {
        let (a, b) = (self.path("a"), self.path("b"));
        let text = format!(
            "node.id=1\nprocess.roles=controller\ncontroller.listener.names=CONTROLLER\n\
             listeners=CONTROLLER://localhost:9093\nlog.dirs={},{}\n\
             controller.quorum.bootstrap.servers=localhost:9093\n{more}\n",
            a.display(),
            b.display()
        );
        let properties = Properties::parse("server.properties", &text)
            .expect("the test's server.properties should parse");
        NodeSettings::read(&properties)
            .expect("the node settings should be valid")
            .0
    }

    fn broker(&self) -> NodeSettings {
        self.node("process.roles=broker\nlisteners=PLAINTEXT://localhost:9092")
    }

    fn format(&self, node: &NodeSettings, request: &Request) -> Result<Plan, FormatError> {
        let plan = Plan::new(node, request)?;
        plan.carry_out(NOW_MS)?;
        Ok(plan)
    }

    /// The records of the bootstrap snapshot, as text.
    fn checkpoint(&self, name: &str) -> Vec<String> {
        let dir = OsDir::open(&self.path(name).join("__cluster_metadata-0"))
            .expect("failed to open the metadata log directory");
        let snapshots = Snapshots::open(dir).expect("failed to list the snapshots");
        let snapshot = snapshots
            .read(SnapshotId::BOOTSTRAP)
            .expect("failed to open the bootstrap snapshot");
        let bytes = snapshot
            .expect("the bootstrap snapshot should exist")
            .bytes(0, usize::MAX)
            .expect("failed to read the bootstrap snapshot");
        let mut said = Vec::new();
        for batch in Batches::new(bytes) {
            let Batch::V2(batch) = batch.expect("the snapshot batch should decode") else {
                panic!("expected a v2 record batch, got a legacy one")
            };
            let header = *batch.header();
            assert_eq!(header.partition_leader_epoch.0, 0);
            for record in &batch
                .records(DecompressLimit::DEFAULT)
                .expect("failed to read the batch's records")
            {
                let record = record.expect("the snapshot record should decode");
                let value = record
                    .value_bytes()
                    .expect("each bootstrap snapshot record should have a value");
                let what = if header.attributes.is_control() {
                    let kind = ControlKey::parse(record.key())
                        .expect("the control record key should parse")
                        .kind;
                    format!("{kind}")
                } else {
                    match klamm_metadata::Record::decode(&value)
                        .expect("the metadata record should decode")
                    {
                        Record::FeatureLevel(level) => {
                            format!("{}={}", level.name, level.feature_level)
                        }
                        Record::UserScramCredential(user) => format!("user {}", user.name),
                        other => panic!("unexpected record in the bootstrap snapshot: {other:?}"),
                    }
                };
                said.push(format!("{} {what}", record.offset()));
            }
        }
        said
    }

    fn properties(&self, name: &str) -> klamm_log::MetaProperties {
        let dir = OsDir::open(&self.path(name)).expect("failed to open the log directory");
        let read = klamm_log::MetaProperties::read(&*dir).expect("failed to read meta.properties");
        read.expect("meta.properties should exist")
    }

    fn write(&self, name: &str, text: &str) {
        use std::fs;
        let path = self.path(name);
        fs::create_dir_all(
            path.parent()
                .expect("the test file's path should have a parent directory"),
        )
        .expect("failed to create the test file's parent directory");
        fs::write(path, text).expect("failed to write the test file into the log directory");
    }
}

fn standalone() -> Request {
    Request {
        cluster_id: CLUSTER.to_owned(),
        release: None,
        features: Vec::new(),
        quorum: InitialQuorum::Standalone,
        scram: Vec::new(),
        ignore_formatted: false,
    }
}

fn with(quorum: InitialQuorum) -> Request {
    Request {
        quorum,
        ..standalone()
    }
}

fn beginning(plan: Plan) -> Beginning {
    plan.beginning
        .expect("the storage format plan should include bootstrap metadata")
}

fn feature(text: &str) -> FeatureLevel {
    text.parse().expect("the feature level should parse")
}

fn refused(node: &NodeSettings, request: &Request, fixture: &Fixture, expected: &Expect) {
    let error = fixture
        .format(node, request)
        .expect_err("storage formatting should fail");
    let root = fixture.dir.path().display().to_string();
    expected.assert_eq(&error.to_string().replace(&root, "DIR"));
}

#[test]
fn standalone_format_writes_meta_properties_and_a_bootstrap_snapshot_with_one_voter() {
    let fixture = Fixture::new();
    let plan = fixture.format(&fixture.node(""), &standalone());
    let plan = plan.expect("standalone storage formatting should succeed");
    let kinds: Vec<DirectoryKind> = plan.directories.iter().map(|dir| dir.kind).collect();
    let voter = DirectoryKind::DynamicMetadataVoter;
    assert_eq!(kinds, [voter, DirectoryKind::Data]);
    expect![[r#"
        [
            "0 SNAPSHOT_HEADER",
            "1 KRAFT_VERSION",
            "2 KRAFT_VOTERS",
            "3 metadata.version=33",
            "4 eligible.leader.replicas.version=1",
            "5 group.version=1",
            "6 share.version=2",
            "7 streams.version=1",
            "8 transaction.version=2",
            "9 SNAPSHOT_FOOTER",
        ]
    "#]]
    .assert_debug_eq(&fixture.checkpoint("a"));
    assert!(!fixture.path("b/__cluster_metadata-0").exists());
    let (a, b) = (fixture.properties("a"), fixture.properties("b"));
    assert_eq!(a.cluster_id, CLUSTER);
    assert_eq!(a.node_id, BrokerId(1));
    assert_ne!(a.directory_id, b.directory_id);
    let voters = beginning(plan)
        .voters
        .expect("the bootstrap metadata should list the voters");
    let voter = voters.voter(BrokerId(1)).expect("node 1 should be a voter");
    assert_eq!(voter.key.directory, a.directory_id);
    let endpoints: Vec<String> = voter
        .endpoints
        .iter()
        .map(|(name, endpoint)| format!("{name}://{endpoint}"))
        .collect();
    assert_eq!(endpoints, ["CONTROLLER://localhost:9093"]);
}

#[test]
fn format_writes_no_voter_records_for_a_static_quorum() {
    let fixture = Fixture::new();
    let node = fixture.node("controller.quorum.voters=1@localhost:9093");
    let plan = fixture.format(&node, &with(InitialQuorum::Unsaid));
    assert!(
        !beginning(plan.expect("storage formatting for a static quorum should succeed")).dynamic
    );
    let said = fixture.checkpoint("a");
    assert_eq!(said[..2], ["0 SNAPSHOT_HEADER", "1 metadata.version=33"]);

    for quorum in [
        InitialQuorum::Standalone,
        InitialQuorum::Controllers(Vec::new()),
    ] {
        let error = Plan::new(&node, &with(quorum))
            .expect_err("a static quorum must reject initial voters");
        assert!(
            matches!(error, FormatError::VotersAreStatic),
            "a static quorum must reject initial voters, but the error is: {error}"
        );
    }
    let error = Plan::new(&fixture.node(""), &with(InitialQuorum::Unsaid));
    assert!(matches!(error, Err(FormatError::VotersUnsaid)));
}

#[test]
fn format_writes_the_initial_controllers_as_voters_to_the_bootstrap_snapshot() {
    let fixture = Fixture::new();
    let controllers = |text: &str| -> Vec<InitialController> {
        let each = text
            .split(' ')
            .map(|one| one.parse().expect("the initial controller should parse"));
        each.collect()
    };
    let three = "2@b:1:W2X7vRaMSHauCfKw7b_Z8Q 1@[::1]:2:X2X7vRaMSHauCfKw7b_Z8Q";
    let request = with(InitialQuorum::Controllers(controllers(three)));
    let plan = fixture
        .format(&fixture.node(""), &request)
        .expect("storage formatting with initial controllers should succeed");
    assert_eq!(
        beginning(plan)
            .voters
            .expect("the bootstrap metadata should list the voters")
            .len(),
        2
    );
    let id = fixture
        .properties("a")
        .directory_id
        .expect("meta.properties should have a directory id");
    assert_eq!(id.to_string(), "X2X7vRaMSHauCfKw7b_Z8Q");
    let said = fixture.checkpoint("a");
    assert_eq!(said[1..3], ["1 KRAFT_VERSION", "2 KRAFT_VOTERS"]);

    let others = with(InitialQuorum::Controllers(controllers(
        "2@b:1:W2X7vRaMSHauCfKw7b_Z8Q",
    )));
    let plan = Plan::new(&Fixture::new().node(""), &others)
        .expect("formatting a controller that is not an initial voter should be allowed");
    assert_eq!(plan.directories[0].kind, DirectoryKind::DynamicMetadata);

    let twice = "1@b:1:W2X7vRaMSHauCfKw7b_Z8Q 1@c:1:X2X7vRaMSHauCfKw7b_Z8Q";
    let request = with(InitialQuorum::Controllers(controllers(twice)));
    let error =
        Plan::new(&fixture.node(""), &request).expect_err("a duplicate node id must be rejected");
    assert!(matches!(
        error,
        FormatError::InitialControllerTwice(BrokerId(1))
    ));
    let twice = "1@b:1:W2X7vRaMSHauCfKw7b_Z8Q 2@c:1:W2X7vRaMSHauCfKw7b_Z8Q";
    let request = with(InitialQuorum::Controllers(controllers(twice)));
    let error = Plan::new(&fixture.node(""), &request)
        .expect_err("a duplicate directory id must be rejected");
    assert!(matches!(error, FormatError::InitialDirectoryTwice(_)));
}

#[test]
fn malformed_entry_in_the_initial_controllers_list_is_rejected() {
    for text in [
        "",
        "1",
        "1@localhost:9093",
        "x@localhost:9093:W2X7vRaMSHauCfKw7b_Z8Q",
        "-1@localhost:9093:W2X7vRaMSHauCfKw7b_Z8Q",
        "1@localhost:W2X7vRaMSHauCfKw7b_Z8Q",
        "1@localhost:0:W2X7vRaMSHauCfKw7b_Z8Q",
        "1@localhost:9093:short",
        "1@localhost:9093:AAAAAAAAAAAAAAAAAAAAAA",
    ] {
        assert!(
            text.parse::<InitialController>().is_err(),
            "the malformed initial controller {text} must be rejected"
        );
    }
}

#[test]
fn formatting_a_broker_writes_no_bootstrap_checkpoint() {
    let fixture = Fixture::new();
    let node = fixture.broker();
    fixture
        .format(&node, &with(InitialQuorum::Unsaid))
        .expect("formatting a broker's storage should succeed");
    assert!(!fixture.path("a/__cluster_metadata-0").exists());
    assert_eq!(fixture.properties("a").node_id, BrokerId(1));
    refused(
        &node,
        &standalone(),
        &fixture,
        &expect!["node 1 cannot be an initial voter: process.roles lacks controller"],
    );
}

#[test]
fn format_writes_scram_credentials_to_the_bootstrap_checkpoint() {
    let fixture = Fixture::new();
    let user = |text: &str| {
        text.parse::<NewScramCredential>()
            .expect("the SCRAM credential should parse")
    };
    let request = Request {
        scram: vec![
            user("SCRAM-SHA-512=[name=bob,password=x]"),
            user("SCRAM-SHA-256=[name=\"a,b\",password=x]"),
        ],
        ..standalone()
    };
    fixture
        .format(&fixture.node(""), &request)
        .expect("storage formatting with SCRAM credentials should succeed");
    let said = fixture.checkpoint("a").join(" ");
    assert!(
        said.contains("9 user bob 10 user a,b 11 SNAPSHOT_FOOTER"),
        "the bootstrap snapshot must end with both SCRAM users: {said}"
    );

    let old = Request {
        release: Some("3.4".parse().expect("the release version should parse")),
        ..request.clone()
    };
    let fixture = Fixture::new();
    refused(
        &fixture.node(""),
        &old,
        &fixture,
        &expect!["SCRAM credentials require metadata.version 3.5-IV2 or later, not 3.4-IV0"],
    );
    let twice = Request {
        scram: vec![request.scram[0].clone(), request.scram[0].clone()],
        ..request
    };
    refused(
        &fixture.node(""),
        &twice,
        &fixture,
        &expect!["user bob has more than one SCRAM-SHA-512 credential"],
    );
}

#[test]
fn standalone_format_rejects_a_controller_listener_with_port_0() {
    let fixture = Fixture::new();
    let node = fixture.node("listeners=CONTROLLER://localhost:0");
    refused(
        &node,
        &standalone(),
        &fixture,
        &expect![
            "listener CONTROLLER has port 0, but a voter must advertise a fixed port; set one in listeners or advertised.listeners"
        ],
    );
    let everywhere = fixture.node("listeners=CONTROLLER://:9093");
    let plan = Plan::new(&everywhere, &standalone())
        .expect("standalone formatting should accept a wildcard controller listener");
    let voters = beginning(plan)
        .voters
        .expect("the bootstrap metadata should list the voters");
    let voter = voters.voter(BrokerId(1)).expect("node 1 should be a voter");
    let (_, endpoint) = voter
        .endpoints
        .iter()
        .next()
        .expect("the voter should have an endpoint");
    assert!(!endpoint.host.is_empty() && Path::new(&endpoint.host) != Path::new("0.0.0.0"));
}

#[test]
fn format_rejects_an_empty_cluster_id() {
    let fixture = Fixture::new();
    for cluster_id in ["", "  "] {
        let request = Request {
            cluster_id: cluster_id.to_owned(),
            ..standalone()
        };
        let error = Plan::new(&fixture.node(""), &request);
        assert!(matches!(error, Err(FormatError::NoClusterId)));
    }
}
