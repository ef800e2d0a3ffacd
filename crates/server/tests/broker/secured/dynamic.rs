//! Key stores and trust stores in dynamic configs.
//!
//! `637cdc60` is the directory of a dedicated controller of that release, and must never be
//! regenerated. The release stored these configs for node 1 without applying them: a missing file
//! as the trust store of the listener CONTROLLER, and an unrelated inline CA as that of ADMIN.

use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::*;
use crate::fixture::copy_dir;

const IGNORED: &str = "klamm.ignored.dynamic.security.configs";
const CONTROLLER_TRUST: &str = "listener.name.controller.ssl.truststore.location";
const BROKER_TRUST: &str = "listener.name.tls.ssl.truststore.location";

const CONTROLLER: &str = "process.roles=controller
    listeners=CONTROLLER://127.0.0.1:0,ADMIN://127.0.0.1:0
    controller.listener.names=CONTROLLER,ADMIN
    listener.security.protocol.map=CONTROLLER:SSL,ADMIN:SSL
    ssl.principal.mapping.rules=DEFAULT\n";

impl Files {
    async fn try_start(&self, more: &str) -> Result<ServerNode, String> {
        let (settings, _) = ServerSettings::read_secured(&self.node_properties(more)).unwrap();
        let started = ServerNode::start_secured(settings).await;
        let mut node = started.map_err(|error| error.to_string())?;
        if let Err(error) = node.ready().await {
            node.stop().await.unwrap();
            return Err(error.to_string());
        }
        Ok(node)
    }

    /// The clients that a listener admits. Only the CA of `alice` is in the node's file.
    async fn admitted(&self, port: u16) -> Vec<&'static str> {
        let mut admitted = Vec::new();
        for name in ["alice", "other"] {
            admitted.extend(self.connect(port, &certificate(name)).await.map(|_| name));
        }
        admitted
    }

    /// Sets a config of `node`, or deletes it if `value` is `None`.
    async fn alter(&self, admin: &Client, node: i32, key: &str, value: Option<&str>) {
        assert_eq!(
            self.try_alter(admin, node, key, value).await,
            ErrorCode::NONE
        );
    }

    async fn try_alter(
        &self,
        admin: &Client,
        node: i32,
        key: &str,
        value: Option<&str>,
    ) -> ErrorCode {
        let value = value.map(|value| value.replace("DIR", self.0.path().to_str().unwrap()));
        let config = AlterableConfig {
            name: key.into(),
            config_operation: i8::from(value.is_none()),
            value: value.as_deref().map(Into::into),
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: 4,
                resource_name: node.to_string().as_str().into(),
                configs: vec![config],
                ..Default::default()
            }],
            ..Default::default()
        };
        ErrorCode(admin.call(&request).await.responses[0].error_code)
    }
}

fn controller_port(node: &ServerNode, listener: usize) -> u16 {
    node.controller_addresses()[listener].port()
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_applies_dynamic_keystores_and_truststores_before_it_has_a_quorum() {
    let files = Files::new();
    files.format("");
    let node = files.try_start(CONTROLLER).await.unwrap();
    let port = controller_port(&node, 0);
    let admin = files.connect(port, &certificate("alice")).await.unwrap();
    for (value, expected) in [
        (Some("DIR/other.ca"), "other"),
        (Some("DIR/missing"), "other"),
        (None, "alice"),
        (Some("DIR/other.ca"), "other"),
    ] {
        files.alter(&admin, 1, CONTROLLER_TRUST, value).await;
        assert_eq!(
            files.admitted(port).await,
            [expected],
            "wrong clients accepted with the truststore {value:?}"
        );
    }
    assert_eq!(files.admitted(controller_port(&node, 1)).await, ["alice"]);
    let key_store = "listener.name.admin.ssl.keystore.location";
    files.alter(&admin, 1, key_store, Some("DIR/bob.pem")).await;
    node.stop().await.unwrap();

    // The other voter never responds, so the controller never replays its log.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let more = format!("{CONTROLLER}controller.quorum.voters=1@{address},2@{address}");
    let node = files.try_start(&more).await.unwrap();
    assert_eq!(files.admitted(controller_port(&node, 0)).await, ["other"]);
    let client = certificate("alice") + "ssl.truststore.location=DIR/bob.ca";
    let port = controller_port(&node, 1);
    files.connect(port, &client).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_applies_a_dynamic_truststore_before_it_serves_clients() {
    let files = Files::new();
    let combined = files.start("").await;
    let client = login("node", "hunter2", false) + "security.protocol=SASL_PLAINTEXT";
    let controller = controller_port(&combined, 0);
    let admin = files.connect(controller, &client).await.unwrap();
    let trust = async |node, value| files.alter(&admin, node, BROKER_TRUST, value).await;
    trust(1, Some("DIR/other.ca")).await;
    assert_eq!(files.admitted(port(&combined, TLS)).await, ["other"]);

    let more = format!(
        "node.id=2\nprocess.roles=broker\nlog.dirs=DIR/2\nlisteners=TLS://127.0.0.1:0
        controller.quorum.voters=1@127.0.0.1:{controller}"
    );
    files.format(&more);
    let broker = files.try_start(&more).await.unwrap();
    broker.stop().await.unwrap();

    // The broker is down, so it learns this change only when it catches up.
    trust(2, Some("DIR/other.ca")).await;
    let broker = files.try_start(&more).await.unwrap();
    assert_eq!(files.admitted(port(&broker, TLS)).await, ["other"]);

    trust(2, None).await;
    let is_applied = async || files.admitted(port(&broker, TLS)).await == ["alice"];
    eventually("the deletion to be applied", is_applied).await;
    broker.stop().await.unwrap();

    trust(2, Some("DIR/missing")).await;
    // The second attempt finds the config in the broker's own log.
    for _ in 0..2 {
        let error = files.try_start(&more).await.unwrap_err();
        let names_override = error.contains(&format!("{IGNORED}={BROKER_TRUST} "));
        assert!(
            names_override && !error.contains("disk"),
            "the error must explain how to ignore the config and not blame the disk: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_rejects_a_dynamic_keystore_or_truststore_that_fails_to_load() {
    let files = Files::new();
    let node = files.start("").await;
    let port = port(&node, TLS);
    let admin = files.connect(port, &certificate("alice")).await.unwrap();
    let key_store = "listener.name.tls.ssl.keystore.location";
    for (key, value) in [
        (BROKER_TRUST, "DIR/missing"),
        (BROKER_TRUST, "${file:DIR/file:key}"),
        (key_store, "DIR/other.ca"),
        (key_store, "DIR/expired.pem"),
        ("listener.name.sasl.ssl.keystore.type", "BCFKS"),
    ] {
        let code = files.try_alter(&admin, 1, key, Some(value)).await;
        assert_eq!(
            code,
            ErrorCode::INVALID_REQUEST,
            "altering {key}={value} must fail with INVALID_REQUEST"
        );
    }
    for (value, expected) in [(Some("DIR/other.ca"), "other"), (None, "alice")] {
        files.alter(&admin, 1, BROKER_TRUST, value).await;
        assert_eq!(files.admitted(port).await, [expected]);
    }
    node.stop().await.unwrap();
    files.try_start("").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_fails_if_dynamic_ssl_client_auth_conflicts_with_the_static_config() {
    let files = Files::new();
    files.format("");
    let open = format!("{CONTROLLER}ssl.client.auth=none");
    let node = files.try_start(&open).await.unwrap();
    let admin = files.connect(controller_port(&node, 0), "").await.unwrap();
    let key = "listener.name.admin.ssl.client.auth";
    files.alter(&admin, 1, key, Some("required")).await;
    node.stop().await.unwrap();

    let error = files.try_start(&open).await.unwrap_err();
    assert!(
        error.contains(&format!("{IGNORED}={key} ")),
        "the error must explain how to ignore the dynamic config: {error}"
    );
    files.try_start(CONTROLLER).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_applies_dynamic_ssl_configs_stored_by_release_637cdc60() {
    let files = Files::new();
    copy_dir("broker/secured/637cdc60", &files.0.path().join("data"));
    let ignore = format!("{IGNORED}={CONTROLLER_TRUST}");
    let error = files.try_start(CONTROLLER).await.unwrap_err();
    assert!(
        error.contains(&format!("{ignore} ")),
        "the error must explain how to ignore the dynamic config: {error}"
    );

    let more = format!("{CONTROLLER}{ignore}");
    let node = files.try_start(&more).await.unwrap();
    assert!(files.admitted(controller_port(&node, 1)).await.is_empty());
    let port = controller_port(&node, 0);
    let admin = files.connect(port, &certificate("alice")).await.unwrap();
    files.alter(&admin, 1, CONTROLLER_TRUST, None).await;
    node.stop().await.unwrap();

    let node = files.try_start(CONTROLLER).await.unwrap();
    assert_eq!(files.admitted(controller_port(&node, 0)).await, ["alice"]);
}
