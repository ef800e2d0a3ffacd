//! Formats and starts nodes of either implementation.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use klamm_cluster::wait_until;
use klamm_java_peer::Java;

use crate::fixture::{ALLOWED_URLS, Fixture, Process, START_TIMEOUT, run};

const CLUSTER_ID: &str = "c2VjdXJpdHktc3VpdGUtMQ";
const USERS: [&str; 4] = [
    "--add-scram",
    "SCRAM-SHA-256=[name=alice,password=s3cret]",
    "--add-scram",
    "SCRAM-SHA-512=[name=alice,password=s3cret]",
];

/// A node that is starting. It logs to `DIR/NAME.log`.
pub(crate) struct Node {
    process: Process,
    log: String,
    ready_line: &'static str,
}

impl Node {
    pub(crate) fn apache(f: &Fixture, name: &str, config: &str) -> Self {
        let options = f.expand(&format!(
            "-Dklamm.log.level=INFO -Djava.security.krb5.conf=DIR/krb5.conf -D{ALLOWED_URLS}=file:DIR/jwks.json"
        ));
        let mut command = Java::prepared().command(
            "klamm.interop.Node",
            256,
            &Vec::from_iter(options.split(' ')),
        );
        command
            .args(["--format", CLUSTER_ID])
            .args(USERS)
            .arg(write_config(f, name, config));
        Self::spawn(f, name, &mut command, "Kafka Server started")
    }

    pub(crate) fn klamm(f: &Fixture, name: &str, config: &str) -> Self {
        let binary = fs::canonicalize(klamm_suite::binary()).expect("klamm exists");
        let file = write_config(f, name, config);
        run(f
            .command(&binary)
            .args(["format", "--cluster-id", CLUSTER_ID, "--config", &file])
            .args(USERS));
        let mut command = f.command("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(binary).args([
            "server",
            "--log-level=debug",
            &file,
        ]);
        Self::spawn(f, name, &mut command, " serving node=")
    }

    fn spawn(f: &Fixture, name: &str, command: &mut Command, ready_line: &'static str) -> Self {
        let log = f.expand(&format!("DIR/{name}.log"));
        let file = File::create(&log).expect("writable");
        let child = command
            .stdin(Stdio::piped())
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file)
            .spawn();
        Self {
            process: Process(child.expect("the node starts")),
            log,
            ready_line,
        }
    }

    /// Waits until the node serves clients.
    pub(crate) fn ready(mut self) -> Process {
        let log = || fs::read_to_string(&self.log).expect("readable");
        let is_ready = || log().contains(self.ready_line);
        wait_until(START_TIMEOUT, || {
            is_ready() || !matches!(self.process.0.try_wait(), Ok(None))
        });
        assert!(is_ready(), "{}", log());
        self.process
    }
}

fn write_config(f: &Fixture, name: &str, config: &str) -> String {
    fs::create_dir(f.expand(&format!("DIR/{name}"))).expect("writable");
    f.write(
        &format!("{name}/server.properties"),
        &format!("{config}\nlog.dirs=DIR/{name}/data"),
    )
}
