//! Reads the acknowledged records back.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use klamm_client::{Consumer, ConsumerOptions, Offset, SeekTo, TopicPartition};

use super::clients::Application;
use super::testbed::Testbed;
use crate::Result;
use crate::events::{Event, Kind};

/// The outcome of the sends since the previous audit.
#[derive(Default)]
pub(super) struct Audit {
    pub(super) failed: usize,
    pub(super) acks_all: Records,
    pub(super) acks_one: Records,
}

#[derive(Default)]
pub(super) struct Records {
    pub(super) acknowledged: usize,
    /// The acknowledged records that are not in the log.
    pub(super) lost: usize,
}

pub(super) async fn run(testbed: &Testbed) -> Result<Audit> {
    let mut audit = Audit::default();
    let mut acknowledged = BTreeMap::<_, Vec<Event>>::new();
    let completed = testbed.clients.ledger().take_completed();
    for send in completed {
        if send.kind == Kind::Failed {
            audit.failed += 1;
        } else {
            let topic = testbed.clients.by_id[&send.client].topic();
            let partition = TopicPartition::new(topic, send.partition as i32);
            acknowledged.entry(partition).or_default().push(send);
        }
    }
    for (partition, sends) in acknowledged {
        // The response to a duplicate of an old batch has no offset.
        let offsets = sends.iter().map(|it| it.offset).filter(|it| *it >= 0);
        let (first, last) = (offsets.clone().min(), offsets.max());
        let values = read(testbed, &partition, first.unwrap_or(0), last.unwrap_or(0));
        let values = tokio::time::timeout(klamm_testkit::TIMEOUT, values).await??;
        for Event { client, sent, .. } in sends {
            let records = match testbed.clients.by_id[&client] {
                Application::ACKS_ONE_JAVA_PRODUCER => &mut audit.acks_one,
                _ => &mut audit.acks_all,
            };
            records.acknowledged += 1;
            records.lost += usize::from(!values.contains(format!("{client} {sent}").as_bytes()));
        }
    }
    Ok(audit)
}

/// Returns the values of a range of offsets. If the log was truncated, the load fills it again.
async fn read(
    testbed: &Testbed,
    partition: &TopicPartition,
    first: i64,
    last: i64,
) -> Result<HashSet<Vec<u8>>> {
    let config = testbed.client_config()?;
    let mut consumer = Consumer::connect(config, ConsumerOptions::default()).await?;
    consumer.assign([partition.clone()]);
    consumer.seek(partition, SeekTo::Offset(Offset(first)))?;
    let mut values = HashSet::new();
    while consumer.position(partition) <= Some(Offset(last)) {
        for fetched in consumer.poll(Duration::from_secs(1)).await? {
            for record in fetched.records() {
                values.extend(record?.value().map(<[u8]>::to_vec));
            }
        }
    }
    Ok(values)
}
