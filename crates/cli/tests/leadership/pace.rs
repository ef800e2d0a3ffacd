//! Pacing. The client's scripted tests cover the order of requests and each kind of failure.

use super::*;

/// Broker 1 leads 60 partitions, which takes several waves to change.
const MANY: &[&[i32]] = &[&[1, 2, 3] as &[i32]; 60];
const ELECT: &str = "elect --election-type preferred --all-topic-partitions";

impl Fixture {
    /// Broker 2 leads every partition, although broker 1 is preferred and in sync.
    async fn displaced() -> Self {
        Self::displaced_with(SHORT_BACKOFF).await
    }

    async fn displaced_with(properties: &[(&str, &str)]) -> Self {
        let mut f = Self::with(MANY, properties).await;
        f.kill(1).await;
        f.revive(1).await;
        assert_eq!(f.counts().await, [0, 60, 0]);
        f
    }

    /// Starts a paced command, and freezes it once it has moved a leader.
    async fn freeze_midway(&self, command: &str) -> Child {
        let before = self.counts().await;
        let child = self.start_until(command, "paced elections: 0 of").await;
        // Short turns keep the command from finishing while a slow machine reads the leaders.
        eventually("a leader change", async || {
            signal(&child, Signal::CONT);
            tokio::time::sleep(Duration::from_millis(50)).await;
            signal(&child, Signal::STOP);
            let counts = self.counts().await;
            (counts != before).then_some(()).ok_or(counts)
        })
        .await;
        child
    }

    async fn interrupt_and_repeat(&self, command: &str, with: Signal, goal: [usize; 3]) {
        let child = self.freeze_midway(command).await;
        signal(&child, with);
        signal(&child, Signal::CONT);
        let finished = finish(child).await;
        assert_eq!(
            finished.code,
            (with == Signal::INT).then_some(130),
            "{finished}"
        );
        assert_ne!(self.counts().await, goal, "{finished}");
        self.run(command).await;
        assert_eq!(self.counts().await, goal, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_plans_continue() {
    let f = Fixture::with(&led_by_first::<60>(), SHORT_BACKOFF).await;
    let before = f.partitions().await;
    f.interrupt_and_repeat("drain 1 --plan @p", Signal::KILL, [0, 30, 30])
        .await;
    f.interrupt_and_repeat("restore @p", Signal::INT, [60, 0, 0])
        .await;
    assert_eq!(f.partitions().await, before);
    f.run("balance --dry-run --plan @b").await;
    f.interrupt_and_repeat("apply @b", Signal::KILL, [20; 3])
        .await;
    f.run("restore @b").await;
    f.interrupt_and_repeat("balance", Signal::INT, [20; 3])
        .await;
    assert!(
        f.partitions()
            .await
            .iter()
            .all(Partition::is_led_by_preferred)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_election_continues() {
    let f = Fixture::displaced().await;
    let command = format!("{ELECT} --stop-if-degraded");
    f.interrupt_and_repeat(&command, Signal::INT, [60, 0, 0])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_new_leader_fails_the_election() {
    let mut f = Fixture::displaced().await;
    let child = f.freeze_midway(ELECT).await;
    f.kill(1).await;
    signal(&child, Signal::CONT);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    assert!(finished.to_string().contains("broker 1 "), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn terminal_shows_the_progress() {
    let f = Fixture::displaced().await;
    let (_, text) = Terminal::start(&f.line(ELECT), (120, 50)).end().await;
    assert!(text.contains("/60 partitions, about "), "{text}");
    assert_eq!(f.counts().await, [60, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pace_and_batch_size_turn_the_pacing_off() {
    // With this backoff, the rest after a paced round would outlast the test.
    let f = Fixture::with(MANY, &[("replica.fetch.backoff.ms", "3600000")]).await;
    for (command, goal) in [
        ("drain 1 --no-pace", [0, 30, 30]),
        (
            "transfer -t t --partition all --to 2 --batch-size 10",
            [0, 60, 0],
        ),
    ] {
        let finished = tokio::time::timeout(PATIENCE, klamm(&f.line(command))).await;
        let finished = finished.expect(command);
        assert_eq!(finished.code, Some(0), "{finished}");
        assert!(!finished.stderr.contains("paced"), "{finished}");
        assert_eq!(f.counts().await, goal);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_backoff_gets_one_note() {
    for (properties, notes) in [(&[][..], 1), (SHORT_BACKOFF, 0)] {
        let f = Fixture::displaced_with(properties).await;
        for (command, goal) in [(ELECT, [60, 0, 0]), ("drain 1 --plan @p", [0, 30, 30])] {
            for flags in ["--dry-run", ""] {
                let finished = klamm(&f.line(&format!("{command} {flags}"))).await;
                let found = finished.stderr.matches("backoff.ms=50").count();
                assert_eq!((finished.code, found), (Some(0), notes), "{finished}");
                let has_time = finished.stderr.contains("would take about");
                assert_eq!(has_time, flags.contains("--dry-run"), "{finished}");
            }
            assert_eq!(f.counts().await, goal);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_partitions_wait_for_no_backoff() {
    // A round of written partitions would outlast the test.
    let properties = [("replica.fetch.backoff.ms", "3600000")];
    let f = Fixture::with(&[&[1, 2, 3] as &[i32]; 120], &properties).await;
    // A log that the broker has not created yet counts as written.
    eventually("an expected time of seconds", async || {
        let dry_run = klamm(&f.line("drain 1 --dry-run")).await;
        let is_quick = dry_run.stderr.contains(" s, apart from any trial");
        is_quick.then_some(()).ok_or(dry_run.stderr)
    })
    .await;
    f.run("drain 1 --plan @p").await;
    assert_eq!(f.counts().await, [0, 60, 60]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_ends_a_rest() {
    let f = Fixture::with(MANY, &[("replica.fetch.backoff.ms", "3600000")]).await;
    let child = f.freeze_midway("drain 1 --plan @p").await;
    signal(&child, Signal::INT);
    signal(&child, Signal::CONT);
    assert_eq!(finish(child).await.code, Some(130));
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_size_limits_a_round() {
    // With this backoff, the rest after the first round outlasts the test.
    let f = Fixture::with(MANY, &[("replica.fetch.backoff.ms", "3600000")]).await;
    let _drain = start(&f.line("drain 1 --plan @p --pace --batch-size 6"));
    f.wait(|cluster| cluster.leader_counts()[&BrokerId(1)] < 60)
        .await;
    assert_eq!(f.counts().await[0], 54);
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_needs_no_other_flag() {
    let f = Fixture::displaced().await;
    f.run(&format!("{ELECT} --strict")).await;
    assert_eq!(f.counts().await, [60, 0, 0]);
}

#[tokio::test]
async fn conflicting_flags_are_explained() {
    let unclean = ELECT.replace("preferred", "unclean");
    for (command, flags, cause) in [
        (ELECT, "--no-pace --bootstrap-server", "--no-pace"),
        (
            "balance",
            "--batch-size 5 --pause 1s --bootstrap-server",
            "--pause",
        ),
        (&unclean, "--bootstrap-server", "prolong their outage"),
        (
            ELECT,
            "--bootstrap-controller",
            "do not serve topic metadata",
        ),
    ] {
        let finished = klamm(&format!("{command} --pace {flags} 127.0.0.1:1")).await;
        assert_eq!(finished.code, Some(2), "{finished}");
        assert!(finished.stderr.contains(cause), "{finished}");
    }
}
