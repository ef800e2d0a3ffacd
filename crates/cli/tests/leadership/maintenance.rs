//! The way from a drain to its restore, also if the plan file is the wrong one.

use super::*;

const STILL_DRAINED: &str = "broker 1 still appears drained";

#[tokio::test(flavor = "multi_thread")]
async fn restore_of_a_repeated_drain_reports_the_drained_broker() {
    let mut f = Fixture::new(EVEN).await;
    f.run("drain 1 --plan @first").await;
    for file in ["@second", "@third", "@fourth"] {
        let drain = format!("drain 1 --plan {file}");
        f.expect(&drain, 0, "cannot undo an earlier drain").await;
    }

    for (command, status, text) in [
        ("restore @second --strict --dry-run", 0, STILL_DRAINED),
        ("restore @second --strict --json", 1, r#"{"ok":false"#),
        // The plan now counts as restored, but a retry must not succeed.
        ("restore @second --strict", 1, STILL_DRAINED),
        ("restore @third", 0, STILL_DRAINED),
        ("restore @lost", 2, "pass the broker's id"),
    ] {
        f.expect(command, status, text).await;
    }

    // An empty plan does not wait for its broker.
    f.kill(1).await;
    f.expect("restore @fourth --strict", 1, STILL_DRAINED).await;
    f.revive(1).await;

    f.run("restore 1").await;
    assert_eq!(f.counts().await, [2, 2, 2]);
    f.run("restore @second --strict").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn maintenance_of_a_broker_that_only_follows_changes_no_list() {
    let f = Fixture::new(&[&[2, 3, 1], &[3, 2, 1], &[2, 3, 1], &[3, 2, 1]]).await;
    let before = f.partitions().await;

    f.run("drain 1").await;
    f.expect("restore 1", 0, STILL_DRAINED).await;
    assert_eq!(f.partitions().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn exact_restore_does_not_warn_of_a_topic_in_which_the_broker_was_placed_last() {
    let f = Fixture::new(EVEN).await;
    f.create("last", &[[2, 3, 1].as_slice(), &[3, 2, 1]].repeat(3))
        .await;
    f.run("drain 1 --plan @p").await;

    let finished = klamm(&f.line("restore @p --strict")).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(!finished.stderr.contains("drained"), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn election_and_check_name_a_drained_broker() {
    let f = Fixture::new(EVEN).await;
    let assert_names = async |command: &str, is_expected: bool| {
        let finished = klamm(&f.line(command)).await;
        assert_eq!(finished.code, Some(0), "{command}\n{finished}");

        let is_named = finished.to_string().contains("appears drained");
        assert_eq!(is_named, is_expected, "{command}\n{finished}");
    };

    assert_names("elect --all", false).await;
    assert_names("check", false).await;

    f.demote(1).await;
    for (command, is_expected) in [
        ("check", true),
        ("check --output json", true),
        ("elect --all", true),
        ("elect --all --dry-run", true),
        ("elect --all --strict --plan @e", true),
        ("elect --topic t", true),
        ("elect --all --skip-unavailable", false),
        ("elect --topic t --partition 0", false),
    ] {
        assert_names(command, is_expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_result_shows_application_topics_on_a_terminal() {
    let f = Fixture::new(EVEN).await;
    f.create("__share_group_state", &EVEN.repeat(3)).await;

    let terminal = Terminal::start(&f.line("drain 1 --dry-run"), (80, 24));
    let (status, output) = terminal.end().await;
    assert!(status.success(), "{output}");

    let screen = crate::support::on_screen(&output, 80);
    let (table, _) = screen.split_once("\n\n").unwrap();
    expect![[r#"
        TOPIC                RESULT        PARTITIONS  NEW LEADERS
        t                    would change           4            2
        __share_group_state  would change          12            6
        a pipe or --output plain shows the partitions"#]]
    .assert_eq(table);
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_restore_of_a_real_change_only_warns() {
    let f = Fixture::new(SKEWED).await;
    f.run("drain 2 --plan @p").await;
    let warning = "warning: broker 2 still appears drained";
    f.expect("restore @p --strict", 0, warning).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_without_a_share_of_the_leaders_is_not_reported() {
    let f = Fixture::new(&[&[1, 2, 3]]).await;
    for command in ["drain 3 --plan @p", "restore @p --strict", "leaders"] {
        let finished = klamm(&f.line(command)).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        assert!(!finished.to_string().contains("drained"), "{finished}");
    }
}

#[tokio::test]
async fn drain_of_some_topics_is_printed_with_a_file() {
    let flags = "1,2 --rack a --topic t* --exclude-topic u --exclude-broker 3 --wait 1m";
    let finished = klamm(&format!("drain {flags} -b 127.0.0.1:1")).await;
    expect![[r#"
        --- stderr
        error: a drain of some topics or log directories requires --plan FILE
          next step: name a file, which records how to undo the drain:
            klamm drain 1 2 --rack a --topic 't*' --exclude-broker 3 --plan drain-1-2.json --wait 1m --exclude-topic u --bootstrap-server 127.0.0.1:1
        --- exit 2
    "#]].assert_eq(&finished.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_file_is_accepted_only_for_a_new_plan() {
    let f = Fixture::new(EVEN).await;
    for (command, status, text) in [
        ("restore @p", 2, "is empty"),
        ("apply @p", 2, "is empty"),
        ("recover --yes --journal @p", 2, "damaged"),
        ("roll --plan @p --dry-run", 0, "3 nodes would be restarted"),
        ("elect -t t --plan @p", 0, "6 not needed"),
        ("drain 1 --plan @p", 0, "broker 1 leads no partition"),
    ] {
        fs::write(f.expand("@p"), "").unwrap();
        f.expect(command, status, text).await;
    }

    f.run("restore @p").await;
    assert_eq!(f.counts().await, [2, 2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_that_leaves_only_immovable_partitions_prints_the_check_of_the_stop() {
    let mut f = Fixture::with(&[&[1, 2], &[1, 2]], SHORT_BACKOFF).await;
    f.create("single", &[&[1]]).await;

    // The copy to a dead broker does not end.
    f.kill(3).await;
    let change = [(TopicPartition::new("t", 0), Some(ids(&[1, 3])))].into();
    let started = f
        .admin
        .alter_partition_reassignments(&change, Default::default());
    started.await.unwrap();
    f.wait(|cluster| cluster.partition("t", 0).unwrap().reassigning)
        .await;

    let drain = klamm(&f.line("drain 1 --plan @p")).await;
    assert_eq!(drain.code, Some(1), "{drain}");
    for text in [
        "add a replica on another broker",
        "when the reassignment has finished",
        "klamm check --stop 1 ",
        "klamm restore ",
    ] {
        assert!(drain.to_string().contains(text), "{text}\n{drain}");
    }

    // This partition could move once its follower returns.
    f.create("waiting", &[&[1, 3]]).await;
    let drain = klamm(&f.line("drain 1 --plan @p")).await;
    assert_eq!(drain.code, Some(1), "{drain}");
    assert!(!drain.stderr.contains("check --stop"), "{drain}");
}
