//! Steady producers with skewed rates and mixed record sizes.

use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use klamm_client::{Admin, Bootstrap, ClientConfig, Producer, ProducerRecord, ServerAddress};
use klamm_harness::{Nodes, create_topics, new_topic};

use crate::{Result, runtime};

const TICK: Duration = Duration::from_millis(50);

/// The leader counts are even, but broker 1 leads the two busiest partitions of each topic.
const REPLICAS: [[u32; 3]; 6] = [
    [1, 2, 3],
    [1, 3, 2],
    [2, 3, 1],
    [2, 1, 3],
    [3, 1, 2],
    [3, 2, 1],
];

const TOPICS: [Topic; 3] = [
    Topic {
        name: "images",
        record_bytes: 20_000,
        records_per_second: [5, 4, 3, 2, 2, 1],
    },
    Topic {
        name: "orders",
        record_bytes: 1_000,
        records_per_second: [60, 40, 30, 20, 10, 10],
    },
    Topic {
        name: "clicks",
        record_bytes: 100,
        records_per_second: [200, 100, 50, 50, 25, 25],
    },
];

struct Topic {
    name: &'static str,
    record_bytes: usize,
    /// The rate of each partition.
    records_per_second: [u32; REPLICAS.len()],
}

/// Creates the topics, and writes to them while `work` runs.
pub(super) fn run_beside(nodes: &Nodes, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let servers = ServerAddress::parse_list(&nodes.bootstrap())?;
    let config = ClientConfig::new(Bootstrap::Brokers(servers));
    let runtime = runtime()?;
    let producer = runtime.block_on(prepare(config))?;

    let (running, stop) = mpsc::channel();
    let writer = thread::spawn(move || runtime.block_on(produce(producer, stop)));
    let result = work();
    drop(running);
    writer.join().expect("the producer does not panic")?;
    result
}

async fn prepare(config: ClientConfig) -> Result<Producer> {
    let admin = Admin::connect(config.clone()).await?;
    let topics = TOPICS.map(|topic| new_topic(topic.name, &REPLICAS, &[]));
    create_topics(&admin, &topics).await?;
    Ok(Producer::connect(config, Default::default()).await?)
}

/// Sends the records that are due in each tick, without waiting for their acknowledgements.
async fn produce(producer: Producer, stop: Receiver<()>) -> Result<()> {
    let started = Instant::now();
    let mut previous = Duration::ZERO;

    while stop.try_recv() == Err(TryRecvError::Empty) {
        tokio::time::sleep(TICK).await;
        let now = started.elapsed();

        for topic in &TOPICS {
            for (partition, rate) in (0_i32..).zip(topic.records_per_second) {
                for _ in (previous * rate).as_secs()..(now * rate).as_secs() {
                    let record = ProducerRecord::new(topic.name).partition(partition);
                    let value = vec![b'x'; topic.record_bytes];
                    drop(producer.send(record.value(value)).await?);
                }
            }
        }
        previous = now;
    }
    Ok(())
}
