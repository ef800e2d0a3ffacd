//! Three klamm brokers, and an outage that leaves each partition with two unequal replicas.

use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientConfig, NewTopic, ServerAddress};
use klamm_harness::{KLAMM_LEVELS, Nodes, Spec, create_topics, full_metadata_request};
use klamm_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use klamm_protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use klamm_protocol::records::{BatchBuilder, NewRecord};
use klamm_testkit::Poll;
use tokio::runtime::Runtime;

use crate::{Client, Result, call_until, connect, klamm, topics};

/// The last leader of all partitions.
pub(super) const LOST: u32 = 1;
pub(super) const SURVIVORS: [u32; 2] = [2, 3];
pub(super) const SMALL_PARTITIONS: usize = 50;
const POLL: Poll = Poll::within(Duration::from_secs(300)).every(Duration::from_millis(200));

/// Starts the nodes, and creates the partitions with a record in each.
pub(super) fn start(runtime: &Runtime, partitions: usize) -> Result<Nodes> {
    let spec = Spec::separate(1, 3).linked().format_args(KLAMM_LEVELS);
    let spec = (1..=3).fold(spec.controllers(klamm()), |it, id| it.broker(id, klamm()));
    let nodes = spec.start_nodes(|nodes| {
        runtime.block_on(async {
            let client = connect(&nodes.broker(LOST)).await;
            let metadata = match client {
                Ok(client) => client.try_call(&MetadataRequest::default()).await.ok(),
                Err(_) => None,
            };
            metadata.is_some_and(|metadata| metadata.brokers.len() == 3)
        })
    });
    runtime.block_on(async {
        let client = connect(&nodes.broker(LOST)).await?;
        for (name, partitions) in sizes(partitions) {
            topics::create(&client, name, partitions).await?;
        }
        write(&nodes, &[1, 2, 3], partitions).await
    })?;
    Ok(nodes)
}

/// Freezes the survivors in turn, with a write after each, and resumes them after killing the last
/// leader. Also creates the topic `online`, on which Apache Kafka's tool can succeed.
pub(super) async fn take_offline(nodes: &Nodes, client: &Client, partitions: usize) -> Result<()> {
    let [first, second] = SURVIVORS;
    for (frozen, running) in [(first, &[LOST, second][..]), (second, &[LOST])] {
        nodes.pause(frozen);
        for (name, partitions) in sizes(partitions) {
            topics::in_sync(client, name, partitions, running.len()).await?;
        }
        write(nodes, running, partitions).await?;
    }
    nodes.kill(LOST);
    SURVIVORS.iter().for_each(|broker| nodes.resume(*broker));
    let request = full_metadata_request();
    let is_offline = |metadata: &MetadataResponse| {
        let mut all = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        metadata.brokers.len() == SURVIVORS.len() && all.all(|it| it.leader_id < 0)
    };
    for broker in SURVIVORS {
        let client = connect(&nodes.broker(broker)).await?;
        call_until(&client, &request, POLL, "offline partitions", is_offline).await?;
    }
    let servers = ServerAddress::parse_list(&nodes.broker(first))?;
    let admin = Admin::connect(ClientConfig::new(Bootstrap::Brokers(servers))).await?;
    Ok(create_topics(&admin, &[NewTopic::new("online", 1, 1)]).await?)
}

fn sizes(partitions: usize) -> [(&'static str, usize); 2] {
    let large = partitions - SMALL_PARTITIONS;
    [("small", SMALL_PARTITIONS), ("large", large)]
}

/// Writes to every partition with `acks=all`. Each broker accepts the partitions that it leads.
async fn write(nodes: &Nodes, brokers: &[u32], partitions: usize) -> Result<()> {
    let mut batch = BatchBuilder::new(Default::default());
    batch.append(&NewRecord {
        timestamp: std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64,
        key: None,
        value: Some(b"record"),
        headers: &[],
    })?;
    let batch = batch.finish()?.into_bytes();
    let partition = |index| PartitionProduceData {
        index,
        records: Some(batch.clone()),
        ..PartitionProduceData::default()
    };
    let topics = sizes(partitions).map(|(name, count)| TopicProduceData {
        name: name.into(),
        partition_data: (0..count as i32).map(partition).collect(),
        ..TopicProduceData::default()
    });
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 100_000,
        topic_data: topics.into(),
        ..ProduceRequest::default()
    };
    let write_all = async || -> Result<()> {
        let mut acknowledged = 0;
        for broker in brokers {
            let client = connect(&nodes.broker(*broker)).await?;
            // Later versions name topics by id.
            let response: ProduceResponse = client.try_call_version(12, &request).await?;
            let all = response
                .responses
                .iter()
                .flat_map(|it| &it.partition_responses);
            acknowledged += all.filter(|it| it.error_code == 0).count();
        }
        match acknowledged == partitions {
            true => Ok(()),
            false => Err(format!("{acknowledged} acknowledgements").into()),
        }
    };
    Ok(POLL.until("a write to every partition", write_all).await?)
}
