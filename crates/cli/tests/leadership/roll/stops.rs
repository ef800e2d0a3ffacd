//! When a roll stops or waits, and how it continues.

use klamm_client::leadership::{Roll, RollEvent, RollFile, RollOptions, WaitReason};

use super::*;
use crate::support::CTRL_C;

impl Fixture {
    pub(super) async fn restart_node(&mut self, node: BrokerId) {
        self.stop_node(node).await;
        sleep(10 * TICK).await;
        self.start_node(node).await;
    }

    /// Performs the restarts of a roll, whose commands exit with `status`. Asserts the roll's exit
    /// code and the restarted nodes, and returns its standard error.
    pub(super) async fn serve(
        &mut self,
        flags: &str,
        status: u8,
        code: i32,
        nodes: &[i32],
    ) -> String {
        let mut roll = start(&self.line(&format!("{ROLL} --settle 0s {flags}")));
        let mut restarted = Vec::new();
        while let Some(request) = self.request_of(&mut roll).await {
            self.restart_node(request.node).await;
            request.exit(status);
            restarted.push(request.node.0);
        }
        let finished = finish(roll).await;
        assert_eq!(
            (finished.code, &*restarted),
            (Some(code), nodes),
            "{finished}"
        );
        finished.stderr
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_verification_stops_the_roll_until_it_passes() {
    let mut f = Fixture::rollable().await;
    let script = "#!/bin/sh\necho \"testing $KLAMM_NODE_ID\"; test -e \"$0.ok\"";
    write_script(f.expand("@verify"), script);
    for restarted in [&[1][..], &[]] {
        let text = f.serve("1 2 --verify @verify", 0, 1, restarted).await;
        for part in ["testing 1", "restarted: node 1; not restarted: node 2"] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!((f.finished(), f.counts().await), ([].into(), [0, 3, 3]));
    }
    f.expect(&format!("{ROLL} --again 2"), 2, "no restart of node 2")
        .await;
    fs::write(f.expand("@verify.ok"), "").unwrap();
    f.serve("1 2 --verify @verify --no-pace", 0, 0, &[2]).await;
    // A revert reaches every node before any is verified.
    f.serve("1 2 --again 1,2 --verify false", 0, 1, &[1, 2])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn continued_roll_restores_an_excluded_topic() {
    for again in [true, false] {
        let mut f = Fixture::rollable().await;
        let node = BrokerId(1);
        f.create("pair", &[&[1, 2]]).await;
        let flags = "1 --exclude-topic pair --verify false";
        f.serve(flags, 0, 1, &[1]).await;
        f.stop_node(node).await;

        let (admin, mut options) = (f.admin.clone(), RollOptions::default());
        (options.nodes, options.settle) = ([node].into(), Duration::ZERO);
        options.again.extend(again.then_some(node));
        let mut file = RollFile::open(f.expand("@roll.json")).unwrap();
        let roll = Roll::plan(&admin, options, |topic| topic != "pair", file.plan());
        let mut roll = roll.await.unwrap();
        let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
        let notify = move |it| sender.send(it).unwrap();
        let run = roll.run(&mut file, |_| async { Ok(()) }, notify);
        let starter = async {
            while !matches!(events.recv().await.unwrap(), RollEvent::WaitingFor(_)) {}
            f.start_node(node).await;
        };
        tokio::join!(run, starter).0.unwrap();
        let leaders = "leaders --partitions --topic pair --output plain";
        f.expect(leaders, 0, " leader=1 ").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reboot_over_ssh_is_not_repeated() {
    let mut f = Fixture::rollable().await;
    f.serve("1", 1, 1, &[1]).await;
    f.serve("1", 255, 1, &[1]).await;
    f.serve("1", 255, 0, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_plan_fails_after_an_hour() {
    let mut f = Fixture::rollable().await;
    f.serve("1", 0, 0, &[1]).await;
    let path = f.expand("@roll.json");
    for (minutes, code) in [(50, 0), (11, 2)] {
        let mut plan =
            klamm_plan::RollPlan::from_json(&fs::read_to_string(&path).unwrap()).unwrap();
        *plan.nodes[0].finished_at_ms.as_mut().unwrap() -= minutes * 60_000;
        fs::write(&path, plan.to_json()).unwrap();
        let text = f.serve("1", 0, code, &[]).await;
        let last = text.lines().last().unwrap();
        assert!(
            last.contains("no node was restarted") && last.contains("delete"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_of_another_broker_delays_a_safe_step() {
    let mut f = Fixture::rollable_with(&[("min.insync.replicas", "1")]).await;
    let (admin, mut options) = (f.admin.clone(), RollOptions::default());
    options.settle = Duration::from_secs(2);
    let mut file = RollFile::open(f.expand("@roll.json")).unwrap();
    let mut roll = Roll::plan(&admin, options, |_| true, None).await.unwrap();
    f.kill(3).await;
    let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
    let restart = |_: &_| async { Err("the test ends here".to_owned()) };
    let run = roll.run(&mut file, restart, move |it| sender.send(it).unwrap());
    let run: std::pin::Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(run);
    let observer = async {
        let (mut degraded, mut returned_at) = (0, None);
        loop {
            match events.recv().await.unwrap() {
                RollEvent::WaitingFor(wait) if wait.reason == WaitReason::Degraded => {
                    degraded += 1;
                    if degraded == 3 {
                        returned_at = Some(Instant::now());
                        f.start_node(BrokerId(3)).await;
                    }
                }
                RollEvent::Restarting(_) => return returned_at.map(|at| at.elapsed()),
                _ => {}
            }
        }
    };
    let (_, quiet) = tokio::join!(run, observer);
    assert!(quiet >= Some(Duration::from_secs(6)), "{quiet:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_command_reads_the_terminal_and_outlives_it() {
    let f = Fixture::rollable().await;
    let script = "#!/bin/sh -e\necho password:; read word; echo \"got $word\"
        while [ -e \"$0\" ] && [ ! -e \"$0.go\" ]; do sleep 0.05; done
        seq 100000; seq 100000 >&2; touch \"$0.done\"";
    write_script(f.expand("@script"), script);
    let line = f.line("roll --yes --plan @roll.json --restart @script");
    let mut terminal = Terminal::start(&line, (200, 50));
    terminal.expect("password:").await;
    terminal.press(&format!("word{ENTER}")).await;
    terminal.expect("got word").await;
    terminal.press(CTRL_C).await;
    terminal.expect("restart not confirmed: node 1").await;
    drop(terminal);
    fs::write(f.expand("@script.go"), "").unwrap();
    eventually("the end of the command", async || {
        fs::metadata(f.expand("@script.done")).ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_roll_prints_the_reassignment_command() {
    let mut f = Fixture::with(&[&[1, 2], &[2, 3]], &[("min.insync.replicas", "1")]).await;
    f.create("a", &[&[1]]).await;
    f.create("b", &[&[2]]).await;
    f.expect(
        "roll --dry-run",
        1,
        "--replication-factor 2 --topic a --topic b",
    )
    .await;
    f.kill(3).await;
    let roll = "roll 2 --restart false --plan @roll.json --wait 1s --exclude-topic b";
    f.expect(roll, 1, "--generate --remove-broker 3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_is_not_a_restart() {
    let mut f = Fixture::rollable().await;
    let mut roll = start(&f.line(&format!("{ROLL} 1 --settle 0s --timeout 6s")));
    let request = f.request_of(&mut roll).await.unwrap();
    f.cluster.pause_broker(request.node).unwrap();
    request.exit(0);
    eventually("the apparent stop", async || {
        let plan = fs::read_to_string(f.expand("@roll.json")).unwrap();
        plan.contains(r#""restarted""#).then_some(())
    })
    .await;
    f.cluster.resume_broker(request.node).unwrap();
    let finished = finish(roll).await;
    let is_disproved = finished
        .stderr
        .contains("has returned with its old process");
    assert!(finished.code == Some(1) && is_disproved, "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_session_cache_passes_a_strict_roll() {
    let mut f = Fixture::rollable_with(&[("max.incremental.fetch.session.cache.slots", "0")]).await;
    let text = f.serve("1 --strict", 0, 0, &[1]).await;
    assert!(text.contains("it kept no fetch session"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_warns_of_a_blocked_step() {
    let mut f = Fixture::new(&[&[1, 2, 3]]).await;
    let healthy = klamm(&f.line("roll 1 --dry-run")).await;
    assert!(!healthy.stderr.contains("cannot stop"), "{healthy}");
    f.kill(3).await;
    f.expect("roll 1 --dry-run", 0, "node 1 cannot stop now")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_single_replica_topic_names_its_remedy() {
    let mut f = Fixture::rollable().await;
    let mut terminal = Terminal::start(
        &f.line(&format!("{ROLL} 1 2 --settle 0s --no-pace --expect none")),
        (400, 60),
    );
    terminal.expect("Expected changes: none").await;
    terminal
        .expect("Drain: each broker before its restart")
        .await;
    f.create("single", &[&[2]]).await;
    terminal.press(&format!("y{}", crate::support::ENTER)).await;
    let request = eventually("a restart", async || Request::next(f.cluster.dir())).await;
    f.restart_node(request.node).await;
    request.exit(0);
    terminal
        .expect("press Ctrl-C and continue with --exclude-topic single")
        .await;
    terminal.press(CTRL_C).await;
    terminal.expect("# to accept an outage of single").await;
    terminal.expect("--exclude-topic single --no-pace").await;
}
