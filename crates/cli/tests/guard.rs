//! `klamm guard` beside klamm's own broker processes. A freeze and a hung disk need privileges, so
//! their tests are in the interop suite.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use klamm_testkit::{call, eventually};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::{Child, Command};

use crate::support::{Signal, klamm, signal, start};

/// A controller that fences a broker only on request, and the file of one broker.
struct Cluster {
    dir: TempDir,
    _controller: Running,
    config: String,
    /// The properties that all brokers share.
    common: String,
}

/// A process and its log.
struct Running {
    child: Child,
    log: Arc<Mutex<String>>,
}

impl Cluster {
    async fn start() -> Self {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let controller = "node.id=9\nprocess.roles=controller\nbroker.session.timeout.ms=600000\n\
                          klamm.broker.connection.loss.grace.ms=0\n\
                          controller.quorum.bootstrap.servers=127.0.0.1:1\n\
                          listeners=CONTROLLER://127.0.0.1:1\n";
        let config = format(&dir, "controller", controller, "--standalone").await;
        let any_port = "--override listeners=CONTROLLER://127.0.0.1:0";
        let controller = Running::start(&format!("controller --config {config} {any_port}"));
        let address = controller.field("listening", "address").await;
        let common = format!(
            "process.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:0\n\
             broker.heartbeat.interval.ms=200\ncontroller.quorum.bootstrap.servers={address}\n"
        );
        let broker = format!("{common}node.id=1\n");
        Self {
            config: format(&dir, "broker", &broker, "").await,
            _controller: controller,
            dir,
            common,
        }
    }

    fn broker(&self) -> Running {
        Running::start(&format!("broker --config {}", self.config))
    }

    /// Changes the file of the broker.
    fn set(&self, lines: &str) {
        let file = std::fs::File::options().append(true).open(&self.config);
        file.and_then(|mut it| writeln!(it, "{lines}"))
            .expect("failed to write the config file");
    }

    fn guard(&self, flags: &str) -> Running {
        let config = &self.config;
        Running::start(&format!(
            "guard --config {config} --metrics-address 127.0.0.1:0 {flags}"
        ))
    }
}

impl Running {
    fn start(words: &str) -> Self {
        let mut child = start(words);
        let mut lines =
            BufReader::new(child.stderr.take().expect("stderr should be piped")).lines();
        let log = Arc::new(Mutex::new(String::new()));
        let shared = Arc::clone(&log);
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                *shared
                    .lock()
                    .expect("log buffer mutex should not be poisoned") += &(line + "\n");
            }
        });
        Self { child, log }
    }

    fn log(&self) -> String {
        self.log
            .lock()
            .expect("log buffer mutex should not be poisoned")
            .clone()
    }

    /// Waits for the first log line that contains `text`.
    async fn line(&self, text: &str) -> String {
        let find = |log: String| log.lines().find(|it| it.contains(text)).map(String::from);
        eventually(text, async || find(self.log()).ok_or_else(|| self.log())).await
    }

    async fn field(&self, message: &str, key: &str) -> String {
        let line = self.line(message).await;
        let (_, rest) = line
            .split_once(&format!(" {key}="))
            .expect("log line should contain the requested key=value field");
        rest.split(' ').next().unwrap_or_default().to_owned()
    }

    /// Waits until this guard is armed for `broker`, and returns the broker epoch.
    async fn armed(&self, broker: &Running) -> String {
        let pid = broker.child.id().expect("broker process should be running");
        self.field(&format!(": armed broker=1 pid={pid} "), "epoch")
            .await
    }

    async fn wait_for_metric(&self, sample: &str) {
        let address = self.field("serving metrics", "address").await;
        let scrape = async || {
            let mut stream = TcpStream::connect(&address)
                .await
                .expect("failed to connect to the metrics endpoint");
            let request = stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n");
            request.await.expect("failed to send the metrics request");
            let mut text = String::new();
            stream
                .read_to_string(&mut text)
                .await
                .expect("failed to read the metrics response");
            let is_found = text.lines().any(|line| line == sample);
            is_found.then_some(()).ok_or(text)
        };
        eventually(sample, scrape).await;
    }

    async fn stop(mut self, name: Signal) -> Option<i32> {
        signal(&self.child, name);
        self.child
            .wait()
            .await
            .expect("failed to wait for the process")
            .code()
    }
}

fn write_config(dir: &TempDir, name: &str, text: &str) -> String {
    let (data, file) = (
        dir.path().join(name),
        dir.path().join(format!("{name}.properties")),
    );
    let common = format!(
        "controller.listener.names=CONTROLLER\nlog.dirs={}",
        data.display()
    );
    std::fs::write(&file, format!("{text}{common}\n")).expect("failed to write the config file");
    file.display().to_string()
}

async fn format(dir: &TempDir, name: &str, text: &str, flags: &str) -> String {
    let config = write_config(dir, name, text);
    let words = format!("format --config {config} --cluster-id AAAAAAAAAAAAAAAAAAAAAQ {flags}");
    let finished = klamm(&words).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    config
}

/// Waits until `--check` can assess the broker, and returns why the guard would not pause it.
async fn pause_error(config: &str) -> Option<String> {
    let report = eventually("a covered exit", async || {
        let report = klamm(&format!("guard --config {config} --check"))
            .await
            .stdout;
        let is_covered = |line: &str| line.split_whitespace().eq(["exit", "covered"]);
        match report.lines().any(is_covered) {
            true => Ok(report),
            false => Err(report),
        }
    })
    .await;
    let (_, rest) = report.split_once("the guard cannot pause the broker: ")?;
    rest.lines().next().map(String::from)
}

async fn create_topic(broker: &Running, replication_factor: i16) {
    let address = broker.field("bound broker listener", "address").await;
    let address = address.parse().expect("the address should be valid");
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: "orders".into(),
            num_partitions: 1,
            replication_factor,
            ..Default::default()
        }],
        ..Default::default()
    };
    let create = async || call(&address, &request).await;
    eventually("the topic", async || {
        create().await.topics[0].error_code == 0
    })
    .await;
}

#[tokio::test]
async fn guard_fences_a_broker_after_each_sigkill_but_not_after_a_clean_shutdown() {
    let cluster = Cluster::start().await;
    let guard = cluster.guard("");
    guard.line("no process holds the lock").await;
    let probe_file: PathBuf = cluster.dir.path().join("broker/.klamm-guard");
    assert!(
        !probe_file.exists(),
        "guard must not write to a log directory that no broker is using"
    );

    for _ in 0..2 {
        let broker = cluster.broker();
        let epoch = guard.armed(&broker).await;
        guard
            .wait_for_metric("klamm_guard_covered{fault=\"exit\"} 1")
            .await;
        broker.stop(Signal::KILL).await;
        guard
            .line(&format!("fencing the broker fault=exit epoch={epoch} "))
            .await;
        guard
            .line(&format!("the broker is fenced epoch={epoch}"))
            .await;
    }
    assert!(probe_file.exists());

    let broker = cluster.broker();
    guard.armed(&broker).await;
    guard.wait_for_metric("klamm_guard_armed 1").await;
    assert_eq!(broker.stop(Signal::TERM).await, Some(0));
    guard.wait_for_metric("klamm_guard_armed 0").await;
    guard
        .wait_for_metric("klamm_guard_actions_total{action=\"fence\"} 2")
        .await;
    assert_eq!(guard.stop(Signal::TERM).await, Some(0));
}

#[tokio::test]
async fn guard_does_not_fence_the_broker_in_dry_run_or_check_mode() {
    let cluster = Cluster::start().await;
    let (broker, guard) = (cluster.broker(), cluster.guard("--dry-run"));
    guard.armed(&broker).await;
    let address = broker.field("bound broker listener", "address").await;

    let config = &cluster.config;
    let second = klamm(&format!("guard --config {config}")).await;
    assert_eq!(second.code, Some(1), "{second}");
    assert!(
        second
            .stderr
            .contains("another guard is already running for broker 1"),
        "{second}"
    );

    // The other faults depend on the privileges of the test.
    let row = |text: &str, name: &str| {
        let result = text.lines().find_map(|line| line.strip_prefix(name));
        result
            .expect("guard --check should print the requested table row")
            .trim()
            .to_owned()
    };
    let check = klamm(&format!("guard --config {config} --check")).await;
    assert_eq!(row(&check.stdout, "exit"), "covered", "{check}");
    let expected = i32::from(check.stdout.contains("not covered"));
    assert_eq!(check.code, Some(expected), "{check}");
    let leaders = klamm(&format!("leaders --bootstrap-server {address}")).await;
    assert_eq!(leaders.code, Some(0), "{leaders}");

    broker.stop(Signal::KILL).await;
    guard
        .line("dry run: would fence the broker fault=exit")
        .await;
    let check = klamm(&format!("guard --config {config} --check")).await;
    assert_eq!(check.code, Some(1), "{check}");
    assert!(
        row(&check.stdout, "process").contains("no process holds the lock"),
        "{check}"
    );
    assert!(
        row(&check.stdout, "controllers").contains("1 unfenced broker"),
        "{check}"
    );
}

#[tokio::test]
async fn guard_accepts_only_a_kraft_broker_config_file() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    for (text, expected) in [
        (
            "broker.id=1\nzookeeper.connect=127.0.0.1:1\n",
            "ZooKeeper mode",
        ),
        (
            "node.id=1\nprocess.roles=controller\nlisteners=CONTROLLER://127.0.0.1:1\n\
             controller.quorum.voters=1@127.0.0.1:1\n",
            "not beside a controller",
        ),
        (
            "node.id=1\nprocess.roles=broker\n",
            "must name the controllers",
        ),
        ("", "process.roles"),
    ] {
        let finished = klamm(&format!(
            "guard --config {}",
            write_config(&dir, "node", text)
        ))
        .await;
        assert_eq!(finished.code, Some(2), "{finished}");
        assert!(finished.stderr.contains(expected), "{finished}");
    }
}

#[tokio::test]
async fn guard_rereads_the_file_for_each_process() {
    let cluster = Cluster::start().await;
    let (broker, guard) = (cluster.broker(), cluster.guard(""));
    guard.armed(&broker).await;
    broker.stop(Signal::TERM).await;

    let [old, new] = ["broker", "moved"].map(|name| cluster.dir.path().join(name));
    std::fs::rename(old, &new).unwrap();
    cluster.set(&format!("log.dirs={}", new.display()));
    let broker = cluster.broker();
    guard.armed(&broker).await;
    broker.stop(Signal::KILL).await;
    guard.line("the broker is fenced").await;
}

#[tokio::test]
async fn unreachable_peer_is_an_obstacle() {
    let cluster = Cluster::start().await;
    let peer = format!("{}node.id=2\n", cluster.common);
    let peer = format(&cluster.dir, "peer", &peer, "").await;
    let peer = Running::start(&format!("broker --config {peer}"));
    let (broker, guard) = (cluster.broker(), cluster.guard(""));
    guard.armed(&broker).await;
    create_topic(&broker, 2).await;

    // The controller keeps the peer unfenced and in sync.
    peer.stop(Signal::KILL).await;
    let check = klamm(&format!("guard --config {} --check", cluster.config)).await;
    let obstacles = check
        .stdout
        .matches("not covered: failed to probe broker 2");
    assert_eq!((obstacles.count(), check.code), (3, Some(1)), "{check}");
}

#[tokio::test]
async fn pause_cannot_outlast_the_guard() {
    for ending in ["lease", "resume", "close", "sigterm"] {
        let target = Command::new("sleep")
            .arg("600")
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let pid = target.id().unwrap().cast_signed();
        let pidfd = pidfd_open(Pid::from_raw(pid).unwrap(), PidfdFlags::empty()).unwrap();
        let (socket, child_socket) = UnixStream::pair().unwrap();
        let pauser = Command::new(env!("CARGO_BIN_EXE_klamm"))
            .args(["guard", &format!("--child-pause={pid}")])
            .stdin(OwnedFd::from(child_socket))
            .stdout(pidfd)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let is_stopped_after = |message: &[u8]| {
            // The child process exits in two of the cases.
            let _ = (&socket).write_all(message);
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
            status.contains("State:\tT")
        };
        eventually("the pause", async || is_stopped_after(b"p")).await;
        match ending {
            "resume" => (&socket).write_all(b"r").unwrap(),
            "close" => socket.shutdown(std::net::Shutdown::Both).unwrap(),
            "sigterm" => signal(&pauser, Signal::TERM),
            _ => {}
        }
        let renewal: &[u8] = if ending == "lease" { b"" } else { b"l" };
        eventually(ending, async || !is_stopped_after(renewal)).await;
    }
}

#[tokio::test]
async fn topic_without_a_spare_replica_is_named() {
    let cluster = Cluster::start().await;
    let (broker, guard) = (cluster.broker(), cluster.guard(""));
    guard.armed(&broker).await;
    create_topic(&broker, 1).await;
    let line = guard.line("some topics are not covered").await;
    assert!(line.contains("1 topic, including orders"), "{line}");
    guard
        .wait_for_metric("klamm_guard_uncovered_topics 1")
        .await;
    let check = klamm(&format!("guard --config {} --check", cluster.config)).await;
    assert!(check.stdout.contains("including orders"), "{check}");
}

#[tokio::test]
async fn stopping_parent_prevents_a_pause() {
    for (name, stops) in [
        ("runuser", true),
        ("su", true),
        ("sudo", true),
        ("supervise", false),
    ] {
        let cluster = Cluster::start().await;
        // The real programs need root. This shell has their name, and exits when its input closes.
        let shell = cluster.dir.path().join(name);
        std::os::unix::fs::symlink("/bin/sh", &shell).unwrap();
        let mut parent = Command::new(shell)
            .args([
                "-c",
                r#""$0" broker --config "$1" & read -r _; kill -9 $!; wait"#,
            ])
            .args([env!("CARGO_BIN_EXE_klamm"), &cluster.config])
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let error = pause_error(&cluster.config).await.unwrap_or_default();
        assert_eq!(
            error.contains("would stay stopped"),
            stops,
            "{name}: {error}"
        );
        parent.wait().await.unwrap();
    }
}

#[tokio::test]
async fn long_fetch_timeout_protects_only_the_active_controller() {
    let dir = tempfile::tempdir().unwrap();
    // These sockets reserve the ports on which the controllers listen.
    let sockets = [1, 2, 3].map(|id| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        (id, socket.local_addr().unwrap(), socket)
    });
    let voters = sockets
        .each_ref()
        .map(|(id, at, _)| format!("{id}@{at}"))
        .join(",");
    let mut nodes = Vec::new();
    for (id, address, _) in &sockets {
        let text = format!(
            "node.id={id}\nprocess.roles=broker,controller\ncontroller.quorum.voters={voters}\n\
             listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{address}\n\
             controller.quorum.fetch.timeout.ms=10000\n"
        );
        let config = format(&dir, &id.to_string(), &text, "").await;
        nodes.push((Running::start(&format!("server --config {config}")), config));
    }
    let mut protected = 0;
    for (_, config) in &nodes {
        let error = pause_error(config).await.unwrap_or_default();
        protected += usize::from(error.contains("lower controller.quorum.fetch.timeout.ms"));
    }
    assert_eq!(protected, 1);
}
