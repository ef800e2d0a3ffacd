//! A node keeps serving, and exits normally, whatever happens to its standard output and error.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientConfig, NewTopic, ServerAddress};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::support::{Signal, signal};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A stream on which every write blocks, and its reading end.
fn blocked() -> (Stdio, UnixStream) {
    let (mut writer, reader) = UnixStream::pair().expect("failed to create a socket pair");
    writer
        .set_nonblocking(true)
        .expect("failed to make the socket non-blocking");
    while writer.write(&[0; 512]).is_ok() {}
    writer
        .set_nonblocking(false)
        .expect("failed to make the socket blocking");
    (OwnedFd::from(writer).into(), reader)
}

/// Streams on which every write fails.
fn unwritable() -> Vec<Stdio> {
    let (closed, _) = blocked();
    let mut streams = vec![closed];
    if cfg!(target_os = "linux") {
        let full = std::fs::File::options().write(true).open("/dev/full");
        streams.push(full.expect("failed to open /dev/full").into());
    }
    streams
}

fn up(flags: &str, stdout: Stdio, stderr: Stdio) -> Child {
    Command::new(env!("CARGO_BIN_EXE_klamm"))
        .args("up --port 0 --brokers 1 --log-level info".split(' '))
        .args(flags.split_whitespace())
        .stdout(stdout)
        .stderr(stderr)
        .kill_on_drop(true)
        .spawn()
        .expect("failed to start klamm")
}

/// Waits for the line that ends in the bootstrap address, and commits a change through it.
async fn create_topic(output: impl tokio::io::AsyncRead + Unpin, before_address: &str) {
    let mut lines = BufReader::new(output).lines();
    let servers = loop {
        let line = timeout(TIMEOUT, lines.next_line())
            .await
            .expect("klamm should log before the timeout");
        let line = line
            .expect("failed to read klamm's log output")
            .expect("klamm should print its bootstrap address before exiting");
        if let Some((_, address)) = line.split_once(before_address) {
            break ServerAddress::parse_list(address).expect("bootstrap address should parse");
        }
    };
    let config = ClientConfig::new(Bootstrap::Brokers(servers));
    let admin = Admin::connect(config)
        .await
        .expect("admin client should connect");
    let topics = [NewTopic::new("orders", 1, 1)];
    let results = admin.create_topics(&topics, Default::default()).await;
    for (_, result) in results.expect("CreateTopics should succeed") {
        result.expect("topic should be created");
    }
}

async fn exit_code(mut child: Child) -> Option<i32> {
    let status = timeout(TIMEOUT, child.wait())
        .await
        .expect("klamm should exit before the timeout");
    status.expect("failed to wait for klamm").code()
}

#[tokio::test]
async fn embedded_cluster_keeps_serving_if_stderr_is_blocked_closed_or_full() {
    let (blocked, _reader) = blocked();
    for stderr in unwritable().into_iter().chain([blocked]) {
        let mut child = up("", Stdio::piped(), stderr);
        create_topic(child.stdout.take().unwrap(), "bootstrap servers ").await;
        signal(&child, Signal::TERM);
        assert_eq!(exit_code(child).await, Some(0));
    }
}

#[tokio::test]
async fn embedded_cluster_keeps_serving_if_stdout_is_blocked_closed_or_full() {
    let (blocked, _reader) = blocked();
    for stdout in unwritable().into_iter().chain([blocked]) {
        let mut child = up("", stdout, Stdio::piped());
        create_topic(child.stderr.take().unwrap(), "bootstrap_servers=").await;
        signal(&child, Signal::TERM);
        assert_eq!(exit_code(child).await, Some(0));
    }
}

#[tokio::test]
async fn forwarded_admin_request_is_logged_with_the_client_principal_and_host() {
    let mut child = up("", Stdio::piped(), Stdio::piped());
    create_topic(child.stdout.take().unwrap(), "bootstrap servers ").await;
    signal(&child, Signal::TERM);
    let output = timeout(TIMEOUT, child.wait_with_output()).await.unwrap();
    let log = String::from_utf8(output.unwrap().stderr).unwrap();
    let changes = Vec::from_iter(log.lines().filter(|line| line.contains("klamm::admin")));
    let created = changes.iter().filter(|line| {
        line.contains(r#"created topic "orders""#)
            && line.ends_with(r#"partitions=1 by="User:ANONYMOUS" host=127.0.0.1"#)
    });
    assert_eq!((changes.len(), created.count()), (1, 1), "{log}");
}

#[tokio::test]
async fn process_exits_on_a_startup_failure_even_if_stderr_is_blocked() {
    let (stderr, _reader) = blocked();
    let child = up(
        "--property queued.max.request.bytes=1G",
        Stdio::null(),
        stderr,
    );
    assert_eq!(exit_code(child).await, Some(2));
}
