//! `klamm explain` on tcpdump captures of real clients and a real broker.

#![allow(clippy::print_stdout, clippy::unwrap_used, reason = "it is a test")]

mod broken;
mod klamm;
mod pcap;
mod sessions;
mod tcpdump;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use klamm_harness::java::json;
use klamm_harness::{Cluster, Spec, Test, is_full};
use tempfile::TempDir;

use tcpdump::Tcpdump;

/// One capture per client, shared by all tests.
struct Context {
    java: PathBuf,
    librdkafka: PathBuf,
    port: u16,
    /// The directory of the captures.
    _dir: TempDir,
}

impl Context {
    fn captures(&self) -> [(&'static str, PathBuf); 2] {
        [
            ("java", self.java.clone()),
            ("librdkafka", self.librdkafka.clone()),
        ]
    }
}

/// Starts a broker, and runs each client against it while tcpdump captures.
fn prepare() -> Context {
    let python = klamm_harness::python();
    let cluster = Spec::combined(1).start();
    let port = cluster
        .broker(1)
        .rsplit_once(':')
        .unwrap()
        .1
        .parse()
        .unwrap();
    let dir = tempfile::tempdir().unwrap();
    let records = if is_full() { 2_000 } else { 40 };
    let java = dir.path().join("java.pcap");
    let tcpdump = Tcpdump::start(&java, port);
    let bootstrap = cluster.bootstrap();
    let args = json!({"bootstrap": bootstrap, "topic": "java", "records": records});
    let response = cluster.admin("session", args);
    assert_eq!(response["consumed"], 2 * records);
    tcpdump.stop();
    let librdkafka = dir.path().join("librdkafka.pcap");
    let tcpdump = Tcpdump::start(&librdkafka, port);
    run_librdkafka(python, &cluster, records);
    tcpdump.stop();
    if let Some(directory) = std::env::var_os("KLAMM_RECORD") {
        for capture in [&java, &librdkafka] {
            let name = capture.file_name().unwrap();
            std::fs::copy(capture, PathBuf::from(&directory).join(name)).unwrap();
        }
    }
    Context {
        java,
        librdkafka,
        port,
        _dir: dir,
    }
}

fn run_librdkafka(python: &Path, cluster: &Cluster, records: usize) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/captures/librdkafka.py");
    let output = Command::new(python)
        .args([
            script,
            &cluster.bootstrap(),
            "librdkafka",
            &records.to_string(),
        ])
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {}", output.status);
    let consumed = String::from_utf8(output.stdout).unwrap();
    assert_eq!(consumed.trim(), (2 * records).to_string());
}

fn main() -> ExitCode {
    klamm_harness::run(
        "captures",
        &[
            Test("sessions::java_traffic_is_decoded", sessions::java),
            Test(
                "sessions::librdkafka_traffic_is_decoded",
                sessions::librdkafka,
            ),
            Test("sessions::a_line_for_each_message", sessions::lines),
            Test(
                "broken::dropped_packets_are_reported_as_missing_bytes",
                broken::packets_missing,
            ),
            Test(
                "broken::reordered_packets_decode_to_the_same_messages",
                broken::out_of_order,
            ),
            Test("broken::duplicate_packets_are_ignored", broken::twice),
            Test(
                "broken::messages_in_truncated_packets_are_reported",
                broken::snap_length,
            ),
        ],
        prepare,
    )
}
