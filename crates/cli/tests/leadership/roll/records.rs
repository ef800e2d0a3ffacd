//! The policy for records, in every command that moves leaders. Each command gives broker 2
//! partitions of `t`, whose older records it has deleted as a follower.

mod continued;
mod evidence;
mod orders;

use klamm_client::ConfigResource;
use klamm_client::ReplicaOffsetKind::{self, LogEnd, LogStart};

use super::*;
use crate::support::Finished;

const PLAIN_ROLL: &str = "roll 1 --plan @p --restart @hook --settle 0s";

/// Each command. Some have a flag that must not weaken the policy.
const COMMANDS: [&str; 9] = [
    "elect --all --plan @p",
    "elect --topic t --partition 0 --plan @p --no-pace",
    "drain 1 --plan @p",
    "restore @p",
    "transfer --topic t --partition all --to 2 --plan @p --no-pace",
    "balance --topic t --plan @p",
    "apply @p",
    PLAIN_ROLL,
    "roll 1 --plan @p --restart @hook --settle 0s --no-drain",
];

const EXPECT: &str = "--expect log.retention.ms";
const FORCE: &str = "--force-broker 2";
const RECORDS: i64 = 4;
const DAY_MS: i64 = 86_400_000;
const SHORTER: &str = "broker 2 would delete records of t: its log.retention.ms";
const GAP: &str = "broker 2 has deleted records of";
const INCOMPLETE: &str = "broker 2 has deleted records of 2 of its partitions";

struct Case {
    f: Fixture,
    command: &'static str,
}

impl Case {
    async fn new(command: &'static str, is_proven: bool) -> Self {
        Self::with_brokers(3, command, is_proven).await
    }

    async fn with_brokers(count: u16, command: &'static str, is_proven: bool) -> Self {
        let builder = EmbeddedCluster::builder()
            .brokers(count)
            .skip_fsync()
            .property("min.insync.replicas", "1")
            .property("replica.fetch.backoff.ms", "50")
            .property("log.roll.ms", "1")
            .property("log.retention.check.interval.ms", "50");
        let f = Fixture::on(builder.start().await.unwrap(), &[&[1, 2], &[1, 2]]).await;
        write_script(f.expand("@hook"), HOOK);
        f.create("other", &[if is_proven { &[2, 3] } else { &[3, 2] }])
            .await;
        if command.starts_with("balance") {
            // A balance gives nothing to a broker that is last in all its lists.
            f.create("idle", &[&[3, 2, 1]]).await;
        }
        let producer = Producer::connect(f.config.clone(), Default::default())
            .await
            .unwrap();
        let now = jiff::Timestamp::now().as_millisecond();
        for (topic, index, days) in [
            ("t", 0, 2),
            ("t", 1, 2),
            ("t", 0, 0),
            ("t", 1, 0),
            ("other", 0, 0),
        ] {
            let record = ProducerRecord::new(topic).partition(index).value("x");
            let delivery = producer.send(record.timestamp(now - days * DAY_MS)).await;
            delivery.unwrap().await.unwrap();
        }
        if command.starts_with("elect") || command.starts_with("restore") {
            f.reassign(0, &[2, 1]).await;
            f.reassign(1, &[2, 1]).await;
        }
        if command.starts_with("restore") {
            f.run("drain 2 --topic t --plan @p").await;
        } else if command.starts_with("apply") {
            f.run("drain 1 --plan @p --dry-run").await;
        }
        let case = Self { f, command };
        case.set_retention(1).await;
        eventually("the deletion", async || {
            (
                case.offset(2, 0, LogStart).await,
                case.offset(2, 1, LogStart).await,
            ) == (Some(1), Some(1))
        })
        .await;
        case
    }

    async fn set_retention(&self, days: i64) {
        let (broker, value) = (
            ConfigResource::broker(BrokerId(2)),
            (days * DAY_MS).to_string(),
        );
        self.f.set_config(broker, "log.retention.ms", &value).await;
    }

    async fn offset(&self, broker: i32, index: i32, kind: ReplicaOffsetKind) -> Option<i64> {
        self.offset_in("t", broker, index, kind).await
    }

    async fn offset_in(
        &self,
        topic: &str,
        broker: i32,
        index: i32,
        kind: ReplicaOffsetKind,
    ) -> Option<i64> {
        let name = [TopicPartition::new(topic, index)];
        let offsets = self
            .f
            .admin
            .replica_offsets(BrokerId(broker), &name, kind, PATIENCE);
        Some(offsets.await.ok()?.pop_first()?.1.ok()?.offset.0)
    }

    /// Counts the records that the leaders of `t` have.
    async fn records(&self) -> i64 {
        eventually("the leaders' offsets", async || {
            let mut count = 0;
            for it in self.f.partitions().await {
                count += self.offset(it.leader?.0, it.index, LogEnd).await?;
                count -= self.offset(it.leader?.0, it.index, LogStart).await?;
            }
            Some(count)
        })
        .await
    }

    /// Runs a command line, and performs the restarts of a roll.
    async fn serve(&mut self, line: &str) -> Finished {
        let mut child = start(line);
        while let Some(request) = self.f.request_of(&mut child).await {
            self.f.stop_node(request.node).await;
            self.f.start_node(request.node).await;
            request.exit(0);
        }
        finish(child).await
    }

    /// Runs the command with `--yes`, which accepts nothing.
    async fn run(&mut self, flags: &str, status: i32, text: &str) -> Finished {
        let yes = if self.command.starts_with("check") {
            ""
        } else {
            "-y"
        };
        let line = self.f.line(&format!("{} {flags} {yes}", self.command));
        let finished = self.serve(&line).await;
        assert_eq!(finished.code, Some(status), "{line}\n{finished}");
        assert!(finished.to_string().contains(text), "{line}\n{finished}");
        finished
    }

    /// Like [`Self::run`], and requires that no record is lost.
    async fn keep(&mut self, flags: &str, status: i32, text: &str) -> Finished {
        let finished = self.run(flags, status, text).await;
        assert_eq!(self.records().await, RECORDS, "{finished}");
        finished
    }

    async fn recopy(&mut self) {
        self.f.stop_node(BrokerId(2)).await;
        for index in 0..2 {
            fs::remove_dir_all(self.f.expand(&format!("@broker-2/t-{index}"))).unwrap();
        }
        self.f.start_node(BrokerId(2)).await;
        (self.f.wait(|it| {
            it.partitions()
                .all(|(.., it)| it.isr.len() == it.replicas.len())
        }))
        .await;
    }

    fn records_compaction(&self) -> bool {
        let plan = fs::read_to_string(self.f.expand("@p")).unwrap_or_default();
        plan.contains(r#""may_be_compacted":true"#)
    }
}

/// Runs `test` for each command, with a proven and an unproven broker.
async fn for_each_case(test: impl AsyncFn(Case, bool)) {
    for command in COMMANDS {
        let run = async |is_proven| test(Case::new(command, is_proven).await, is_proven).await;
        tokio::join!(Box::pin(run(true)), Box::pin(run(false)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bare_command_keeps_the_records() {
    for_each_case(async |mut case, is_proven| {
        let preview = case.keep("--dry-run", 0, SHORTER).await;

        // A balance plans around the broker.
        if case.command.starts_with("balance") {
            case.keep(FORCE, 0, SHORTER).await;
            case.set_retention(7).await;
            case.keep("", 0, INCOMPLETE).await;
            return;
        }
        assert!(
            preview.stderr.contains("would refuse broker 2"),
            "{preview}"
        );
        case.keep(FORCE, 1, SHORTER).await;

        // An election has demoted the broker, so its restore takes over.
        let election = case.command.starts_with("elect").then_some(case.command);
        if election.is_some() {
            case.keep("", 1, "because of log.retention.ms").await;
            case.command = "restore @p";
        }
        case.keep("", 1, SHORTER).await;
        assert!(!case.records_compaction());

        case.set_retention(7).await;
        case.keep("--dry-run", 0, GAP).await;
        let refusal = case.keep("", 1, GAP).await;

        // Each command takes both of the printed ways out.
        if is_proven {
            assert!(refusal.stderr.contains(FORCE), "{refusal}");
            let accepted = case.run(FORCE, 0, "").await;
            assert!(case.records().await < RECORDS, "{accepted}");
            case.run("", 0, "").await;
        } else {
            case.recopy().await;
            case.keep("", 0, "").await;
        }
        if let Some(election) = election {
            case.command = election;
            case.run("", 0, "").await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expected_key_accepts_the_loss() {
    for_each_case(async |mut case, is_proven| {
        let finished = case.run(EXPECT, 0, "").await;
        let last = finished.stdout.lines().last().unwrap();
        let remarks = [
            last.contains("no producer trial"),
            finished.stderr.contains("was not tested as a leader"),
        ];
        let is_roll = case.command.starts_with("roll");
        assert_eq!(remarks, [is_roll, !is_roll && !is_proven], "{finished}");
        assert!(case.records().await < RECORDS, "{finished}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_steps_of_an_election_keep_the_records() {
    let mut case = Case::new("elect --plan @p", false).await;
    let refusal = case.keep("--all", 1, SHORTER).await;

    case.set_retention(7).await;
    let lines = refusal.stderr.lines();
    let mut printed = lines.filter_map(|it| it.trim().strip_prefix("klamm "));
    let listing = printed.next().unwrap();
    assert!(listing.starts_with("check --gaps 2"), "{refusal}");
    assert_eq!(klamm(listing).await.code, Some(1), "{listing}");

    let restore = printed.find(|line| line.starts_with("restore")).unwrap();
    assert_eq!(klamm(restore).await.code, Some(1));
    case.recopy().await;
    assert_eq!(klamm(restore).await.code, Some(0));
    assert_eq!(case.records().await, RECORDS);
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_compares_a_returning_leader() {
    let mut case = Case::new("roll 2 --plan @p --restart @hook --settle 0s", false).await;
    case.f.reassign(0, &[2, 1]).await;
    case.keep("", 1, EXPECT).await;
    case.run(EXPECT, 0, "").await;
    assert_eq!(case.f.counts().await, [1, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_apply_keeps_the_flags() {
    let mut case = Case::new("drain 1 --plan @p --dry-run", true).await;
    for (flags, kept) in [
        ("--no-pace", "--no-pace"),
        (
            "--pace --strict --wait 9s --batch-size 2",
            "--batch-size 2 --wait 9s --strict --pace",
        ),
        ("--batch-size 1 --pause 1s", "--batch-size 1 --pause 1s"),
    ] {
        let preview = case.run(flags, 0, kept).await;
        let mut lines = preview.stderr.lines();
        let applied = klamm(
            lines
                .find_map(|it| it.trim().strip_prefix("klamm "))
                .unwrap(),
        )
        .await;
        assert!(applied.stderr.contains(SHORTER), "{applied}");
        assert_eq!((applied.code, case.records().await), (Some(1), RECORDS));
        fs::remove_file(case.f.expand("@p")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reassignment_keeps_the_records() {
    for is_proven in [true, false] {
        let mut case = Case::new("reassignments --execute @file --journal @p", is_proven).await;
        let file = r#"{"partitions":[{"topic":"t","partition":0,"replicas":[2,3]}]}"#;
        fs::write(case.f.expand("@file"), file).unwrap();
        case.keep("", 1, SHORTER).await;
        let listed = klamm(&case.f.line("reassignments --journal @p")).await;
        assert!(
            listed.code == Some(0) && !listed.stderr.contains("unfinished"),
            "{listed}"
        );
        case.set_retention(7).await;
        case.keep("", 1, "1 of its partitions (t-0)").await;
        if is_proven {
            case.run(FORCE, 0, "").await;
            assert_eq!(case.records().await, RECORDS - 1);
        } else {
            case.recopy().await;
            let finished = case.keep("", 0, "").await;
            assert!(
                finished
                    .stderr
                    .contains("broker 2 was not tested as a leader"),
                "{finished}"
            );
            assert!(!Path::new(&case.f.expand("@p")).exists());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_reassignment_protects_from_elections() {
    let mut case = Case::new("elect --all --plan @e", false).await;
    case.f.create("new", &[&[1, 3]]).await;
    let file = r#"{"partitions": [{"topic": "new", "partition": 0, "replicas": [1, 2]}]}"#;
    fs::write(case.f.expand("@file"), file).unwrap();
    let execute = "reassignments --execute @file --journal @journal --yes";
    case.f.expect(execute, 1, "has put broker 2 last").await;

    case.set_retention(7).await;
    case.keep("", 0, "").await;
    case.command = "restore 2";
    case.keep("", 1, INCOMPLETE).await;
    case.recopy().await;
    case.keep("", 0, "").await;
    case.f.run(execute).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn correction_is_no_change_of_the_roll() {
    let mut case = Case::new("roll 1 2 --plan @p --restart @hook --settle 0s", true).await;
    case.keep("", 1, SHORTER).await;
    case.set_retention(7).await;
    case.recopy().await;
    let finished = case.keep("", 0, "").await;
    assert!(!finished.stdout.contains("log.retention.ms"), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_repair_excuses_no_other_broker() {
    let roll = "roll --plan @p --settle 0s --expect log.retention.hours=168";
    let mut case = Case::new(roll, true).await;
    let (third, key) = (|| ConfigResource::broker(BrokerId(3)), "log.retention.ms");
    case.f.set_config(third(), key, "86400000").await;
    case.keep("--before 3", 0, "").await;
    case.f.set_config(third(), key, "604800000").await;
    case.f.stop_node(BrokerId(3)).await;
    case.f.start_node(BrokerId(3)).await;
    case.keep("--after 3", 0, key).await;
    case.keep("--before 1", 1, SHORTER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_successor_passes_its_own_restart() {
    let mut case = Case::new("roll 1 2 --plan @p --restart @hook --settle 0s", true).await;
    case.keep("", 1, SHORTER).await;
    case.set_retention(7).await;

    let stopped = case.run(&format!("{FORCE} --verify false"), 1, "").await;
    assert!(!stopped.stderr.contains(FORCE), "{stopped}");
    case.run(FORCE, 0, "2 of 2 nodes restarted").await;
}
