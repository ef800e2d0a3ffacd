//! The drain of a failed broker, and the commands that a stopped roll prints.

use super::*;

/// Fails while a broker that has a file `bad-ID` leads a partition.
const VERIFY: &str = r#"[ ! -e "${0%/*}/bad-$KLAMM_NODE_ID" ] ||
! $KLAMM_LEADERS | grep -q " leader=$KLAMM_NODE_ID ""#;

/// Returns the selection of nodes in the printed command below `heading`.
fn advised<'a>(text: &'a str, heading: &str) -> &'a str {
    let line = text.lines().skip_while(|it| !it.contains(heading)).nth(1);
    let words = line.unwrap().split_once(" roll ").unwrap().1;
    words.split_once("--plan").unwrap().0
}

impl Fixture {
    pub(super) async fn status(&self) -> Value {
        let command = self.expand("roll --plan @roll.json --status --output json");
        let finished = klamm(&command).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        serde_json::from_str(&finished.stdout).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_correction_stops_at_the_failed_broker() {
    let mut f = Fixture::rollable().await;
    let before = f.partitions().await;
    let leaders = f.line("leaders --partitions --output plain");
    let binary = env!("CARGO_BIN_EXE_klamm");
    let verify = VERIFY.replace("$KLAMM_LEADERS", &format!("'{binary}' {leaders}"));
    write_script(f.expand("@verify"), &format!("#!/bin/sh\n{verify}"));
    fs::write(f.expand("@bad-2"), "").unwrap();

    let text = f.serve("1 2 --verify @verify", 0, 1, &[1, 2]).await;
    assert!(text.contains("restarting node 2 (2 of 2"), "{text}");
    assert!(
        !text.contains("klamm drain") && !text.contains("klamm restore"),
        "{text}"
    );
    assert_eq!(f.counts().await, [3, 0, 3]);
    let status = f.status().await;
    assert_eq!(status["status"], "stopped");
    assert_eq!(status["drained"], serde_json::json!([2]));

    let correction = format!("{} --verify @verify", advised(&text, "# after correcting"));
    f.serve(&correction, 0, 1, &[2]).await;
    assert_eq!(f.counts().await, [3, 0, 3]);

    fs::remove_file(f.expand("@bad-2")).unwrap();
    f.serve("1 2 --verify @verify", 0, 0, &[1]).await;
    assert_eq!(f.partitions().await, before);

    // A retry restarts nothing, but still reports that the idle partitions proved nothing.
    let report: Value = serde_json::from_str(&f.run(&format!("{ROLL} 1 2")).await).unwrap();
    assert_eq!(report["drained"], serde_json::json!([]));
    let unverified = report["unverified"].to_string();
    assert!(
        unverified.contains("followers can fetch from broker 1"),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_ssh_does_not_restart_a_down_node() {
    let mut f = Fixture::rollable().await;
    f.serve("1", 0, 0, &[1]).await;
    f.kill(1).await;
    // The continued roll repeats the command, although the node is still down.
    for again in ["--again 1", ""] {
        let mut roll = start(&f.line(&format!("{ROLL} 1 {again} --wait 30s")));
        f.request_of(&mut roll).await.unwrap().exit(255);
        let finished = finish(roll).await;
        assert!(
            finished.stderr.contains("restart not confirmed: node 1"),
            "{finished}"
        );
    }
    f.revive(1).await;
    f.serve("1", 0, 0, &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_command_offers_a_restore_only_for_the_original_process() {
    let mut f = Fixture::rollable().await;

    // The third command fails after it has signalled the broker, which may then get the change.
    for (stops, is_offered) in [(false, true), (false, true), (true, false), (false, false)] {
        let mut roll = start(&f.line(&format!("{ROLL} 1 --settle 0s")));
        let request = f.request_of(&mut roll).await.unwrap();
        request.exit(1);
        if stops {
            sleep(10 * TICK).await;
            f.stop_node(request.node).await;
        }

        let finished = finish(roll).await;
        let has = |text| finished.stderr.contains(text);
        assert!(has("correct --restart"), "{finished}");
        assert_eq!(has("klamm restore "), is_offered, "{finished}");
        assert_eq!(has("--again 1"), !is_offered, "{finished}");
        if stops {
            f.revive(1).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_roll_prints_variables_in_place_of_its_commands() {
    let f = Fixture::rollable().await;
    let line = f.line("roll 1 --plan @roll.json --restart false&&hunter2 --verify x=to-ken");

    let finished = finish(start(&line)).await;
    assert_eq!(finished.code, Some(1), "{finished}");

    let text = finished.to_string();
    let flags = r#"--restart "${RESTART:?}" --verify "${VERIFY:?}""#;
    assert!(text.contains(flags), "{text}");
    assert_eq!(text.matches("# the shell must have").count(), 1, "{text}");
    assert!(
        !text.contains("hunter2") && !text.contains("to-ken"),
        "{text}"
    );
}
