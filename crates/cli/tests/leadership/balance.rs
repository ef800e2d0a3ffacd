//! What `klamm balance` measures and reports.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn balance_by_bytes_evens_out_the_traffic_and_shows_it() {
    let f = Fixture::overloaded().await;
    let producer = Producer::connect(f.config.clone(), Default::default())
        .await
        .unwrap();

    // By records, these partitions are equal. By bytes, the first equals the other four.
    let produce = async || {
        for (partition, size) in (0..).zip([4_000, 1_000, 1_000, 1_000, 1_000]) {
            let record = ProducerRecord::new("t").partition(partition);
            let record = record.value("x".repeat(size));
            producer.send(record).await.unwrap().await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };

    // On a slow machine, the halves of a sample can disagree, so repeat until one moves leaders.
    let balance = tokio::time::timeout(PATIENCE, async {
        loop {
            let result = f.run("balance --weight bytes --sample 1s --json").await;
            let result: Value = serde_json::from_str(&result).unwrap();
            if result["counts"]["changed"] != 0 {
                return result;
            }
        }
    });
    let result = tokio::select! {
        result = balance => result.unwrap(),
        () = async { loop { produce().await } } => unreachable!(),
    };

    let loads = |key: &str| {
        let brokers = result["load"]["brokers"].as_array().unwrap();
        Vec::from_iter(brokers.iter().map(|row| row[key].as_u64().unwrap()))
    };
    let (before, after) = (loads("before"), loads("after"));
    assert_eq!(result["load"]["unit"], "bytes_per_second");
    assert_eq!(before[1..], [0, 0], "{result}");
    assert!(
        after.iter().all(|load| load * 10 < before[0] * 7),
        "{result}"
    );

    let idle = "balance --weight bytes --sample 10ms --dry-run";
    f.expect(
        idle,
        0,
        "BROKER  LEADER BYTES IN BEFORE  LEADER BYTES IN AFTER",
    )
    .await;
    f.expect(
        "balance --weight rate --sample 10ms",
        0,
        "ignores their sizes",
    )
    .await;
    f.expect("balance --weight size --output plain", 0, "KiB")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn balance_by_counts_warns_of_a_skewed_topic_and_of_omitted_moves() {
    let f = Fixture::new(EVEN).await;
    f.create("old", &[&[1][..], &[2], &[1], &[2], &[1], &[2]])
        .await;

    let finished = klamm(&f.line("balance --max-moves 9 --plan @p --dry-run")).await;
    let by_bytes = f.line("klamm balance --weight bytes --plan @p --max-moves 9 --dry-run");
    for text in ["on one broker: t (2 -> 4)", &by_bytes] {
        assert!(finished.stderr.contains(text), "{finished}");
    }

    f.expect(
        "balance --max-moves 1 --dry-run",
        0,
        "leaves out 1 leader change",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_sampled_balance_finishes_its_plan_without_a_new_gain() {
    let f = Fixture::overloaded().await;
    f.interrupt("balance --plan @p", Signal::INT).await;

    let repeat = "balance --weight bytes --sample 10ms --plan @p";
    f.expect(repeat, 0, "continuing the interrupted").await;
    assert_eq!(f.counts().await, [4, 4, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_sampled_balance_obeys_a_lower_limit() {
    let f = Fixture::overloaded().await;
    f.interrupt("balance --plan @p", Signal::INT).await;
    let interrupted = f.counts().await;
    assert_ne!(interrupted, [4, 4, 4]);

    f.run("balance --weight bytes --sample 10ms --max-moves 0 --plan @p")
        .await;
    assert_eq!(f.counts().await, interrupted);
}

#[tokio::test(flavor = "multi_thread")]
async fn sampled_balance_plans_with_the_leaders_after_its_sample() {
    let f = Fixture::new(EVEN).await;
    let balance = "balance --weight bytes --sample 2s --exclude-broker 1 --dry-run";
    let child = f.start_until(balance, "sampling").await;
    signal(&child, Signal::STOP);
    f.demote(1).await;
    signal(&child, Signal::CONT);

    let finished = finish(child).await;
    assert!(
        finished.stdout.contains("0 partitions would change"),
        "{finished}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sampled_balance_weighs_an_excluded_topic_and_keeps_its_leaders() {
    let f = Fixture::overloaded().await;
    let producer = Producer::connect(f.config.clone(), Default::default())
        .await
        .unwrap();
    let produce = async || {
        for partition in 0..3 {
            let record = ProducerRecord::new("t").partition(partition).value("value");
            producer.send(record).await.unwrap().await.unwrap();
        }
    };

    // On a slow machine, a sample can miss the writes, so repeat until one sees them.
    let balance = tokio::time::timeout(PATIENCE, async {
        loop {
            let command = "balance --weight bytes --sample 500ms --exclude-topic t --json";
            let result: Value = serde_json::from_str(&f.run(command).await).unwrap();
            if result["load"]["brokers"][0]["before"] != 0 {
                return;
            }
        }
    });
    tokio::select! {
        result = balance => result.unwrap(),
        () = async { loop { produce().await } } => unreachable!(),
    }
    assert_eq!(f.counts().await, [12, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unmeasured_topic_only_warns_if_it_is_excluded() {
    for (flags, status) in [("", 1), ("--exclude-topic u", 0)] {
        let mut f = Fixture::new(&[&[1, 2], &[2, 1]]).await;
        f.create("u", &[&[3]]).await;

        let command = format!("balance --weight bytes --sample 4s --dry-run {flags}");
        let child = f.start_until(&command, "sampling").await;
        f.kill(3).await;

        let finished = finish(child).await;
        assert_eq!(finished.code, Some(status), "{finished}");
        assert!(finished.stderr.contains("u-0 on broker 3"), "{finished}");
    }
}
