//! Flags that have the same meaning in several commands.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn elect_leaves_out_excluded_topics() {
    let mut f = Fixture::new(SKEWED).await;
    f.create("u", &[&[1, 2, 3]]).await;
    f.kill(1).await;
    f.revive(1).await;
    let elect = "elect --election-type preferred";
    for (selection, text) in [
        ("--all-topic-partitions", "1 elected"),
        ("--all-topic-partitions", "no selected partition needs one"),
        ("--topic *", "0 elected, 1 not needed"),
        (
            "--topic t --topic u --partition 0",
            "0 elected, 1 not needed",
        ),
    ] {
        f.expect(&format!("{elect} {selection} --exclude-topic t*"), 0, text)
            .await;
        f.wait(|it| it.partition("u", 0).unwrap().is_led_by_preferred())
            .await;
        assert_eq!(f.counts().await, [0, 12, 0], "{selection}");
    }
    let command = format!("{elect} --all-topic-partitions --exclude-topic x");
    f.expect(&command, 0, "x matches no selected topic").await;
    let finished = klamm(&format!("{command} --bootstrap-controller 127.0.0.1:1")).await;
    assert_eq!(finished.code, Some(2), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn balance_leaves_out_excluded_topics() {
    let f = Fixture::new(UNBALANCED).await;
    f.create("u", &UNBALANCED[..3]).await;
    f.expect("balance --exclude-topic t", 0, "2 partitions changed")
        .await;
    assert_eq!(f.counts().await, [12, 0, 0]);
    f.expect("balance --exclude-topic x", 0, "x matches no topic")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_selects_topics() {
    let mut f = Fixture::new(EVEN).await;
    f.create("u", &[&[1, 2, 3]]).await;
    f.expect("check --topic t", 0, "6 partitions checked").await;
    f.expect("check --topic x", 1, "no topic matches x").await;
    f.expect("check --topic t --stop 1", 2, "--stop").await;
    f.kill(3).await;
    f.expect("check --topic u", 1, "(1 broker_down, 1 under_replicated)")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transfer_takes_a_list() {
    let f = Fixture::new(SKEWED).await;
    f.run("transfer --topic t --partition 0,2,5-7 --to 2").await;
    f.run("transfer --topic t --partition +3 --to 3").await;
    assert_eq!(f.counts().await, [6, 5, 1]);
    f.run("transfer --topic t --partition all --to 3").await;
    f.create("u", &[&[1, 2], &[1, 3]]).await;
    for (flags, text) in [
        ("--topic t --partition 11-12", "t-12"),
        ("--topic u --partition all", "remove 1 from --partition"),
        ("--topic x --partition all", "no topic matches x"),
    ] {
        f.expect(&format!("transfer {flags} --to 2"), 1, text).await;
    }
    assert_eq!(f.counts().await, [0, 0, 12]);
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_plan_may_be_a_flag() {
    let f = Fixture::new(UNBALANCED).await;
    f.run("balance --dry-run --plan @p").await;
    f.run("apply --plan @p --no-pace").await;
    assert_eq!(f.counts().await, [4, 4, 4]);
    f.expect("restore @p --plan @q", 2, "--plan").await;
    f.expect("restore", 2, "FILE").await;
    f.run("restore --plan @p").await;
    assert_eq!(f.counts().await, [12, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_selects_racks() {
    let cluster = EmbeddedCluster::builder().racks(["a", "b", "a"]);
    let f = Fixture::on(cluster.start().await.unwrap(), EVEN).await;
    f.expect("roll --rack c --dry-run", 1, "rack").await;
    f.expect("roll 1 --rack b --dry-run", 0, "2 nodes would")
        .await;
    // The printed command must not continue with the other rack.
    f.expect(
        "roll --rack a --plan @p --restart false",
        1,
        "klamm roll 1 3 ",
    )
    .await;
}

#[tokio::test]
async fn help_shows_only_bare_forms() {
    for name in ["drain", "restore", "transfer", "balance", "apply"] {
        let help = klamm(&format!("{name} --help")).await.stdout;
        let (_, rest) = help.split_once("\nExample").unwrap();
        let (example, _) = rest.split_once("\n\n").unwrap();

        assert!(example.contains(&format!("klamm {name} ")), "{example}");
        for flag in ["--pace", "--strict", "--yes", "--force-broker"] {
            assert!(!example.contains(flag), "{example}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_flag_only_lists() {
    let f = Fixture::new(EVEN).await;
    assert_eq!(
        f.run("reassignments --list -t t").await,
        f.run("reassignments").await
    );

    for flags in [
        "--cancel --all --yes",
        "--execute f",
        "--generate --add-broker 3",
        "--set-throttle f",
        "--throttle 5",
        "--dry-run",
    ] {
        f.expect(
            &format!("reassignments --list {flags}"),
            2,
            "cannot be used with",
        )
        .await;
    }
}
