//! Starts an embedded cluster, kills a partition's leader, and keeps producing.
//!
//! ```console
//! $ cargo run --example failover
//! ```

#![allow(clippy::print_stdout, reason = "an example program")]

use std::error::Error;

use klamm_client::{
    Admin, Bootstrap, BrokerId, ClientConfig, NewTopic, Producer, ProducerOptions, ProducerRecord,
    ServerAddress, TopicSelection,
};
use klamm_server::EmbeddedCluster;

const TOPIC: &str = "orders";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut cluster = EmbeddedCluster::builder().brokers(3).start().await?;
    let servers = ServerAddress::parse_list(&cluster.bootstrap_servers())?;
    let config = ClientConfig::new(Bootstrap::Brokers(servers));

    let admin = Admin::connect(config.clone()).await?;
    let topics = [NewTopic::new(TOPIC, 1, 3)];
    for (_, created) in admin.create_topics(&topics, Default::default()).await? {
        created?;
    }

    let producer = Producer::connect(config, ProducerOptions::default()).await?;
    produce(&producer, "before the failover").await?;
    let leader = find_leader(&admin).await?;
    cluster.kill_broker(leader).await?;
    println!("killed broker {leader}, the leader");
    // The producer retries until the controller has elected a new leader.
    produce(&producer, "after the failover").await?;

    producer.close().await;
    Ok(cluster.stop().await?)
}

async fn produce(producer: &Producer, value: &'static str) -> Result<(), Box<dyn Error>> {
    let record = ProducerRecord::new(TOPIC).value(value);
    let written = producer.send(record).await?.await?;
    println!("{} acknowledged {value:?}", written.partition);
    Ok(())
}

async fn find_leader(admin: &Admin) -> Result<BrokerId, Box<dyn Error>> {
    let selection = TopicSelection::named([TOPIC]);
    let mut topics = admin
        .describe_topics(&selection, Default::default())
        .await?;
    let topic = topics.remove(TOPIC).ok_or("the topic does not exist")??;
    Ok(topic.partitions[0]
        .leader
        .ok_or("the partition is offline")?)
}
