//! Probes of Apache Kafka's TLS and SASL listeners, for which the controller has no credentials.

use std::path::PathBuf;
use std::process::Command;

use klamm_harness::{Cluster, Nodes, Spec};

use crate::{klamm, read_log};

pub(crate) const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                               username=\"broker\" password=\"secret\" \
                               user_broker=\"secret\" user_controller=\"secret\";";
/// Each broker's id, and the security protocol and TLS version of its only listener.
const LISTENERS: [(u32, &str, &str); 3] = [
    (1, "SSL", "TLSv1.3"),
    (2, "SASL_SSL", "TLSv1.2"),
    (3, "SASL_PLAINTEXT", "TLSv1.3"),
];

/// Creates a store with a self-signed certificate for localhost, and the password `secret`.
pub(crate) fn create_key_store(nodes: &Nodes, name: &str) -> PathBuf {
    let store = nodes.dir().join(format!("{name}.p12"));
    let keytool = Command::new("keytool")
        .args("-genkeypair -keyalg EC -dname CN=localhost -storepass secret -keystore".split(' '))
        .arg(&store)
        .output()
        .unwrap();
    assert!(keytool.status.success(), "{keytool:?}");
    store
}

pub(crate) fn probes_are_quiet(shared: &mut Cluster) {
    shared.kill_all();
    let spec = Spec::separate(1, 0).controllers(klamm());
    let nodes = LISTENERS
        .iter()
        .fold(spec, |spec, _| spec.spare_broker())
        .start_nodes(|_| true);
    let store = create_key_store(&nodes, "store");
    for (id, protocol, tls) in LISTENERS {
        let address = nodes.broker(id);
        // With a host name, the probe includes the server name extension.
        let advertised = address.replace("127.0.0.1", "localhost");
        for (key, value) in [
            ("listeners", &*format!("SECURED://{address}")),
            ("advertised.listeners", &format!("SECURED://{advertised}")),
            (
                "listener.security.protocol.map",
                &format!("SECURED:{protocol},CONTROLLER:PLAINTEXT"),
            ),
            ("inter.broker.listener.name", "SECURED"),
            ("listener.name.secured.plain.sasl.jaas.config", JAAS),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("ssl.client.auth", "required"),
            ("ssl.enabled.protocols", tls),
            ("ssl.keystore.location", store.to_str().unwrap()),
            ("ssl.keystore.password", "secret"),
            ("ssl.truststore.location", store.to_str().unwrap()),
            ("ssl.truststore.password", "secret"),
        ] {
            nodes.set_property(id, key, value);
        }
        nodes.join(id);
    }
    for (id, protocol, _) in LISTENERS {
        let line = format!("broker responds to probes broker={id}");
        nodes.wait(&line, || nodes.log_contains(&line).is_some());
        nodes.stop(id);
        let log = read_log(&nodes, id);
        assert!(log.contains("INFO"), "the broker must log at INFO level");
        for complaint in [
            "Failed authentication",
            "Unexpected error",
            "Closing socket",
        ] {
            assert!(!log.contains(complaint), "{protocol}: {log}");
        }
    }
}
