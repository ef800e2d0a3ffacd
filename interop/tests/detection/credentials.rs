//! Replica probes that the brokers reject. The controller must report that, fence no broker for it,
//! and still detect the failures that need no credentials.

use std::path::Path;

use klamm_harness::{Cluster, free_ports};

use crate::healthy::{assert_no_fencing, restart_controllers};
use crate::secured::{JAAS, create_key_store};
use crate::{
    BROKERS, CONTROLLERS, Logs, TOPIC, failures, hung, wait_for_full_isrs, wait_for_writes,
};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const FAILED_LOGINS: &str =
    r#"kafka_server_socket_server_metrics_failed_authentication_total{listener="SECURED"}"#;
const DENIED_REQUESTS: &str = "kafka_network_requestmetrics_errors_total\
                               {request=\"ListOffsets\",error=\"TOPIC_AUTHORIZATION_FAILED\"}";

pub(crate) fn rejected(cluster: &mut Cluster) {
    let [trusted, unknown] = ["trusted", "unknown"].map(|name| create_key_store(cluster, name));
    secure(cluster, &trusted);
    let client = |key_store: &Path, password: &str| {
        format!(
            "security.protocol=SASL_SSL\n\
             sasl.mechanism=PLAIN\n\
             sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
             username=\"controller\" password=\"{password}\";\n\
             ssl.keystore.location={}\n\
             ssl.keystore.password=secret\n\
             ssl.truststore.location={}\n\
             ssl.truststore.password=secret\n",
            key_store.display(),
            trusted.display()
        )
    };
    assert_rejected(
        cluster,
        &client(&unknown, "secret"),
        "certificate",
        FAILED_LOGINS,
    );
    assert_rejected(
        cluster,
        &client(&trusted, "wrong"),
        "password",
        FAILED_LOGINS,
    );
    assert_rejected(
        cluster,
        &client(&trusted, "secret"),
        "not authorized",
        DENIED_REQUESTS,
    );

    // With the documented ACLs, the same controller gains access and detects a hang.
    let acl = "--add --allow-principal User:controller --operation Describe --operation Read \
               --topic *";
    let (status, output) = cluster.tool("AclCommand", &Vec::from_iter(acl.split(' ')));
    assert_eq!(status, 0, "{output}");
    cluster.wait("access", || inaccessible_brokers(cluster) == Some(0.0));
    hung::one_producer(cluster);
    configure_controllers(cluster, "security.protocol=PLAINTEXT\n");
}

/// Restarts the brokers with an authorizer, and with a listener that requires a certificate and a
/// password. The controllers get the authorizer at their next start.
fn secure(cluster: &Cluster, store: &Path) {
    for id in BROKERS.into_iter().chain(CONTROLLERS) {
        cluster.set_property(id, "authorizer.class.name", AUTHORIZER);
        cluster.set_property(id, "super.users", "User:ANONYMOUS");
    }
    let store = store.to_str().unwrap();
    for (id, port) in BROKERS.into_iter().zip(free_ports(BROKERS.len())) {
        let config = std::fs::read_to_string(cluster.config_file(id)).unwrap();
        let append = |key: &str, item: &str| {
            let mut entries = config.lines().filter_map(|line| line.split_once('='));
            let (_, list) = entries.rfind(|(name, _)| *name == key).unwrap();
            cluster.set_property(id, key, &format!("{list},{item}"));
        };
        append("listeners", &format!("SECURED://127.0.0.1:{port}"));
        append(
            "advertised.listeners",
            &format!("SECURED://localhost:{port}"),
        );
        append("listener.security.protocol.map", "SECURED:SASL_SSL");
        for (key, value) in [
            ("plain.sasl.jaas.config", JAAS),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("ssl.client.auth", "required"),
            ("ssl.keystore.location", store),
            ("ssl.keystore.password", "secret"),
            ("ssl.truststore.location", store),
            ("ssl.truststore.password", "secret"),
        ] {
            cluster.set_property(id, &format!("listener.name.secured.{key}"), value);
        }
        cluster.stop(id);
        cluster.restart(id);
        wait_for_full_isrs(cluster);
    }
}

fn configure_controllers(cluster: &Cluster, client: &str) {
    let file = cluster.dir().join("broker-client.properties");
    std::fs::write(&file, client).unwrap();
    for id in CONTROLLERS {
        cluster.set_property(id, "klamm.broker.client.config", file.to_str().unwrap());
    }
    restart_controllers(cluster);
}

/// `cause` is part of the controller's log line, and `counter` counts the brokers' rejections.
fn assert_rejected(cluster: &mut Cluster, client: &str, cause: &str, counter: &str) {
    let rejections = |id| {
        let patterns = [
            "kafka.network:type=RequestMetrics,name=ErrorsPerSec,*",
            "kafka.server:type=socket-server-metrics,listener=SECURED,*",
        ];
        cluster
            .metrics(id, &patterns)
            .sum(counter)
            .unwrap_or_default()
    };
    assert_no_fencing(cluster, cause, || {
        configure_controllers(cluster, client);
        // Another restart ensures that no rejection of the previous credentials is counted.
        let (logs, before) = (Logs::from_now(cluster), BROKERS.map(rejections));
        restart_controllers(cluster);
        for (id, before) in BROKERS.into_iter().zip(before) {
            let parts = [
                "failed to read replica positions",
                &format!("broker={id}"),
                cause,
            ];
            cluster.wait(&format!("{parts:?}"), || logs.find(&parts).is_some());
            println!("{}", logs.find(&parts).unwrap());
            cluster.wait(counter, || rejections(id) > before);
        }
        cluster.wait("the metric", || inaccessible_brokers(cluster) == Some(3.0));
        // Like Apache Kafka's controller, it now leaves a hung broker alone.
        hung::balance(cluster);
        hung::stall(cluster, &[hung::VICTIM]);
        wait_for_writes(cluster, TOPIC, 10);
    });
    failures::killed_broker(cluster);
}

fn inaccessible_brokers(cluster: &Cluster) -> Option<f64> {
    let metrics = cluster.metrics(cluster.active_controller(), &[]);
    metrics.sum("klamm_inaccessible_broker")
}
