//! Seeded rolls of good and bad changes. The nodes are processes, so that a crash is real and each
//! broker has its own configuration. klamm uses one listener, and applications use two others.

mod admission;
mod lost_plan;
mod settings;
mod unreachable;

use std::process::Stdio;

use klamm_client::TopicSelection;
use klamm_client::leadership::observe;
use klamm_security::server::LoopbackCertificates;
use klamm_testkit::free_ports;
use tokio::process::Command;

use super::*;

const CONTROLLER: i32 = 9;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    None,
    NewCa,
    NewPort,
    CrashAfterStart,
    CrashAsLeader,
    CrashLoop,
    ExpiredCertificate,
    ClosedPort,
    RemovedListener,
    ControllerAddress,
    /// The address that klamm uses becomes that of a load balancer on the spare port.
    LoadBalancer,
}

impl Change {
    const GOOD: [Self; 3] = [Self::NewCa, Self::NewPort, Self::None];
    const BAD: [Self; 5] = [
        Self::CrashAfterStart,
        Self::CrashAsLeader,
        Self::CrashLoop,
        Self::ExpiredCertificate,
        Self::ClosedPort,
    ];
}

struct Node {
    ports: [u16; 4],
    process: Option<Child>,
    change: Change,
    crash_at: Option<Instant>,
}

struct Campaign {
    nodes: BTreeMap<i32, Node>,
    dir: tempfile::TempDir,
    rng: Rng,
    /// When a node first crashed, or started with a broken listener.
    broken_at: Option<Instant>,
    label: String,
    /// Further settings of every node.
    properties: &'static str,
}

impl Campaign {
    async fn run(seed: u64, change: Change) {
        let mut this = Self::start(seed, change, "").await;
        let admin = this.create_topic().await;
        let line = format!(
            "klamm roll --restart ./hook --plan roll.json --settle 500ms --wait 2m \
             --bootstrap-server 127.0.0.1:{}",
            this.nodes[&1].ports[0]
        );
        let first_changed = this.rng.i32(1..=2);
        let (code, text, restarted) = this.roll(&admin, &line, change, first_changed).await;
        let context = format!("{}: {text}", this.label);
        if Change::GOOD.contains(&change) {
            assert_eq!((code, restarted), (Some(0), vec![1, 2, 3]), "{context}");
            let is_named = text.contains("not verified: listener SSL of broker 3");
            return assert_eq!(is_named, change == Change::NewCa, "{context}");
        }
        assert!(code == Some(1) && this.broken_at.is_some(), "{context}");
        if matches!(change, Change::ExpiredCertificate | Change::ClosedPort) {
            let leaders = usable_cluster(&admin).await.leader_counts();
            assert_eq!(leaders[&BrokerId(first_changed)], 0, "{context}");
            assert!(text.contains("--exclude-listener"), "{context}");
        }

        // The printed commands must repair the cluster, even if a node is down.
        for node in this.nodes.values_mut() {
            (node.change, node.crash_at) = (Change::None, None);
        }
        this.broken_at = None;
        let is_revert = this.rng.bool();
        let heading = if is_revert {
            "# after reverting"
        } else {
            "# after correcting"
        };
        let line = text.lines().skip_while(|it| !it.contains(heading)).nth(1);
        let (code, text, again) = this.roll(&admin, line.unwrap(), Change::None, 1).await;
        let context = format!("{context}{text}");
        assert_eq!(code, Some(0), "{context}");
        assert!(again.contains(&first_changed), "{context}");
        let (restarted, again) = (BTreeSet::from_iter(restarted), BTreeSet::from_iter(again));
        match is_revert {
            true => assert_eq!(again, restarted, "{context}"),
            false => assert_eq!(&again | &restarted, [1, 2, 3].into(), "{context}"),
        }
    }

    fn servers(&self) -> String {
        [1, 2, 3]
            .map(|id| format!("127.0.0.1:{}", self.nodes[&id].ports[0]))
            .join(",")
    }

    async fn create_topic(&self) -> Admin {
        eventually("the topic", async || {
            let admin = Admin::connect(config(&self.servers())).await.ok()?;
            let live = observe(&admin, &TopicSelection::All)
                .await
                .ok()?
                .brokers
                .len();
            (live == 3).then_some(())?;
            let lists = [[1, 2, 3], [2, 3, 1], [3, 1, 2]];
            let topics = [NewTopic {
                placement: Placement::Assigned(lists.iter().map(|list| ids(list)).collect()),
                ..NewTopic::new("t", 3, 3)
            }];
            admin
                .create_topics(&topics, Default::default())
                .await
                .ok()?;
            let view = read_view(&admin, ViewOptions::METADATA).await.ok()?;
            view.cluster.topics.contains_key("t").then_some(admin)
        })
        .await
    }

    async fn start(seed: u64, change: Change, properties: &'static str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write_script(dir.path().join("hook"), HOOK);
        for (name, days) in [("old", 1), ("new", 1), ("expired", -1)] {
            let store = LoopbackCertificates::generate("test", None, days)
                .unwrap()
                .key_store;
            fs::write(dir.path().join(name), store).unwrap();
        }
        let node = || Node {
            ports: std::array::from_fn(|_| free_ports(1)[0]),
            process: None,
            change: Change::None,
            crash_at: None,
        };
        let mut this = Self {
            nodes: [CONTROLLER, 1, 2, 3].map(|id| (id, node())).into(),
            dir,
            rng: Rng::with_seed(seed),
            broken_at: None,
            properties,
            label: format!("seed {seed}, {change:?}"),
        };
        for id in [CONTROLLER, 1, 2, 3] {
            let file = this.configure(id);
            let formatted = klamm(&format!("format -t AAAAAAAAAAAAAAAAAAAAAw -c {file}")).await;
            assert_eq!(formatted.code, Some(0), "{formatted}");
            this.start_node(id);
        }
        this
    }

    /// Writes a node's file. With the default min ISR of 1, a crash does not make a stop unsafe.
    fn configure(&self, id: i32) -> String {
        let (dir, Node { ports, change, .. }) = (self.dir.path().display(), &self.nodes[&id]);
        let [own, tls, plain, spare] = ports.map(|port| format!("127.0.0.1:{port}"));
        let voter = format!("127.0.0.1:{}", self.nodes[&CONTROLLER].ports[0]);
        let public = if *change == Change::LoadBalancer {
            &spare
        } else {
            &own
        };
        let (bound, advertised, store) = match change {
            Change::ControllerAddress => (&plain, &voter, "old"),
            Change::NewPort => (&spare, &spare, "old"),
            Change::ClosedPort => (&spare, &plain, "old"),
            Change::NewCa => (&plain, &plain, "new"),
            Change::ExpiredCertificate => (&plain, &plain, "expired"),
            _ => (&plain, &plain, "old"),
        };
        let role = match id {
            CONTROLLER => format!("process.roles=controller\nlisteners=CONTROLLER://{own}"),
            _ => format!(
                "process.roles=broker
                 listeners=PLAINTEXT://{own},SSL://{tls},APP://{bound}
                 advertised.listeners=PLAINTEXT://{public},SSL://{tls},APP://{advertised}
                 ssl.keystore.type=PEM
                 ssl.keystore.location={dir}/{store}"
            ),
        };
        let role = match change {
            Change::RemovedListener => role.replace(&format!(",APP://{plain}"), ""),
            _ => role,
        };
        let properties = self.properties;
        let text = format!(
            "node.id={id}
             log.dirs={dir}/{id}
             controller.listener.names=CONTROLLER
             controller.quorum.voters={CONTROLLER}@{voter}
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,\
             APP:PLAINTEXT
             auto.leader.rebalance.enable=false
             replica.fetch.backoff.ms=50
             {properties}
             {role}"
        );
        let file = format!("{dir}/{id}.properties");
        fs::write(&file, text).unwrap();
        file
    }

    fn start_node(&mut self, id: i32) {
        let role = if id == CONTROLLER {
            "controller"
        } else {
            "broker"
        };
        let mut command = Command::new(env!("CARGO_BIN_EXE_klamm"));
        command.args([role, "--config", &self.configure(id)]);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        self.nodes.get_mut(&id).unwrap().process =
            Some(command.kill_on_drop(true).spawn().unwrap());
    }

    async fn stop_node(&mut self, id: i32, how: Signal) {
        if let Some(mut process) = self.nodes.get_mut(&id).unwrap().process.take() {
            signal(&process, how);
            process.wait().await.unwrap();
        }
    }

    /// Runs a command line, and applies `change` to the brokers from `first_changed` on. Returns
    /// the exit code, standard error and the restarted nodes.
    async fn roll(
        &mut self,
        admin: &Admin,
        line: &str,
        change: Change,
        first_changed: i32,
    ) -> (Option<i32>, String, Vec<i32>) {
        let words = line.trim().strip_prefix("klamm ").unwrap();
        let mut roll = crate::support::start_with_env(words, self.dir.path(), &[]);
        let mut restarted = Vec::new();
        while roll.try_wait().unwrap().is_none() {
            if let Some(request) = Request::next(self.dir.path()) {
                let (id, since) = (request.node.0, self.broken_at.map(|at| at.elapsed()));
                assert!(
                    since.is_none_or(|it| it <= SeededRoll::BLIND_SPOT),
                    "{}: node {id} was restarted {since:?} after a failure",
                    self.label
                );
                self.stop_node(id, Signal::TERM).await;
                let change = if id < first_changed {
                    Change::None
                } else {
                    change
                };
                self.nodes.get_mut(&id).unwrap().change = change;
                self.start_node(id);
                if matches!(change, Change::ExpiredCertificate | Change::ClosedPort) {
                    self.broken_at.get_or_insert_with(Instant::now);
                }
                request.exit(0);
                restarted.push(id);
            }
            self.crash_if_due(admin, first_changed).await;
            sleep(5 * TICK).await;
        }
        let finished = finish(roll).await;
        (finished.code, finished.stderr, restarted)
    }

    async fn crash_if_due(&mut self, admin: &Admin, id: i32) {
        let node = self.nodes.get_mut(&id).unwrap();
        let change = node.change;
        let delay_ms = match change {
            Change::CrashAfterStart | Change::CrashAsLeader => 0..2_000,
            Change::CrashLoop => 500..3_000,
            _ => return,
        };
        if node.crash_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.broken_at.get_or_insert_with(Instant::now);
            self.stop_node(id, Signal::KILL).await;
            if change == Change::CrashLoop {
                self.start_node(id);
            }
        } else if node.crash_at.is_none()
            && let Ok(cluster) = observe(admin, &TopicSelection::All).await
            && let Some(&led) = cluster.leader_counts().get(&BrokerId(id))
            && (led > 0 || change != Change::CrashAsLeader)
        {
            node.crash_at = Some(Instant::now() + Duration::from_millis(self.rng.u64(delay_ms)));
        }
    }
}

/// `KLAMM_FULL=1` runs 50 seeds, five at a time.
async fn campaign(changes: &[Change], quick: usize) {
    let rolls = (0..).zip(changes.iter().cycle());
    for rolls in Vec::from_iter(rolls.take(if is_full() { 50 } else { quick })).chunks(5) {
        let (tasks, mut running) = (LocalSet::new(), JoinSet::new());
        for &(seed, &change) in rolls {
            running.spawn_local_on(Campaign::run(seed, change), &tasks);
        }
        tasks.run_until(running.join_all()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_change_stops_the_roll() {
    campaign(&Change::BAD, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn good_change_reaches_every_broker() {
    campaign(&Change::GOOD, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_leader_is_drained_and_reverted() {
    let properties =
        "inter.broker.listener.name=APP\nmin.insync.replicas=2\nreplica.lag.time.max.ms=12000";
    let mut c = Campaign::start(0, Change::ClosedPort, properties).await;
    let (admin, servers, one) = (c.create_topic().await, c.servers(), BrokerId(1));
    let partitions = async || usable_cluster(&admin).await.topics["t"].partitions.clone();
    let before = partitions().await;
    let line = format!(
        "klamm roll --restart ./hook --plan roll.json --settle 2s --wait 1m \
         --exclude-listener APP --bootstrap-server {servers}"
    );
    let roll = c.roll(&admin, &line, Change::ClosedPort, 1);
    let ((code, text, restarted), failed_writes) = under_load(config(&servers), 3, roll).await;
    assert_eq!(
        (code, restarted, failed_writes),
        (Some(1), vec![1], vec![]),
        "{text}"
    );
    assert!(
        text.contains("still drained, until the roll continues: node 1"),
        "{text}"
    );
    assert!(partitions().await.iter().all(|it| it.leader != Some(one)));

    // A premature restore leaves the broker alone in an ISR, which must not prevent the revert.
    let dir = c.dir.path().display();
    klamm(&format!(
        "restore {dir}/roll.json --force-broker 1 --exclude-listener APP \
         --bootstrap-server {servers}"
    ))
    .await;
    eventually("an ISR of one", async || {
        partitions().await.into_iter().find(|it| it.isr == [one])
    })
    .await;
    c.broken_at = None;
    let revert = text
        .lines()
        .skip_while(|it| !it.contains("# after reverting"))
        .nth(1);
    let (code, text, restarted) = c.roll(&admin, revert.unwrap(), Change::None, 1).await;
    assert_eq!((code, restarted), (Some(0), vec![1]), "{text}");
    assert!(text.contains("acks=1 records"), "{text}");
    assert_eq!(partitions().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_listener_stops_the_roll_until_it_is_excluded() {
    let mut c = Campaign::start(0, Change::RemovedListener, "").await;
    let admin = c.create_topic().await;
    let line = format!("klamm {}", c.roll_line("1 2 --yes"));

    let (code, text, restarted) = c.roll(&admin, &line, Change::RemovedListener, 1).await;
    let led = usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
    assert_eq!((code, restarted, led), (Some(1), vec![1], 0), "{text}");
    assert!(text.contains("no longer has listener APP"), "{text}");

    let accepting = printed(&text, "if nothing needs listener APP");
    assert_eq!(text.lines().last().map(str::trim), Some(accepting));
    let (code, text, restarted) = c.roll(&admin, accepting, Change::RemovedListener, 1).await;
    assert_eq!((code, restarted), (Some(0), vec![2]), "{text}");
    assert!(
        text.contains("this roll has removed listener APP"),
        "{text}"
    );

    // The finished brokers do not excuse the next one.
    let line = format!("klamm {}", c.roll_line("3"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::RemovedListener, 1).await;
    assert_eq!((code, restarted), (Some(1), vec![]), "{text}");
    assert!(text.contains("no longer has listener APP"), "{text}");
}

/// Forwards each connection to the next of the `backends`.
async fn balance_load(port: u16, backends: [u16; 3]) {
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port))
        .await
        .unwrap();
    for backend in backends.into_iter().cycle() {
        let (mut client, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            let mut server = tokio::net::TcpStream::connect(("127.0.0.1", backend)).await?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn address_of_another_server_stops_the_roll() {
    for (change, evidence) in [
        (Change::ControllerAddress, "is not a broker"),
        (Change::LoadBalancer, "to another broker"),
    ] {
        let mut c = Campaign::start(0, change, "").await;
        let (admin, servers) = (c.create_topic().await, c.servers());
        let backends = [1, 2, 3].map(|id| c.nodes[&id].ports[0]);
        tokio::spawn(balance_load(c.nodes[&1].ports[3], backends));
        let line = format!(
            "klamm roll --restart ./hook --plan roll.json --settle 0s --wait 20s \
             --bootstrap-server {servers}"
        );
        let (code, text, restarted) = c.roll(&admin, &line, change, 1).await;
        assert_eq!((code, restarted), (Some(1), vec![1]), "{text}");
        assert!(text.contains(evidence), "{text}");
        assert!(!text.contains("returning the leadership"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_outside_the_step_are_checked() {
    let mut c = Campaign::start(0, Change::ExpiredCertificate, "").await;
    let (admin, servers) = (c.create_topic().await, c.servers());
    let roll = format!("klamm roll --restart ./hook --settle 0s --bootstrap-server {servers}");
    let (code, text, _) = c
        .roll(&admin, &format!("{roll} 1 --plan a.json"), Change::None, 1)
        .await;
    assert_eq!(code, Some(0), "{text}");

    c.stop_node(1, Signal::TERM).await;
    c.nodes.get_mut(&1).unwrap().change = Change::ExpiredCertificate;
    c.start_node(1);
    let check = klamm(&format!(
        "check --strict --wait 1m --bootstrap-server {servers}"
    ))
    .await;
    assert_eq!(check.code, Some(0), "{check}");
    for (arguments, expected, evidence) in [
        (
            "--plan b.json --wait 3s",
            vec![],
            "broker 1 cannot take over",
        ),
        ("--plan a.json", vec![2], "the roll stopped at node 1"),
    ] {
        let line = format!("{roll} 2 {arguments}");
        let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
        assert_eq!((code, restarted), (Some(1), expected), "{text}");
        assert!(
            text.contains(evidence) && text.contains("expired"),
            "{text}"
        );
        assert!(text.contains("--exclude-listener SSL"), "{text}");
    }
}
