//! A combined node, Apache Kafka's or klamm's, with SASL/PLAIN on both listeners and an authorizer.

use klamm_explain::{Options, decode, json};
use klamm_harness::{Nodes, Program, Spec, Wire, full_metadata_request};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use klamm_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use klamm_protocol::{ApiKey, ApiVersion, Listener};
use serde_json::Value;

use crate::sample::{Sample, TopicIds};

/// Every user's password is `secret`. The node itself is the super user `admin`.
const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=admin password=secret \
    user_admin=secret user_nobody=secret user_observer=secret user_app=secret;";

const PROPERTIES: &[(&str, &str)] = &[
    ("allow.everyone.if.no.acl.found", "false"),
    ("super.users", "User:admin"),
    (
        "listener.security.protocol.map",
        "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
    ),
    ("listener.name.plaintext.plain.sasl.jaas.config", JAAS),
    ("listener.name.controller.plain.sasl.jaas.config", JAAS),
    ("sasl.enabled.mechanisms", "PLAIN"),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
    ("sasl.mechanism.controller.protocol", "PLAIN"),
    ("connection.failed.authentication.delay.ms", "0"),
    ("delegation.token.secret.key", "secret"),
    ("auto.create.topics.enable", "true"),
    ("log.retention.ms", "-1"),
    ("broker.session.timeout.ms", "120000"),
];

pub(crate) struct Node {
    pub(crate) nodes: Nodes,
    topic_ids: TopicIds,
}

impl Node {
    pub(crate) fn start(program: Program) -> Self {
        let ready = match program {
            Program::Apache => "Kafka Server started",
            Program::Klamm(_) => "serving",
        };
        let mut spec = Spec::combined(1).broker(1, program).authorizer();
        for (key, value) in PROPERTIES {
            spec = spec.property(key, value);
        }
        Self {
            nodes: spec.start_nodes(|nodes| nodes.log_contains(ready).is_some()),
            topic_ids: TopicIds::new(),
        }
    }

    /// Connects as `user`, or without authenticating.
    pub(crate) fn connect(&self, listener: Listener, user: Option<&str>) -> Wire {
        let mut wire = Wire::connect(&match listener {
            Listener::Controller => self.nodes.controller(1),
            _ => self.nodes.broker(1),
        });
        if let Some(user) = user {
            let handshake = SaslHandshakeRequest {
                mechanism: "PLAIN".into(),
            };
            assert_eq!(wire.call(1, &handshake).error_code, 0);
            let login = SaslAuthenticateRequest {
                auth_bytes: format!("\0{user}\0secret").into(),
                ..Default::default()
            };
            assert_eq!(wire.call(2, &login).error_code, 0);
        }
        wire
    }

    /// Every version of every API that a listener announces, except the removed Produce versions.
    pub(crate) fn announced(&self, listener: Listener) -> Vec<ApiVersion> {
        let mut wire = self.connect(listener, Some("admin"));
        let apis = wire.call(0, &ApiVersionsRequest::default()).api_keys;
        let versions = apis.iter().flat_map(|api| {
            let key = ApiKey(api.api_key);
            let first = api.min_version.max(key.stable_versions().min);
            (first..=api.max_version).map(move |version| ApiVersion { key, version })
        });
        versions.collect()
    }

    pub(crate) fn load_topic_ids(&mut self) {
        let all = full_metadata_request();
        let mut wire = self.connect(Listener::Broker, Some("admin"));
        for topic in wire.call(12, &all).topics {
            let name = topic.name.unwrap_or_default().to_string();
            self.topic_ids.insert(name, topic.topic_id);
        }
    }

    /// Sends a sample on a new connection. Returns the response with names in place of topic ids,
    /// or null if the node closes the connection.
    pub(crate) fn call(
        &self,
        listener: Listener,
        user: Option<&str>,
        sample: &Sample<'_>,
        version: i16,
    ) -> Value {
        let mut wire = self.connect(listener, user);
        wire.send(&sample.frame(version, &self.topic_ids));
        let Some(response) = wire.read() else {
            return Value::Null;
        };
        let frame = [&(response.len() as u32).to_be_bytes()[..], &response].concat();
        let api = ApiVersion {
            key: sample.api,
            version,
        };
        let tree = decode::response(frame.into(), api, &Options::default());
        let mut text = json::decoded(&tree, None).to_string();
        for (name, id) in &self.topic_ids {
            text = text.replace(&id.to_string(), &format!("id of {name}"));
        }
        let body = text
            .parse::<Value>()
            .expect("the decoded response should be valid JSON")["body"]
            .take();
        assert!(body.is_object(), "{api}: {text}");
        body
    }

    /// Repeats a request of the super user until its response has no error.
    pub(crate) fn prepare(&self, version: i16, line: &str) {
        let sample = Sample::parse(line);
        self.nodes.wait(line, || {
            let response = self.call(Listener::Broker, Some("admin"), &sample, version);
            assert!(response.is_object(), "{line}: the connection was closed");
            let text = response.to_string();
            text.split("\"errorCode\":")
                .skip(1)
                .all(|it| it.starts_with('0'))
        });
    }
}
