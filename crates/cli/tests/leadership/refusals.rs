//! The repair and the override that a plan command prints for a refused broker.

use klamm_client::ConfigResource;

use super::*;
use crate::support::Finished;

const REFUSED: &str = "broker 2 was not admitted";

impl Fixture {
    /// Broker 2 is the only successor of broker 1 in `t-0`, and has this setting.
    async fn with_differing_successor(key: &str, value: &str) -> Self {
        let f = Self::with(&[&[1, 2], &[2, 3], &[3, 1]], SHORT_BACKOFF).await;
        f.set_on_broker_2(key, value).await;
        f
    }

    async fn set_on_broker_2(&self, key: &str, value: &str) {
        self.set_config(ConfigResource::broker(BrokerId(2)), key, value)
            .await;
    }

    async fn expect_refusal(&self, command: &str) -> Finished {
        let before = self.partitions().await;
        let finished = klamm(&self.line(command)).await;

        let is_refused = finished.code == Some(1) && finished.stderr.contains(REFUSED);
        assert!(is_refused, "{command}\n{finished}");
        assert_eq!(self.partitions().await, before, "{finished}");
        finished
    }
}

/// Returns the flags of the override that `refusal` offers.
fn printed_override(refusal: &Finished) -> &str {
    let offer = "# alternative: repeat this command with ";
    let (_, rest) = refusal.stderr.split_once(offer).expect(&refusal.stderr);
    rest.lines().next().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_prints_the_repair_and_then_the_override() {
    let f = Fixture::with_differing_successor("log.retention.ms", "3600000").await;

    let refusal = f.expect_refusal("drain 1 --yes --no-pace").await;
    let (_, advice) = refusal.stderr.split_once("  next step: ").unwrap();
    let (decision, advice) = advice.split_once("\n    ").unwrap();
    assert!(decision.starts_with("decide which of these values is intended"));
    assert!(decision.contains("correcting broker 2 is not enough"));
    expect![[r#"
            # 1. drain broker 2, because Kafka's rebalancer can elect it
            klamm drain 2 --no-pace --bootstrap-server SERVERS
            # 2. correct the setting on broker 2, and restart it if its file has changed
            #    until the last step, stop a broker only to repair it, because a failover can elect broker 2
            # 3. list its replicas that have a gap
            klamm check --gaps 2 --bootstrap-server SERVERS
            # 4. if this check passes, stop broker 2, and move any listed replicas out of its log.dirs
            klamm check --stop 2 --bootstrap-server SERVERS
            #    then start it, and wait until it is in sync; continue only once the list exits with 0
            # 5. restore it, and then repeat this command
            klamm restore 2 --no-pace --bootstrap-server SERVERS
            # alternative: repeat this command with --expect log.retention.ms
            #    to accept that the differing settings delete or reject records
            # see docs/guides/refused-broker.md
    "#]].assert_eq(&f.anonymize(&advice.replace("\n    ", "\n")).await);

    f.expect_refusal("drain 1 --force-broker 2").await;
    f.run(&format!("drain 1 {}", printed_override(&refusal)))
        .await;
    assert_eq!(f.counts().await, [0, 2, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_warns_of_a_drained_successor_only_if_it_takes_over() {
    let warning = "as if drained, but takes over 1 partition";
    let f = Fixture::with_differing_successor("log.retention.ms", "3600000").await;
    f.run("drain 2").await;

    let preview = klamm(&f.line("drain 1 --dry-run")).await;
    let refusal = f.expect_refusal("drain 1").await;
    for finished in [preview, refusal] {
        assert!(!finished.stderr.contains(warning), "{finished}");
    }

    for flags in ["--dry-run", ""] {
        let accepting = format!("drain 1 --expect log.retention.ms {flags}");
        f.expect(&accepting, 0, warning).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_confirmed_copy_ends_a_recorded_compaction() {
    let f = Fixture::with_differing_successor("log.cleanup.policy", "delete").await;
    // An empty log cannot have been compacted.
    let producer = Producer::connect(f.config.clone(), Default::default()).await;
    let record = ProducerRecord::new("t").partition(1).value("x");
    let producer = producer.unwrap();
    producer.send(record).await.unwrap().await.unwrap();

    let before = f.partitions().await;
    f.run("drain 2").await;
    f.set_on_broker_2("log.cleanup.policy", "compact").await;
    f.expect_refusal("restore 2").await;

    // The flag does not accept the setting itself.
    f.expect_refusal("restore 2 --recopied 2").await;
    f.set_on_broker_2("log.cleanup.policy", "delete").await;

    // Neither does a dry run confirm the copy.
    f.expect("restore 2 --recopied 2 --dry-run", 0, "(1 new leader)")
        .await;
    let refusal = f.expect_refusal("restore 2 --yes").await;
    assert!(refusal.stderr.contains("add --recopied 2"), "{refusal}");
    assert_eq!(printed_override(&refusal), "--force-broker 2");

    f.run("restore 2 --recopied 2").await;
    assert_eq!(f.partitions().await, before);
}

/// Broker 2 is the preferred leader of `t-1`, does not lead it, and has a short retention.
async fn with_refused_preferred_leader() -> Fixture {
    let f = Fixture::with(&[&[1, 3, 2], &[2, 1, 3], &[3, 1, 2]], SHORT_BACKOFF).await;
    f.demote(2).await;
    f.reassign(1, &[2, 1, 3]).await;
    f.set_on_broker_2("log.retention.ms", "3600000").await;
    f
}

#[tokio::test(flavor = "multi_thread")]
async fn election_demotes_a_refused_broker_and_fails_until_its_restore() {
    let f = with_refused_preferred_leader().await;
    let leader = f.partitions().await[1].leader;

    let refusal = klamm(&f.line("elect --all")).await;
    assert_eq!(refusal.code, Some(1), "{refusal}");
    for text in ["has put broker 2 last", "klamm restore 2 "] {
        assert!(refusal.stderr.contains(text), "{refusal}");
    }

    let demoted = &f.partitions().await[1];
    assert_eq!(demoted.replicas.last(), Some(&BrokerId(2)));
    assert_eq!(
        (demoted.leader, demoted.preferred_leader()),
        (leader, leader)
    );

    f.expect_refusal("elect --all").await;
    f.expect_refusal("restore 2").await;

    // The broker appears drained, so its correction alone returns nothing.
    f.set_on_broker_2("log.retention.ms", "604800000").await;
    f.expect_refusal("elect --all").await;

    f.run("restore 2").await;
    assert_eq!(f.partitions().await[1].replicas, ids(&[2, 1, 3]));
    assert_eq!(f.counts().await, [1, 1, 1]);
    f.run("elect --all").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn override_of_a_repeated_election_ends_the_demotion() {
    for file in ["", "--plan @elect.json"] {
        let f = with_refused_preferred_leader().await;
        let refusal = klamm(&f.line(&format!("elect --all {file}"))).await;
        assert_eq!(refusal.code, Some(1), "{refusal}");

        f.run(&format!(
            "elect --all {file} {}",
            printed_override(&refusal)
        ))
        .await;
        assert_eq!(f.partitions().await[1].replicas, ids(&[2, 1, 3]));
        assert_eq!(f.counts().await, [1, 1, 1]);
        f.run(&format!("elect --all {file}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_chooses_the_fit_successor_and_puts_the_unfit_one_last() {
    let f = Fixture::with(&[&[1, 2, 3], &[3, 1, 2]], SHORT_BACKOFF).await;
    f.set_on_broker_2("log.retention.ms", "3600000").await;

    f.expect("drain 1", 0, "log.retention.ms").await;
    assert_eq!(f.partitions().await[0].replicas, ids(&[3, 1, 2]));

    f.run("restore 1").await;
    assert_eq!(f.partitions().await[0].replicas, ids(&[1, 3, 2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_with_a_deadline_avoids_the_unfit_successor_and_keeps_the_lists() {
    let f = Fixture::with(&[&[1, 2, 3], &[3, 1, 2]], SHORT_BACKOFF).await;
    f.set_on_broker_2("log.retention.ms", "3600000").await;

    f.expect("drain 1 --deadline 1m --dry-run", 0, "log.retention.ms")
        .await;
    assert_eq!(f.counts().await, [1, 0, 1]);

    f.expect("drain 1 --deadline 1m", 0, "log.retention.ms")
        .await;
    assert_eq!(f.partitions().await[0].replicas, ids(&[1, 2, 3]));
    assert_eq!(f.counts().await, [0, 0, 2]);

    f.run("restore 1").await;
    assert_eq!(f.counts().await, [1, 0, 1]);

    let without_file = "drain 1 --deadline 1m --plan /dev/null/plan.json";
    f.expect(without_file, 0, "failed to save the plan").await;
    assert_eq!(f.counts().await, [0, 0, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_after_a_partial_demotion_of_another_host_is_restored_with_it() {
    let f = Fixture::with(&[&[1, 3, 2], &[3, 1, 2], &[1, 3, 2]], SHORT_BACKOFF).await;
    f.set_on_broker_2("log.retention.ms", "3600000").await;
    f.run("drain 2").await;

    f.expect("restore 2", 1, "log.retention.ms").await;
    f.set_on_broker_2("log.retention.ms", "604800000").await;
    f.run("restore 2").await;
    assert_eq!(f.counts().await, [1, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_that_sees_a_compaction_records_it() {
    for command in ["check --stop 1", "drain 2 --dry-run", "drain 2 --plan @p"] {
        let f = Fixture::with_differing_successor("log.cleanup.policy", "compact").await;
        let producer = Producer::connect(f.config.clone(), Default::default()).await;
        let record = ProducerRecord::new("t").partition(0).value("x");
        let producer = producer.unwrap();
        producer.send(record).await.unwrap().await.unwrap();

        klamm(&f.line(command)).await;
        f.set_on_broker_2("log.cleanup.policy", "delete").await;
        let transfer = "transfer --topic t --partition 0 --to 2";
        f.expect(transfer, 1, "may have compacted").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn override_for_other_partitions_does_not_end_a_demotion() {
    let f = with_refused_preferred_leader().await;
    f.expect("elect --all", 1, REFUSED).await;

    for selection in ["--topic t --partition 0", "--all --exclude-topic t"] {
        f.expect_refusal(&format!("elect {selection} --expect log.retention.ms"))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_restore_of_a_saved_drain_names_the_repair_only_after_a_refusal() {
    let warning = "copy its replicas again before you stop a healthy broker";
    let f = Fixture::with_differing_successor("log.retention.ms", "3600000").await;
    f.run("drain 2").await;

    let maintenance = klamm(&f.line("balance --dry-run")).await.to_string();
    assert!(maintenance.contains("klamm restore 2"), "{maintenance}");
    assert!(!maintenance.contains(warning), "{maintenance}");

    f.expect_refusal("restore 2").await;
    f.set_on_broker_2("log.retention.ms", "604800000").await;
    f.expect("balance --dry-run", 0, warning).await;
}
