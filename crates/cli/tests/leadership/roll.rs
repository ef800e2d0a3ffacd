//! `klamm roll`. The restart command hands each restart to the test, which owns the nodes.

#[cfg(feature = "tls")]
mod changes;
mod drains;
mod failures;
mod halves;
mod parallel;
mod records;
mod stops;
mod trials;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep};

use super::*;

/// Publishes a request, and exits with the status that the test writes in response.
const HOOK: &str = r#"#!/bin/sh
exec >/dev/null 2>&1
name=${0%/*}/$$
echo "$KLAMM_NODE_ID $KLAMM_NODE_ROLES $KLAMM_NODE_HOST $KLAMM_NODE_RACK" >"$name.new"
mv "$name.new" "$name.request"
while [ -e "$0" ] && [ ! -s "$name.status" ]; do sleep 0.05; done
exit "$(cat "$name.status")"
"#;
const ROLL: &str = "roll --restart @hook --plan @roll.json --output json";
const TICK: Duration = Duration::from_millis(20);

/// A running restart command.
struct Request {
    node: BrokerId,
    environment: String,
    path: PathBuf,
}

impl Request {
    fn next(dir: &Path) -> Option<Self> {
        let mut paths = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
        let path = paths.find(|path| path.extension().is_some_and(|it| it == "request"))?;
        let text = fs::read_to_string(&path).unwrap();
        fs::remove_file(&path).unwrap();
        let (node, environment) = text.trim().split_once(' ').unwrap();
        Some(Self {
            node: BrokerId(node.parse().unwrap()),
            environment: environment.to_owned(),
            path,
        })
    }

    fn exit(&self, status: u8) {
        fs::write(self.path.with_extension("status"), status.to_string()).unwrap();
    }
}

fn write_script(path: impl AsRef<Path>, text: &str) {
    fs::write(&path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Writes to every partition of `t` until `work` has finished. Returns the failed writes too.
async fn under_load<T>(
    config: ClientConfig,
    partitions: i32,
    work: impl Future<Output = T>,
) -> (T, Vec<String>) {
    let producer = Producer::connect(config, Default::default()).await.unwrap();
    let mut deliveries = Vec::new();
    let load = async {
        loop {
            for index in 0..partitions {
                let record = ProducerRecord::new("t").partition(index).value("x");
                deliveries.push(producer.send(record).await.unwrap());
            }
            sleep(5 * TICK).await;
        }
    };
    let result = tokio::select! {
        result = work => result,
        never = load => never,
    };
    assert!(!deliveries.is_empty());
    let mut failures = Vec::new();
    for delivery in deliveries {
        failures.extend(delivery.await.err().map(|error| error.to_string()));
    }
    (result, failures)
}

/// Returns the printed command below the comment that contains `heading`.
#[track_caller]
fn printed<'a>(text: &'a str, heading: &str) -> &'a str {
    let mut lines = text.lines().skip_while(|line| !line.contains(heading));
    lines.nth(1).unwrap_or_else(|| panic!("{text}")).trim()
}

fn is_full() -> bool {
    std::env::var("KLAMM_FULL").is_ok_and(|it| it != "0")
}

impl Fixture {
    /// Three brokers and three controllers. Any one of each can stop.
    async fn rollable() -> Self {
        Self::rollable_with(&[]).await
    }

    async fn rollable_with(properties: &[(&str, &str)]) -> Self {
        let builder = EmbeddedCluster::builder()
            .controllers(3)
            .skip_fsync()
            .property("min.insync.replicas", "2")
            .property("replica.fetch.backoff.ms", "50")
            .property("broker.rack", "$(exit);'");
        let builder =
            (properties.iter()).fold(builder, |it, &(key, value)| it.property(key, value));
        let f = Self::on(builder.start().await.unwrap(), EVEN).await;
        write_script(f.expand("@hook"), HOOK);
        f
    }

    /// Returns the next restart that `roll` requests, or `None` once it has exited.
    async fn request_of(&self, roll: &mut Child) -> Option<Request> {
        eventually("a restart or the end of the roll", async || {
            let request = Request::next(self.cluster.dir());
            (request.is_some() || roll.try_wait().unwrap().is_some()).then_some(request)
        })
        .await
    }

    fn is_broker(&self, node: BrokerId) -> bool {
        self.cluster.brokers().any(|(id, _)| id == node)
    }

    async fn stop_node(&mut self, node: BrokerId) {
        match self.is_broker(node) {
            true => self.cluster.stop_broker(node).await.unwrap(),
            false => self.cluster.stop_controller_node(node).await.unwrap(),
        }
    }

    async fn start_node(&mut self, node: BrokerId) {
        match self.is_broker(node) {
            true => self.cluster.start_broker(node).await.unwrap(),
            false => self.cluster.start_controller_node(node).await.unwrap(),
        }
    }

    /// The nodes that the plan file records as finished.
    fn finished(&self) -> BTreeSet<BrokerId> {
        let text = fs::read_to_string(self.expand("@roll.json")).unwrap();
        let plan = klamm_plan::RollPlan::from_json(&text).unwrap();
        let finished = plan.in_state(klamm_plan::RollState::Finished);
        finished.map(|node| node.id).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_restarts_each_node_once_and_restores_partition_leaders() {
    let mut f = Fixture::rollable().await;
    let before = f.partitions().await;
    let command = format!("{ROLL} --controllers --parallel 3 --settle 0s --strict");
    f.expect(&format!("{command} --dry-run"), 0, r#""steps":6"#)
        .await;
    assert!(fs::metadata(f.expand("@roll.json")).is_err());

    let (mut roll, mut restarted) = (start(&f.line(&command)), Vec::new());
    while let Some(request) = f.request_of(&mut roll).await {
        if restarted.is_empty() {
            f.expect(&command, 1, "in use by another process").await;
        }
        let is_active = f.cluster.active_controller().await == Some(request.node);
        assert!(
            !is_active || restarted.len() == 5,
            "active controller must restart last: {restarted:?}"
        );
        f.stop_node(request.node).await;
        // Unlike a process, an embedded node can restart before `roll` is next scheduled.
        sleep(10 * TICK).await;
        f.start_node(request.node).await;
        request.exit(0);
        restarted.push(request.environment);
    }
    let finished = finish(roll).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert_eq!(restarted[..3], ["broker 127.0.0.1 $(exit);'"; 3]);
    assert_eq!(restarted[3..], ["controller 127.0.0.1"; 3]);
    assert_eq!(f.partitions().await, before);
    f.expect(&command, 0, "records a finished roll").await;
    let repeated = "roll --restart false --plan @roll.json";
    f.expect(repeated, 0, "6 of them by an earlier run").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_restores_the_isr_and_the_leaders_of_an_excluded_topic() {
    let mut f = Fixture::rollable().await;
    f.create("pair", &[&[1, 2]]).await;
    let mut roll = start(&f.line(&format!("{ROLL} 1 --settle 0s --exclude-topic pair")));
    let request = f.request_of(&mut roll).await.unwrap();
    f.stop_node(request.node).await;
    sleep(10 * TICK).await;
    f.start_node(request.node).await;
    request.exit(0);
    let finished = finish(roll).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    let pair = f
        .run("leaders --partitions --topic pair --output plain")
        .await;
    assert!(pair.contains(" leader=1 "), "{pair}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_aborts_if_the_restart_command_fails_hangs_or_has_no_effect() {
    let f = Fixture::rollable().await;
    for (command, cause) in [
        ("false", "the restart command failed (exit status: 1)"),
        ("true", "succeeded, but the node still runs after 1 s"),
        ("@hook", "the restart command still runs after 1 s"),
    ] {
        let roll = format!("roll 2 3 --restart {command} --plan @roll.json --wait 1s");
        let expected = "error: the roll stopped at node 2\n  cause: ";
        let mut roll = start(&f.line(&roll));
        roll.wait().await.unwrap();
        if command == "@hook" {
            // This ends the command, which keeps standard error open.
            fs::remove_file(f.expand(command)).unwrap();
        }
        let finished = finish(roll).await;
        let is_explained = finished.stderr.contains(expected) && finished.stderr.contains(cause);
        assert!(finished.code == Some(1) && is_explained, "{finished}");
    }
    assert_eq!(f.finished(), [].into());

    f.create("single", &[&[3]]).await;
    f.expect("roll --dry-run", 1, "node 3 cannot stop safely: single-0")
        .await;
    expect![[r#"
        STEP  NODE  ROLES   HOST       RACK       STATE
           1     1  broker  127.0.0.1  $(exit);'  pending
           2     2  broker  127.0.0.1  $(exit);'  pending
           3     3  broker  127.0.0.1  $(exit);'  pending

        3 nodes would be restarted in 3 steps
    "#]]
    .assert_eq(&f.run("roll --dry-run --exclude-topic s*").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_does_not_mistake_an_idle_disconnect_for_a_broker_restart() {
    let f = Fixture::rollable_with(&[("connections.max.idle.ms", "2000")]).await;
    let mut roll = start(&f.line(&format!("{ROLL} 1 --no-drain --wait 6s")));
    f.request_of(&mut roll).await.unwrap().exit(0);
    f.run("drain 1 --plan @drain.json").await;
    let finished = finish(roll).await;
    let is_unproven = finished.stderr.contains("the node still runs");
    assert!(finished.code == Some(1) && is_unproven, "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_blocked_by_another_down_broker_advises_running_the_check_command() {
    let mut f = Fixture::rollable().await;
    f.stop_node(BrokerId(3)).await;
    let roll = "roll 1 --restart false --plan @roll.json --wait 1s";
    f.expect(roll, 1, "' and 'klamm check --stop 1 --bootstrap-server")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_that_selects_a_dead_broker_prints_the_selection_of_the_others() {
    let mut f = Fixture::rollable().await;
    f.stop_node(BrokerId(2)).await;
    f.wait(|cluster| cluster.brokers.len() == 2).await;

    // The advice precedes the wait of 30 minutes.
    let roll = "roll --restart false --plan @roll.json";
    let mut waiting = f.start_until(roll, "klamm roll 1 3 --plan ").await;
    waiting.kill().await.unwrap();

    let preview = klamm(&f.line(&format!("{roll} --controllers --dry-run"))).await;
    let mut lines = preview.stderr.lines();
    let printed = lines.find_map(|line| line.trim().strip_prefix("klamm "));
    let printed = printed.expect(&preview.stderr);

    let others = klamm(&format!("{printed} --output json")).await;
    assert!(!others.stderr.contains("until it runs"), "{others}");
    let report: Value = others.stdout.parse().unwrap();
    assert_eq!(report["nodes"].as_array().unwrap().len(), 5, "{others}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_advises_excluding_topics_only_if_a_topic_prevents_it() {
    let f = Fixture::new(&[&[1]]).await;
    f.expect("roll 1 --dry-run", 1, "--exclude-topic").await;
    let only_voter = format!("roll {} --dry-run", EmbeddedCluster::CONTROLLER);
    f.expect(&only_voter, 1, "or leave that node out").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_during_a_rolling_restart_does_not_kill_the_running_restart_command() {
    let f = Fixture::rollable().await;
    // A terminal signals both klamm and the command.
    let script = "kill -INT $PPID $$; kill -HUP $$; echo started";
    let mut roll = tokio::process::Command::new(env!("CARGO_BIN_EXE_klamm"));
    roll.args(f.line("roll --yes --plan @roll.json").split_whitespace());
    let output = roll.args(["--restart", script]).output().await.unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(130), "{stderr}");
    for text in ["started\n", "make sure that node 1 runs"] {
        assert!(stderr.contains(text), "{stderr}");
    }
}

/// What happens to a node at some time of a seeded roll.
#[derive(Clone, Copy, Debug)]
enum Action {
    Stop,
    Crash,
    Start,
}

/// Rolls a cluster with commands that return early, do nothing or fail, with crashes of other
/// brokers, and with `kill -9` of klamm. The command is repeated until it succeeds.
struct SeededRoll {
    f: Fixture,
    rng: Rng,
    scheduled: Vec<(Instant, BrokerId, Action)>,
    /// The stopped nodes: since when, and whether a restart command stopped them.
    down: BTreeMap<BrokerId, (Instant, bool)>,
    /// The node of the latest restart command.
    requested: Option<BrokerId>,
    restarted: BTreeSet<BrokerId>,
    /// The number of commands that may still misbehave.
    faults: usize,
    log: Vec<String>,
}

impl SeededRoll {
    /// A crash this recent may go unnoticed.
    const BLIND_SPOT: Duration = Duration::from_secs(2);

    async fn run(seed: u64) {
        let mut rng = Rng::with_seed(seed);
        let flags = ["", "--controllers", "--parallel 3"][rng.usize(..3)];
        let mut this = Self {
            f: Fixture::rollable().await,
            rng,
            scheduled: Vec::new(),
            down: BTreeMap::new(),
            requested: None,
            restarted: BTreeSet::new(),
            faults: 3,
            log: vec![format!("seed {seed} {flags}")],
        };
        let line = this
            .f
            .line(&format!("{ROLL} {flags} --settle 300ms --wait 8s"));
        let (mut roll, deadline) = (start(&line), Instant::now() + 3 * PATIENCE);
        loop {
            assert!(
                Instant::now() < deadline,
                "rolling restart timed out: {:#?}",
                this.log
            );
            this.run_scheduled().await;
            if let Some(request) = Request::next(this.f.cluster.dir()) {
                this.handle(&request, &mut roll).await;
            } else if roll.try_wait().unwrap().is_some() {
                let finished = finish(roll).await;
                this.log.push(finished.stderr);
                match finished.code {
                    Some(0) => break,
                    code => assert!(
                        matches!(code, None | Some(1)),
                        "unexpected exit code: {:#?}",
                        this.log
                    ),
                }
                roll = start(&line);
            }
            sleep(TICK).await;
        }
        let nodes = if flags == "--controllers" { 6 } else { 3 };
        assert_eq!(this.restarted.len(), nodes, "{:#?}", this.log);
        assert_eq!(this.f.finished(), this.restarted, "{:#?}", this.log);
    }

    async fn handle(&mut self, request: &Request, roll: &mut Child) {
        let (node, now) = (request.node, Instant::now());
        self.log.push(format!("restart of {node} requested"));
        self.requested = Some(node);
        assert!(
            !self.f.finished().contains(&node),
            "a node must not be restarted again after its restart completed: {:#?}",
            self.log
        );
        let is_known = |since: Instant, by_command| by_command || now - since >= Self::BLIND_SPOT;
        let down = self.down.iter().filter(|(_, it)| is_known(it.0, it.1));
        let stopping = self.scheduled.iter();
        let stopping = stopping.filter_map(|(_, id, it)| matches!(it, Action::Stop).then_some(id));
        // Each broker is needed without another broker, and each voter without another voter.
        let mut missing = down.map(|(id, _)| id).chain(stopping);
        let is_peer = |&id: &BrokerId| id != node && self.f.is_broker(id) == self.f.is_broker(node);
        assert!(
            !missing.any(is_peer),
            "a node must not be restarted while a peer is down: {:#?}",
            self.log
        );

        let behaviour = if self.faults > 0 { self.rng.u8(..7) } else { 0 };
        self.faults -= usize::from(behaviour > 0);
        self.log.push(format!("behaviour {behaviour}"));
        match behaviour {
            // The command does nothing, or fails.
            1 | 2 => request.exit(behaviour - 1),
            // The command returns early, and klamm may be killed before the node stops.
            3 | 4 => {
                request.exit(0);
                if behaviour == 4 {
                    roll.start_kill().unwrap();
                }
                self.schedule(node, Action::Stop, 1_500..1_600);
            }
            _ => {
                self.stop(node, Action::Stop).await;
                if behaviour == 5 {
                    roll.start_kill().unwrap();
                } else if behaviour == 6 {
                    let other = BrokerId(self.rng.i32(1..=3));
                    self.schedule(other, Action::Crash, 0..3_000);
                }
                request.exit(0);
            }
        }
    }

    fn schedule(&mut self, node: BrokerId, action: Action, delay_ms: std::ops::Range<u64>) {
        let at = Instant::now() + Duration::from_millis(self.rng.u64(delay_ms));
        self.scheduled.push((at, node, action));
    }

    async fn run_scheduled(&mut self) {
        while let Some(index) = self.scheduled.iter().position(|it| it.0 <= Instant::now()) {
            match self.scheduled.remove(index) {
                (_, node, Action::Start) => {
                    self.log.push(format!("Start {node}"));
                    self.down.remove(&node);
                    self.f.start_node(node).await;
                }
                (_, node, action) => self.stop(node, action).await,
            }
        }
    }

    /// Stops a node, unless it is down already, and schedules its start.
    async fn stop(&mut self, node: BrokerId, action: Action) {
        self.log.push(format!("{action:?} {node}"));
        let by_command = matches!(action, Action::Stop);
        // A crash of the node whose restart is awaited cannot be distinguished from that restart.
        if by_command || self.requested == Some(node) {
            self.restarted.insert(node);
        }
        if self.down.contains_key(&node) {
            return;
        }
        if by_command {
            self.f.stop_node(node).await;
            self.schedule(node, Action::Start, 0..1_000);
        } else {
            self.f.cluster.kill_broker(node).await.unwrap();
            self.schedule(node, Action::Start, 3_000..6_000);
        }
        self.down.insert(node, (Instant::now(), by_command));
    }
}

/// `KLAMM_FULL=1` runs 100 seeds, ten at a time.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_with_random_faults_never_stops_a_node_while_a_peer_is_down() {
    let seeds = Vec::from_iter(if is_full() { 0..100 } else { 0..2 });
    for seeds in seeds.chunks(10) {
        let (tasks, mut rolls) = (LocalSet::new(), JoinSet::new());
        for &seed in seeds {
            rolls.spawn_local_on(SeededRoll::run(seed), &tasks);
        }
        tasks.run_until(rolls.join_all()).await;
    }
}
