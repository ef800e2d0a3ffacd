//! `--rebalance`, and the placements that must not succeed in silence.

use klamm_client::Acks;

use super::*;

const EXECUTE: &str = "reassignments --execute @file --journal @journal --yes";
const GENERATE: &str = "reassignments --generate";

#[tokio::test(flavor = "multi_thread")]
async fn rebalance_repairs_the_racks_and_then_has_nothing_to_do() {
    let builder = EmbeddedCluster::builder().brokers(4);
    let cluster = builder.racks(["a", "a", "b", "b"]).start().await.unwrap();
    let f = Fixture::on(cluster, &[&[1, 2], &[2, 1], &[1, 2], &[2, 1]]).await;
    f.create("pinned", &[&[1, 2]]).await;

    let rebalance = format!("{GENERATE} --rebalance --exclude-topic pinned");
    let generated = klamm(&f.line(&rebalance)).await;
    let words: Vec<_> = generated.stderr.split_whitespace().collect();
    for text in [
        "BROKER REPLICAS STORED OF DISK RECEIVES FREE 1 5 -> 3 0 B -> 0 B 0% -> 0% 0 B",
        " 4 0 -> 2 0 B -> 0 B 0% -> 0% 0 B",
        "0 B to copy",
        "the file repairs the racks of 4 partitions",
        "even afterwards: stored bytes, replicas, topics",
        "--throttle 50000000 --bootstrap-server",
    ] {
        assert!(words.join(" ").contains(text), "{text}\n{generated}");
    }

    assert_eq!(generated.stdout.lines().count(), 4 + 2, "{generated}");
    fs::write(f.expand("@file"), generated.stdout).unwrap();
    let balance = "klamm balance --weight bytes --plan balance.json --exclude-topic pinned --boot";
    f.expect(EXECUTE, 0, balance).await;
    f.wait(|cluster| {
        let in_b = |partition: &Partition| partition.replicas.iter().filter(|id| id.0 > 2).count();
        cluster.topics["t"].partitions.iter().map(in_b).eq([1; 4])
            && cluster.topics["pinned"].partitions[0].replicas == ids(&[1, 2])
            && (1..=4).all(|id| cluster.prefers(BrokerId(id)))
    })
    .await;

    let file = f.expect(&rebalance, 0, "the brokers are even").await;
    assert!(file.contains(r#""partitions":[]"#), "{file}");
    f.expect(&rebalance, 0, "OF DISK").await;
}

/// A broker that leads nothing may only be new, so no printed command excludes it in silence.
#[tokio::test(flavor = "multi_thread")]
async fn rebalance_leaves_an_apparent_drain_to_the_balance() {
    let mut lists = [&[1, 2] as &[i32], &[2, 1]].repeat(3);
    lists.push(&[1, 3]);
    let f = Fixture::new(&lists).await;

    let rebalance = format!("{GENERATE} --rebalance");
    let file = f.expect(&rebalance, 0, "no preferred leaders: 3.").await;
    fs::write(f.expand("@file"), file).unwrap();

    let balance = "klamm balance --weight bytes --plan balance.json --bootstrap-server";
    f.expect(EXECUTE, 0, balance).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fewer_racks_need_an_override_that_the_printed_undo_has() {
    let builder = EmbeddedCluster::builder().brokers(3);
    let cluster = builder.racks(["a", "a", "b"]).start().await.unwrap();
    let f = Fixture::on(cluster, &[&[1, 2]]).await;
    let replicas = async || f.partitions().await[0].replicas.clone();

    f.write_file(1, &[1, 3]);
    let spread = klamm(&f.line(EXECUTE)).await;
    assert_eq!(spread.code, Some(0), "{spread}");
    f.wait(|cluster| cluster.partition("t", 0).unwrap().replicas == ids(&[1, 3]))
        .await;

    let generated = klamm(&f.line(&format!("{GENERATE} --remove-broker 3"))).await;
    for text in ["fewer racks", "--expect broker.rack"] {
        assert!(generated.stderr.contains(text), "{text}\n{generated}");
    }

    f.write_file(1, &[1, 2]);
    f.expect(EXECUTE, 1, "add --expect broker.rack").await;
    assert_eq!(replicas().await, ids(&[1, 3]));

    let mut printed = spread.stderr.lines().map(str::trim);
    let undo = printed.find_map(|line| line.strip_prefix("klamm reassignments --execute"));
    let undone = klamm(&format!("reassignments --execute{} --yes", undo.unwrap())).await;
    assert_eq!(undone.code, Some(0), "{undone}");
    f.wait(|cluster| cluster.partition("t", 0).unwrap().replicas == ids(&[1, 2]))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filling_all_brokers_fails_unless_they_are_even() {
    let f = Fixture::new(&[&[1, 2] as &[i32], &[2, 1]].repeat(3)).await;
    f.create("even", EVEN).await;

    let fill = format!("{GENERATE} --add-broker 1,2,3 --topic");
    let advice = "klamm reassignments --generate --rebalance --topic t ";
    assert_eq!(f.expect(&format!("{fill} t"), 1, advice).await, "");
    f.expect(&format!("{fill} even"), 0, "already have their share")
        .await;

    for other in [
        "--add-broker 3",
        "--remove-broker 3",
        "--replication-factor 3",
    ] {
        let command = format!("{GENERATE} --rebalance --all {other}");
        f.expect(&command, 2, "cannot be used").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_that_piles_up_preferred_leaders_gets_a_warning() {
    let f = Fixture::new(EVEN).await;
    let entry =
        |index| serde_json::json!({"topic": "t", "partition": index, "replicas": [1, 2, 3]});
    let file = serde_json::json!({"partitions": Vec::from_iter((0..6).map(entry))});
    fs::write(f.expand("@file"), file.to_string()).unwrap();

    let dry_run = EXECUTE.replace("--yes", "--dry-run");
    f.expect(&dry_run, 0, "on one broker: t (2 -> 6)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limited_rebalance_says_what_remains_and_what_would_fit() {
    let f = Fixture::new(&[&[1] as &[i32]; 6]).await;
    f.produce(0..6, 1, Acks::All).await;

    let limited = format!("{GENERATE} --rebalance --max-bytes");
    let refused = klamm(&f.line(&format!("{limited} 1"))).await;
    let mut words = refused.stderr.split_whitespace();
    let least = words.find(|&word| word == "--max-bytes").and(words.next());
    assert!(refused.stdout.contains(r#""partitions":[]"#), "{refused}");

    let least = least.unwrap();
    let file = f
        .expect(&format!("{limited} {least}"), 0, "remains; repeat")
        .await;
    assert_eq!(file.matches(r#""replicas""#).count(), 1, "{file}");

    fs::write(f.expand("@file"), file).unwrap();
    let dry_run = EXECUTE.replace("--yes", "--dry-run --throttle 1");
    let preview = f.run(&dry_run).await;
    let effort = format!("{least} B to copy, 1 leader change; about {least}s at 1 B/s");
    assert!(preview.contains(&effort), "{preview}");

    let other_goal = format!("{GENERATE} --add-broker 3 --max-bytes 1GB");
    f.expect(&other_goal, 2, "cannot be used").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_topics_count_only_the_replicas_of_the_selected_broker() {
    let f = Fixture::new(&[&[1, 2], &[2, 3]]).await;
    f.create("empty", &[&[1]]).await;
    f.produce(0..2, 1, Acks::All).await;

    let report = async |filter: &str| {
        let command = format!("leaders --size --topics --output json{filter}");
        serde_json::from_str::<serde_json::Value>(&f.run(&command).await).unwrap()
    };
    let all = report("").await;
    let own = report(" --broker 1").await;
    let bytes = |value: &serde_json::Value| value["stored_bytes"].as_u64().unwrap();

    assert_eq!(all["topics"][0]["topic"], "t");
    assert_eq!(all["topics"][1]["topic"], "empty");
    assert_eq!(own["topics"][0]["replicas"], 1);
    assert_eq!(bytes(&all["topics"][0]), 4 * bytes(&own["topics"][0]));
    assert_eq!(bytes(&own["size"]), bytes(&own["brokers"][0]));

    let table = f.run("leaders --size --topics --broker 1").await;
    assert!(table.contains("stored on broker 1: "), "{table}");
}
