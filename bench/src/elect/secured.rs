//! The time and memory of both tools over SASL_SSL with SCRAM.

use std::process::Command;

use klamm_harness::{Cluster, Spec};

use crate::{Report, Result, Samples, Target, Unit, process};

const MIN_RATIO: f64 = 30.0;
const MAX_ANONYMOUS_MIB: f64 = 8.0;
/// Connections made before measuring, so that the broker has compiled its TLS code.
const WARM_UP: usize = 200;

pub(super) fn run(samples: usize, report: &mut Report) -> Result<()> {
    let (cluster, file) = start()?;
    let server = cluster.sasl(1);
    let mut arguments = vec!["--bootstrap-server", &server, "--command-config", &file];
    arguments.extend("--election-type preferred --topic one --partition 0".split(' '));
    let (klamm, apache) = (process::klamm_tool("elect"), process::apache_tool());
    for _ in 0..WARM_UP {
        process::sample(&klamm, &arguments)?;
    }
    let [mut time, mut memory]: [Samples; 2] = Default::default();
    for (is_klamm, tool) in [(true, &klamm), (false, &apache)].repeat(samples) {
        let sample = process::sample(tool, &arguments)?;
        time.add(is_klamm, sample.milliseconds);
        memory.add(is_klamm, process::peak_anonymous_mib(tool, &arguments)?);
    }
    let name = "SASL_SSL with SCRAM, nothing to elect";
    let time = time.row(name, Unit::Milliseconds, Target::ratio(MIN_RATIO));
    report.add(time.with_ratio_of_medians());
    let limit = Target::most(MAX_ANONYMOUS_MIB);
    report.add(memory.row(format!("{name}: anonymous memory"), Unit::MiB, limit));
    Ok(())
}

/// Starts one node with the topic `one`. Also returns the path of a client properties file.
fn start() -> Result<(Cluster, String)> {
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
