//! End-to-end tests of `klamm controller`: startup, shutdown and crash recovery.

use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_net::{Connection, ConnectionOptions, NetError, ServerAddress, TcpConnector};
use klamm_protocol::Request;
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::{Signal, finish, klamm, signal, start};

const PATIENCE: Duration = Duration::from_secs(60);
/// The number of times that the controller is killed.
const KILLS: u64 = 20;
/// A dynamic config that does not affect the controller.
const KEY: &str = "log.retention.ms";
/// The BROKER resource type of the config APIs.
const NODES: i8 = 4;

/// A formatted directory and a configuration.
struct Home {
    _dir: tempfile::TempDir,
    config: PathBuf,
}

impl Home {
    async fn new() -> Self {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        // Formatting needs a fixed voter port, but the listener binds an ephemeral one.
        let formatted = write(dir.path(), "format.properties", 1);
        let config = write(dir.path(), "server.properties", 0);
        let line = format!(
            "format --config {} --cluster-id AAAAAAAAAAAAAAAAAAAAAQ --standalone",
            formatted.display()
        );
        let finished = klamm(&line).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        Self { _dir: dir, config }
    }

    async fn start(&self) -> Controller {
        let mut child = start(&format!("controller --config {}", self.config.display()));
        let stderr = child.stderr.take().expect("stderr should be piped");
        let mut lines = BufReader::new(stderr).lines();
        let address = loop {
            let line = lines
                .next_line()
                .await
                .expect("failed to read klamm's stderr");
            let line = line.expect("controller should log its listener address");
            if let Some((_, address)) = line.split_once("listening node=100 address=") {
                break address.parse().expect("listener address should parse");
            }
        };
        // Drain stderr so that the pipe does not fill up.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Controller { child, address }
    }
}

fn write(dir: &Path, name: &str, port: u16) -> PathBuf {
    let file = dir.join(name);
    let text = format!(
        "node.id=100\n\
         process.roles=controller\n\
         listeners=CONTROLLER://127.0.0.1:{port}\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers=127.0.0.1:1\n\
         log.dirs={}\n",
        dir.join("data").display()
    );
    std::fs::write(&file, text).expect("failed to write the controller config file");
    file
}

struct Controller {
    child: Child,
    address: ServerAddress,
}

impl Controller {
    async fn connect(&self) -> Connection {
        let connector = TcpConnector { timeout: PATIENCE };
        let options = ConnectionOptions::default();
        let opened = Connection::open(&connector, &self.address, options, deadline()).await;
        opened.expect("failed to connect to the controller")
    }
}

fn deadline() -> Instant {
    Instant::now() + PATIENCE
}

async fn ask<R: Request>(connection: &Connection, request: &R) -> Result<R::Response, NetError> {
    let version = R::STABLE.max;
    connection
        .call(version, request, deadline(), |_| Duration::ZERO)
        .await
}

/// Sets the cluster-wide default of `KEY`.
async fn set(connection: &Connection, value: u64) -> Result<(), NetError> {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: NODES,
            configs: vec![AlterableConfig {
                name: KEY.into(),
                value: Some(value.to_string().as_str().into()),
                ..AlterableConfig::default()
            }],
            ..AlterConfigsResource::default()
        }],
        ..IncrementalAlterConfigsRequest::default()
    };
    let response = ask(connection, &request).await?;
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    Ok(())
}

/// Returns the cluster-wide default of `KEY`, or 0 if it is unset.
async fn value(connection: &Connection) -> u64 {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: NODES,
            ..DescribeConfigsResource::default()
        }],
        ..DescribeConfigsRequest::default()
    };
    let response = ask(connection, &request)
        .await
        .expect("DescribeConfigs should succeed");
    let configs = &response.results[0].configs;
    let config = configs.iter().find(|config| &*config.name == KEY);
    let value = config.and_then(|config| config.value.as_deref());
    value.map_or(0, |value| {
        value.parse().expect("config value should be an integer")
    })
}

#[tokio::test]
async fn acknowledged_config_changes_survive_a_sigkill_of_the_controller() {
    let home = Home::new().await;
    let (mut answered, mut sent) = (0, 0);
    for round in 0..KILLS {
        let mut controller = home.start().await;
        let connection = controller.connect().await;
        let found = value(&connection).await;
        assert!(
            answered <= found && found <= sent,
            "config value {found} after the restart must be between the last acknowledged \
             ({answered}) and the last sent ({sent})"
        );
        (answered, sent) = (found, found);
        // The requests share one connection, so the controller applies them in order.
        let mut changes = JoinSet::new();
        for _ in 0..10 {
            sent += 1;
            let (connection, value) = (connection.clone(), sent);
            changes.spawn(async move { set(&connection, value).await.map(|()| value) });
        }
        let mut count = 0;
        while let Some(change) = changes.join_next().await {
            if let Ok(value) = change.expect("request task should not panic") {
                answered = answered.max(value);
                count += 1;
            }
            if count == 1 + round % 7 {
                controller
                    .child
                    .kill()
                    .await
                    .expect("SIGKILL should be delivered");
            }
        }
    }
    assert!(answered >= KILLS);
}

#[tokio::test]
async fn controller_keeps_dynamic_configs_when_restarted_after_sigterm_or_sigint() {
    let home = Home::new().await;
    for name in [Signal::TERM, Signal::INT] {
        let controller = home.start().await;
        set(&controller.connect().await, 7)
            .await
            .expect("IncrementalAlterConfigs should succeed");
        signal(&controller.child, name);
        let finished = finish(controller.child).await;
        assert_eq!(finished.code, Some(0), "{name:?}\n{finished}");
    }
    let controller = home.start().await;
    assert_eq!(value(&controller.connect().await).await, 7);
}

#[tokio::test]
async fn controller_startup_reports_an_invalid_config_or_an_unformatted_directory() {
    let finished = klamm("controller --config /nonexistent").await;
    assert_eq!(finished.code, Some(2), "{finished}");
    assert!(
        finished
            .stderr
            .contains("check the path given with --config"),
        "{finished}"
    );

    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let config = write(dir.path(), "server.properties", 0);
    for has_directory in [false, true] {
        if has_directory {
            std::fs::create_dir(dir.path().join("data"))
                .expect("failed to create the data directory");
        }
        let finished = klamm(&format!("controller --config {}", config.display())).await;
        assert_eq!(finished.code, Some(1), "{finished}");
        assert!(
            finished
                .stderr
                .contains("is not formatted: run klamm format first"),
            "{finished}"
        );
    }

    std::fs::write(&config, "node.id=x\n").expect("failed to write the controller config file");
    let finished = klamm(&format!("controller --config {}", config.display())).await;
    assert_eq!(finished.code, Some(2), "{finished}");
    assert!(finished.stderr.contains("node.id"), "{finished}");
}
