//! Runs every operation that each client supports.

#![allow(clippy::print_stdout, reason = "it reports how long each client took")]

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use klamm_harness::java::{PeerError, Value, json};
use klamm_harness::{is_full, poll};
use klamm_protocol::records::{Batches, DecompressLimit};

use crate::Context;
use crate::clients::{CLIENTS, Capability, Client};
use crate::records::{ConsumedRecords, PARTITIONS, read_by_klamm};

const DEADLINE: Duration = Duration::from_secs(120);

/// Tests each client separately, on its own topic.
pub(crate) fn client(context: &mut Context) {
    for client in CLIENTS {
        let began = Instant::now();
        one(context, client);
        println!("  {} ({:.1?})", client.name, began.elapsed());
    }
    assert!(context.up.is_running());
}

fn one(context: &mut Context, client: &Client) {
    let topic: String = client
        .name
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let partitions = PARTITIONS.to_string();
    create(context, client, &[&topic, &partitions, "3"]);
    let count = if is_full() { 20_000 } else { 1_500 };
    let mut sent = 0;
    // Every codec, and once without idempotence.
    let ways = client.codecs.iter().map(|codec| (codec, "idempotent"));
    for (codec, idempotence) in ways.chain([(&client.codecs[0], "plain")]) {
        let (first, number) = (sent.to_string(), count.to_string());
        let args = [topic.as_str(), codec, &first, &number, idempotence];
        client.run(context, "produce", &args);
        let mut stored = stored_codecs(context, &topic, sent);
        // Clients may send a small batch uncompressed.
        stored.remove("none");
        let expected = BTreeSet::from_iter((*codec != "none").then_some(*codec));
        assert_eq!(
            stored, expected,
            "{} produced with {codec}, but the stored codecs differ",
            client.name
        );
        sent += count;
    }
    let read = read_by_klamm(&context.up.bootstrap, &topic, sent);
    let read = context.runtime.block_on(read);
    read.assert_complete(sent, &format!("of {}, read by klamm", client.name));
    if client.supports(Capability::Assign) {
        let shown = client.run(context, "consume", &[&topic, &sent.to_string()]);
        ConsumedRecords::shown(&shown).assert_complete(sent, client.name);
    }
    if client.supports(Capability::Offsets) {
        let output = client.run(context, "offsets", &[&topic]);
        let counts = read.counts().into_iter().enumerate();
        let rows: Vec<String> = counts
            .map(|(partition, count)| format!("{partition} 0 {count}"))
            .collect();
        assert_eq!(output.lines().collect::<Vec<_>>(), rows, "{}", client.name);
    }
    if client.supports(Capability::Elect) {
        elect(context, client, &topic);
    }
    if client.supports(Capability::Topics) {
        client.run(context, "delete", &[&topic]);
        let gone = |rows: &[Value]| rows.iter().all(|row| row["topic"] != *topic);
        wait_for(context, &json!({}), "to be deleted", gone);
    }
}

/// The codecs of the stored batches whose records are numbered `first` or higher.
fn stored_codecs(context: &Context, topic: &str, first: usize) -> BTreeSet<&'static str> {
    let mut codecs = BTreeSet::new();
    for partition in 0..PARTITIONS {
        // Every broker has every partition, and the records were acknowledged by all replicas.
        let dir = context.up.partition_dir(1, &format!("{topic}-{partition}"));
        let segment = std::fs::read(dir.join("00000000000000000000.log")).unwrap();
        for batch in Batches::new(segment.into()).map(Result::unwrap) {
            let records = batch.records(DecompressLimit::DEFAULT).unwrap();
            let record = records.iter().next().unwrap().unwrap();
            let key = str::from_utf8(record.key().unwrap()).unwrap();
            if key.parse::<usize>().unwrap() >= first {
                codecs.insert(batch.compression().unwrap().name());
            }
        }
    }
    codecs
}

/// Creates the topic with the client, or with Apache Kafka's tool if the client cannot.
fn create(context: &mut Context, client: &Client, args: &[&str]) {
    let by = if client.supports(Capability::Topics) {
        client
    } else {
        &CLIENTS[0]
    };
    by.run(context, "create", args);
    let wanted = json!({ "topics": [args[0]] });
    wait_for(context, &wanted, "to have leaders", |rows| {
        rows.len() == PARTITIONS && rows.iter().all(|row| row["leader"].as_i64() > Some(0))
    });
}

/// Changes the preferred replica, and elects it with the client.
fn elect(context: &mut Context, client: &Client, topic: &str) {
    let wanted = json!({ "topics": [topic] });
    let before = topics(context, &wanted).unwrap();
    let leader = before[0]["leader"].as_i64().unwrap();
    let mut replicas: Vec<i64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    let preferred = replicas[0];
    replicas.push(leader);
    let moved = json!({ "topic": topic, "partition": 0, "replicas": replicas });
    admin(context, "reassign", moved).unwrap();
    client.run(context, "elect", &[topic, "0"]);
    let what = format!("to be led by {preferred}");
    let after = wait_for(context, &wanted, &what, |rows| {
        rows[0]["leader"] == preferred
    });
    assert_eq!(after[1..], before[1..], "{}", client.name);
}

/// Waits until every broker reports the expected partitions: metadata reaches brokers at different
/// times.
fn wait_for(
    context: &mut Context,
    wanted: &Value,
    what: &str,
    ready: impl Fn(&[Value]) -> bool,
) -> Vec<Value> {
    let mut last = Ok(Vec::new());
    let held = poll(DEADLINE).until_blocking(what, || {
        last = topics(context, wanted);
        last.as_ref().is_ok_and(|rows| ready(rows))
    });
    assert!(
        held.is_ok(),
        "timed out waiting for {wanted} {what}: {last:?}"
    );
    last.unwrap()
}

/// Partitions as Apache Kafka's Admin client sees them.
fn topics(context: &mut Context, wanted: &Value) -> Result<Vec<Value>, PeerError> {
    let rows = admin(context, "topics", wanted.clone())?;
    Ok(rows.as_array().unwrap().clone())
}

fn admin(context: &mut Context, op: &str, mut args: Value) -> Result<Value, PeerError> {
    args["bootstrap"] = context.up.bootstrap.as_str().into();
    context.peer.call(op, args)
}
