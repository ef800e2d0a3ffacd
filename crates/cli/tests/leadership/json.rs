//! What the JSON results of all commands have in common.

use super::*;

async fn assert_ok(f: &Fixture, command: &str, ok: bool) {
    let directory = tempfile::tempdir().unwrap();
    let command = command.replace('@', &format!("{}/", directory.path().display()));
    let servers = f.cluster.bootstrap_servers();
    let finished = klamm(&format!("{command} -b {servers} --json")).await;
    let context = format!("{command}\n{finished}");
    assert_eq!(finished.code, Some(i32::from(!ok)), "{context}");
    assert_eq!(finished.stdout.matches(r#""ok":"#).count(), 1, "{context}");
    let result: Value = serde_json::from_str(&finished.stdout).unwrap();
    assert_eq!(result["ok"], ok, "{context}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ok_agrees_with_the_exit_status() {
    let mut f = Fixture::new(EVEN).await;
    for command in [
        "status --wait 1m",
        "leaders",
        "quorum status",
        "elect --all-topic-partitions",
        "drain 1 --dry-run",
        "balance",
        "transfer --topic t --partition 0 --to 2",
        "reassignments",
        "recover --topic t --dry-run",
        "roll 1 --dry-run",
    ] {
        assert_ok(&f, command, true).await;
    }
    assert_ok(&f, "roll 1 --plan @p --restart false", false).await;
    f.create("single", &[&[1]]).await;
    assert_ok(&f, "drain 1 --plan @p --topic single", false).await;
    f.kill(3).await;
    for command in ["health", "elect --all-topic-partitions"] {
        assert_ok(&f, command, false).await;
    }
}
