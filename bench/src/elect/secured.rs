//! A broker with a SASL_SSL listener and a SCRAM user.

use std::process::Command;

use klamm_harness::{Cluster, Spec};

use crate::Result;

/// Starts one node with the topic `one`. Also returns the path of a client properties file.
pub(crate) fn start() -> Result<(Cluster, String)> {
    let generated = Command::new("openssl")
        .args([
            "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "-",
        ])
        .args([
            "-subj",
            "/CN=broker",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
        ])
        .output()?;
    let pem = String::from_utf8(generated.stdout)?.replace('\n', " ");
    let boundary = pem.find("-----BEGIN CERTIFICATE");
    let (key, certificate) = pem.split_at(boundary.ok_or("openssl req printed no certificate")?);

    let cluster = Spec::combined(1)
        .sasl_listener()
        .property(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENTS:SASL_SSL",
        )
        .property("ssl.keystore.type", "PEM")
        .property("ssl.keystore.key", key)
        .property("ssl.keystore.certificate.chain", certificate)
        .format_args(&["--add-scram", "SCRAM-SHA-256=[name=bench,password=bench]"])
        // The JVM has its cryptographic intrinsics only with the optimizing compiler.
        .script_options()
        .start();
    cluster.create_topic("one", &[&[1]], &[]);

    let path = cluster.dir().join("client.properties");
    let properties = format!(
        "security.protocol=SASL_SSL\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.certificates={certificate}\n\
         sasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=bench password=bench;\n"
    );
    std::fs::write(&path, properties)?;
    Ok((cluster, path.display().to_string()))
}
