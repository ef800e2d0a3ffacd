//! A combined node with a mutual TLS listener and SCRAM listeners.

mod dynamic;

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine};
use klamm_config::Properties;
use klamm_net::{Connection, SecureConnector, ServerAddress, TcpConnector};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion,
};
use klamm_protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use klamm_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use klamm_security::ClientSecurity;
use klamm_security::server::LoopbackCertificates;
use klamm_server::format::{self, InitialQuorum, Plan};
use klamm_server::settings::{ControllerSettings, ServerSettings};
use klamm_server::{ControllerNode, ServerNode};
use klamm_testkit::{Client, TIMEOUT, eventually};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::fixture::CLUSTER_ID;
use crate::fixture::http::http_get;

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const TLS: usize = 0;
const SASL: usize = 1;

struct Files(TempDir);

impl Files {
    /// Writes `NAME.pem` and `NAME.ca` for each name. Nodes trust the CAs of `alice` and `bob`.
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        let mut trusted = Vec::new();
        for (name, days) in [
            ("node", 1),
            ("alice", 1),
            ("bob", 1),
            ("other", 1),
            ("expired", -1),
        ] {
            let generated = LoopbackCertificates::generate(name, None, days).unwrap();
            files.write(&format!("{name}.pem"), &generated.key_store);
            files.write(&format!("{name}.ca"), &generated.trust_store);
            if ["alice", "bob"].contains(&name) {
                trusted.extend(generated.trust_store);
            }
        }
        files.write("trusted", &trusted);
        files
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, content: &[u8]) {
        let staged = self.0.path().join("staged");
        fs::write(&staged, content).unwrap();
        fs::rename(staged, self.0.path().join(name)).unwrap();
    }

    fn properties(&self, text: &str) -> Properties {
        Properties::parse(
            "file",
            &text.replace("DIR", self.0.path().to_str().unwrap()),
        )
        .unwrap()
    }

    fn node_properties(&self, more: &str) -> Properties {
        self.properties(&format!(
            "node.id=1
            process.roles=broker,controller
            log.dirs=DIR/data
            listeners=TLS://127.0.0.1:0,SASL://127.0.0.1:0,CONTROLLER://127.0.0.1:0
            listener.security.protocol.map=TLS:SSL,SASL:SASL_SSL,CONTROLLER:SASL_PLAINTEXT
            controller.listener.names=CONTROLLER
            controller.quorum.voters=1@127.0.0.1:1
            inter.broker.listener.name=TLS
            delegation.token.secret.key=hunter2
            ssl.keystore.location=DIR/node.pem
            ssl.truststore.location=DIR/trusted
            ssl.client.auth=required
            ssl.principal.mapping.rules=RULE:CN=(alice|other)/$1/U
            sasl.enabled.mechanisms=SCRAM-SHA-256
            sasl.mechanism.controller.protocol=SCRAM-SHA-256
            listener.name.controller.scram-sha-256.sasl.jaas.config={SCRAM} username=node password=hunter2;
            {more}"
        ))
    }

    fn format(&self, more: &str) {
        let user = |name| {
            format!("SCRAM-SHA-256=[name={name},password=hunter2]")
                .parse()
                .unwrap()
        };
        let request = format::Request {
            cluster_id: CLUSTER_ID.into(),
            release: None,
            features: ["share.version=0", "streams.version=0"]
                .map(|level| level.parse().unwrap())
                .into(),
            quorum: InitialQuorum::Unsaid,
            scram: vec![user("node"), user("carol")],
            ignore_formatted: true,
        };
        let (settings, _) = ServerSettings::read_secured(&self.node_properties(more)).unwrap();
        Plan::new(settings.node(), &request)
            .unwrap()
            .carry_out(1)
            .unwrap();
    }

    async fn start(&self, more: &str) -> ServerNode {
        self.format("");
        let (settings, warnings) =
            ServerSettings::read_secured(&self.node_properties(more)).unwrap();
        assert_eq!(warnings, []);
        assert!(!format!("{settings:?}").contains("hunter2"));
        let mut node = ServerNode::start_secured(settings).await.unwrap();
        node.ready().await.unwrap();
        node
    }

    async fn connect(&self, port: u16, client: &str) -> Result<Client, String> {
        let text = format!("security.protocol=SSL\nssl.truststore.location=DIR/node.ca\n{client}");
        let (security, _) = ClientSecurity::from_properties(&self.properties(&text)).unwrap();
        let connector = SecureConnector::new(TcpConnector::default(), security);
        let address = ServerAddress::new("127.0.0.1", port);
        let opened = Connection::open_negotiated(
            &connector,
            &address,
            &Default::default(),
            Instant::now() + TIMEOUT,
        )
        .await;
        opened
            .map(|(connection, _)| connection.into())
            .map_err(|error| error.to_string())
    }
}

fn port(node: &ServerNode, listener: usize) -> u16 {
    node.broker_addresses()[listener].port()
}

fn certificate(name: &str) -> String {
    format!("ssl.keystore.location=DIR/{name}.pem\n")
}

fn login(name: &str, password: &str, is_token: bool) -> String {
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256
        sasl.jaas.config={SCRAM} username='{name}' password='{password}' tokenauth={is_token};\n"
    )
}

/// The response names the principal that the controller received.
async fn create_token(connection: &Client, max_lifetime_ms: i64) -> CreateDelegationTokenResponse {
    let request = CreateDelegationTokenRequest {
        owner_principal_type: None,
        owner_principal_name: None,
        max_lifetime_ms,
        ..Default::default()
    };
    connection.call(&request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn principal_comes_from_the_tls_certificate_or_the_sasl_login() {
    let files = Files::new();
    let node = files.start("ssl.client.auth=requested").await;
    for (listener, client, principal) in [
        (TLS, certificate("alice"), "ALICE"),
        (TLS, String::new(), "ANONYMOUS"),
        (
            SASL,
            certificate("alice") + &login("carol", "hunter2", false),
            "carol",
        ),
    ] {
        let connection = files.connect(port(&node, listener), &client).await.unwrap();
        let token = create_token(&connection, -1).await;
        assert_eq!(
            (&*token.principal_name, token.error_code == 0),
            (principal, principal != "ANONYMOUS")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn authentication_failure_error_includes_the_cause() {
    let files = Files::new();
    let node = files.start("").await;
    for (listener, client, cause) in [
        (TLS, String::new(), "requires a client certificate"),
        (TLS, certificate("other"), "rejected the client certificate"),
        // No mapping rule matches, which TLS cannot report.
        (TLS, certificate("bob"), "connection"),
        (
            TLS,
            certificate("alice") + &login("carol", "hunter2", false),
            "does not use SASL",
        ),
        (
            SASL,
            login("carol", "wrong", false),
            "invalid username or password",
        ),
        (
            SASL,
            login("unknown", "hunter2", false),
            "invalid username or password",
        ),
        (
            SASL,
            login("carol", "hunter2", true),
            "invalid username or password",
        ),
        (
            SASL,
            login("carol", "hunter2", false) + "sasl.mechanism=PLAIN",
            "one of: SCRAM-SHA-256",
        ),
    ] {
        let error = files
            .connect(port(&node, listener), &client)
            .await
            .unwrap_err();
        assert!(
            error.contains(cause),
            "the authentication error for {client} must include the cause: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delegation_token_authenticates_until_it_expires_and_cannot_create_tokens() {
    let files = Files::new();
    let node = files.start("").await;
    let owner = files
        .connect(port(&node, TLS), &certificate("alice"))
        .await
        .unwrap();
    let (expired, valid) = (
        create_token(&owner, 1).await,
        create_token(&owner, -1).await,
    );
    let all = DescribeDelegationTokenRequest {
        owners: None,
        ..Default::default()
    };
    eventually("the broker to describe the token", async || {
        let tokens = owner.call(&all).await.tokens;
        tokens.iter().any(|token| token.hmac == valid.hmac)
    })
    .await;
    let connect = async |id: &str, hmac: &[u8]| {
        files
            .connect(
                port(&node, SASL),
                &login(id, &BASE64_STANDARD.encode(hmac), true),
            )
            .await
    };
    let connection = connect(&valid.token_id, &valid.hmac).await.unwrap();
    assert_eq!(
        create_token(&connection, -1).await.error_code,
        ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.0
    );
    assert!(connect(&valid.token_id, &expired.hmac).await.is_err());
    let error = connect(&expired.token_id, &expired.hmac).await.unwrap_err();
    assert!(
        error.contains("has expired"),
        "the error must say that the token has expired: {error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_keystore_and_truststore_files_are_reloaded_only_if_they_are_valid() {
    let files = Files::new();
    let node = files.start("").await;
    let connect = async |client: &str| files.connect(port(&node, TLS), client).await;
    let established = connect(&certificate("alice")).await.unwrap();
    let renewed = files.read("bob.pem");
    for broken in [
        &[][..],
        &renewed[..renewed.len() / 2],
        &files.read("bob.ca"),
        &files.read("expired.pem"),
    ] {
        files.write("node.pem", broken);
        connect(&certificate("alice")).await.unwrap();
    }
    files.write("node.pem", &renewed);
    let trusting_renewed = |name| certificate(name) + "ssl.truststore.location=DIR/bob.ca";
    connect(&trusting_renewed("alice")).await.unwrap();
    files.write("trusted", &files.read("other.ca"));
    connect(&trusting_renewed("other")).await.unwrap();
    connect(&trusting_renewed("alice")).await.unwrap_err();
    assert_eq!(create_token(&established, -1).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_without_a_quorum_authenticates_scram_users_from_its_local_log() {
    let files = Files::new();
    // The other voter never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let properties = files.node_properties(&format!(
        "process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0
        controller.quorum.voters=1@{0},2@{0}",
        silent.local_addr().unwrap()
    ));
    let accepted_users = async || {
        let (settings, _) = ControllerSettings::read_secured(&properties).unwrap();
        let node = ControllerNode::start(settings).await.unwrap();
        let mut accepted = Vec::new();
        for user in ["node", "carol"] {
            let client = login(user, "hunter2", false) + "security.protocol=SASL_PLAINTEXT";
            accepted.extend(
                files
                    .connect(node.addresses()[0].port(), &client)
                    .await
                    .map(|_| user),
            );
        }
        node.stop().await.unwrap();
        accepted
    };
    files.format("");
    assert_eq!(accepted_users().await, ["node", "carol"]);

    let node = files.start("").await;
    let admin = files
        .connect(port(&node, TLS), &certificate("alice"))
        .await
        .unwrap();
    let deletions = vec![ScramCredentialDeletion {
        name: "carol".into(),
        mechanism: 1,
        ..Default::default()
    }];
    admin
        .call(&AlterUserScramCredentialsRequest {
            deletions,
            ..Default::default()
        })
        .await;
    node.stop().await.unwrap();
    assert_eq!(accepted_users().await, ["node"]);
}

#[test]
fn invalid_inter_node_security_config_error_includes_the_key() {
    let files = Files::new();
    for (more, key) in [
        (
            "sasl.mechanism.controller.protocol=GSSAPI",
            "sasl.mechanism.controller.protocol",
        ),
        (
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
            "sasl.mechanism.controller.protocol",
        ),
        (
            "inter.broker.listener.name=SASL",
            "sasl.mechanism.inter.broker.protocol",
        ),
        (
            "sasl.mechanism.controller.protocol=PLAIN",
            "listener.name.controller.plain.sasl.jaas.config",
        ),
        (
            "controller.listener.names=UNMAPPED,CONTROLLER",
            "listener.security.protocol.map",
        ),
    ] {
        let error = ServerSettings::read_secured(&files.node_properties(more))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&format!(": {key}")),
            "the error for {more} must name the config key: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn principal_name_too_long_for_an_envelope_request_is_rejected() {
    let files = Files::new();
    let longest = "a".repeat(32_767);
    let rules = format!("RULE:CN=alice/{longest}/,RULE:CN=bob/{longest}b/");
    let node = files
        .start(&format!("ssl.principal.mapping.rules={rules}"))
        .await;
    let connect = async |name| files.connect(port(&node, TLS), &certificate(name)).await;
    let error = connect("bob").await.unwrap_err();
    assert!(
        error.contains("connection"),
        "an overlong principal name must close the connection: {error}"
    );
    let forwarded = AlterUserScramCredentialsRequest {
        deletions: vec![ScramCredentialDeletion {
            name: "carol".into(),
            mechanism: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connect("alice").await.unwrap().call(&forwarded).await;
    assert_eq!(response.results[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_authentications_are_counted_by_listener() {
    let files = Files::new();
    let node = files.start("klamm.http.listener=127.0.0.1:0").await;
    let wrong_password = login("carol", "wrong", false);
    for (listener, client) in [(TLS, ""), (SASL, &wrong_password), (SASL, &wrong_password)] {
        assert!(files.connect(port(&node, listener), client).await.is_err());
    }
    eventually("the failures to be counted", async || {
        let (_, text) = http_get(node.http_address().unwrap(), "/metrics").await;
        let is_counted = |(listener, count)| {
            text.contains(&format!(
                "failed_authentication_total{{listener=\"{listener}\"}} {count}\n"
            ))
        };
        let expected = [("TLS", 1), ("SASL", 2), ("CONTROLLER", 0)];
        expected
            .into_iter()
            .all(is_counted)
            .then_some(())
            .ok_or(text)
    })
    .await;
}
