//! The memory and fencing time of klamm's controller with 100 scripted brokers.

use std::time::{Duration, Instant};

use klamm_harness::Program;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use klamm_testkit::{BackgroundBroker, Poll};
use tokio::time::sleep;

use super::server::{CLUSTER, Server};
use crate::{Client, Report, Result, Row, Samples, Target, Unit, check, usage};

/// The broker ids, which start above the controller's.
const BROKERS: std::ops::Range<i32> = 101..201;
const TOPIC_PARTITIONS: i32 = 100;
const TOPICS_PER_REQUEST: i32 = 100;
const SIZES: [(i32, &str); 2] = [(100_000, "100,000"), (1_000_000, "1,000,000")];
const FENCING_SAMPLES: usize = 5;
/// 600 MB.
const MAX_MIB: f64 = 572.0;
const MAX_FENCING_MS: f64 = 500.0;
/// The pause in which the brokers catch up before a measurement.
const SETTLE: Duration = Duration::from_secs(2);
/// Less than the session timeout, so that only early fencing is measured.
const FENCING_TIMEOUT: Duration = Duration::from_secs(100);

/// Measures every size with a new controller.
pub(crate) async fn measure(klamm: &Program, report: &mut Report) -> Result<()> {
    for (partitions, label) in SIZES {
        let mut server = Server::format(klamm)?;
        server.start().await?;
        let measured = measure_size(&server, partitions, label).await;
        let measured = measured.map_err(|error| format!("{error}\n{}", server.node.tail()))?;
        report.extend(measured);
    }
    Ok(())
}

async fn measure_size(server: &Server, partitions: i32, label: &str) -> Result<[Row; 3]> {
    let mut brokers = Vec::new();
    for id in BROKERS {
        brokers.push((
            id,
            BackgroundBroker::start(&server.address.parse()?, CLUSTER, id).await,
        ));
    }
    let client = crate::connect(&server.address).await?;
    create_topics(&client, partitions / TOPIC_PARTITIONS).await?;
    let mut fencing = Samples::default();
    for nth in 0..FENCING_SAMPLES {
        sleep(SETTLE).await;
        let (id, broker) = brokers.remove(nth * brokers.len() / FENCING_SAMPLES);
        let start = Instant::now();
        drop(broker);
        wait_until_fenced(&client, id).await?;
        fencing.add_time(true, start.elapsed());
    }
    sleep(SETTLE).await;
    if !brokers.iter().all(|(_, broker)| broker.is_running()) {
        return Err("a scripted broker stopped following the metadata log".into());
    }
    let name = |what: &str| format!("100 brokers, {label} partitions: {what}");
    let memory =
        |what, mib| Samples::of_klamm(mib).row(name(what), Unit::MiB, Target::most(MAX_MIB));
    Ok([
        memory("memory", usage::resident_mib(server.process_id()?)?),
        memory(
            "peak memory",
            usage::peak_resident_mib(server.process_id()?)?,
        ),
        fencing.row(
            name("fencing"),
            Unit::Milliseconds,
            Target::most(MAX_FENCING_MS),
        ),
    ])
}

async fn create_topics(client: &Client, count: i32) -> Result<()> {
    for batch in 0..count / TOPICS_PER_REQUEST {
        let topic = |nth| CreatableTopic {
            name: format!("topic-{batch}-{nth}").as_str().into(),
            num_partitions: TOPIC_PARTITIONS,
            replication_factor: 3,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest {
            topics: (0..TOPICS_PER_REQUEST).map(topic).collect(),
            timeout_ms: 120_000,
            ..CreateTopicsRequest::default()
        };
        for topic in client.try_call(&request).await?.topics {
            check(
                &topic.name,
                topic.error_code,
                topic.error_message.as_deref(),
            )?;
        }
    }
    Ok(())
}

/// Waits until the fencing of a broker has committed. The controller rejects an assignment to only
/// fenced brokers, and holds a response until the metadata that it reflects is committed.
async fn wait_until_fenced(client: &Client, id: i32) -> Result<()> {
    let assignment = CreatableReplicaAssignment {
        broker_ids: [id][..].into(),
        ..CreatableReplicaAssignment::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: "never-created".into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..CreatableTopic::default()
        }],
        validate_only: true,
        ..CreateTopicsRequest::default()
    };
    let poll = Poll::within(FENCING_TIMEOUT).every(Duration::from_millis(1));
    let what = format!("the early fencing of broker {id}");
    let response = crate::call_until(client, &request, poll, &what, |response| {
        response.topics.iter().any(|topic| topic.error_code != 0)
    });
    match ErrorCode(response.await?.topics[0].error_code) {
        ErrorCode::INVALID_REPLICA_ASSIGNMENT => Ok(()),
        code => check("CreateTopics", code.0, None),
    }
}
