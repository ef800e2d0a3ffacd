//! An in-memory fake controller.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use klamm_metadata::{Image, Place, Record};
use klamm_protocol::data::metadata::{FeatureLevelRecord, PartitionChangeRecord};
use klamm_protocol::messages::allocate_producer_ids::AllocateProducerIdsResponse;
use klamm_protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, ResponsePartitionData, ResponseTopicData,
};
use klamm_protocol::messages::assign_replicas_to_dirs::AssignReplicasToDirsResponse;
use klamm_protocol::{ErrorCode, Offset, PartitionIndex};
use tokio::sync::mpsc;

use super::cluster::{TOPIC_ID, place};
use crate::broker::replicas::ControllerRequest;
use crate::broker::{MetadataDelta, Published};

/// The metadata and its subscribers.
#[derive(Clone)]
pub(super) struct Controller(Arc<Mutex<Inner>>);

pub(super) struct Inner {
    image: Image,
    pub(super) end: i64,
    pub(super) brokers: Vec<(i32, mpsc::UnboundedSender<(Published, MetadataDelta)>)>,
    /// Updates withheld from paused brokers.
    held: BTreeMap<i32, Vec<(Published, MetadataDelta)>>,
    next_producer_id: i64,
    /// Whether requests are dropped.
    is_deaf: bool,
    /// The number of dropped requests.
    unheard: usize,
}

impl Controller {
    pub(super) fn new() -> Self {
        let controller = Self(Arc::new(Mutex::new(Inner {
            image: Image::new(),
            end: 0,
            brokers: Vec::new(),
            held: BTreeMap::new(),
            next_producer_id: 0,
            is_deaf: false,
            unheard: 0,
        })));
        controller.write(&[FeatureLevelRecord {
            name: "metadata.version".into(),
            feature_level: 27,
            ..FeatureLevelRecord::default()
        }
        .into()]);
        controller
    }

    pub(super) fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }

    pub(super) fn set_deaf(&self, is_deaf: bool) {
        self.inner().is_deaf = is_deaf;
    }

    pub(super) fn unheard(&self) -> usize {
        self.inner().unheard
    }

    /// Appends records and publishes them to every broker.
    pub(super) fn write(&self, records: &[Record]) {
        let mut inner = self.inner();
        let mut delta = MetadataDelta::default();
        for record in records {
            inner.image.apply(record).unwrap();
            inner.end += 1;
            delta.note(record);
        }
        let news = (inner.published(), delta);
        let Inner { brokers, held, .. } = &mut *inner;
        brokers.retain(|(id, sender)| match held.get_mut(id) {
            Some(held) => {
                held.push(news.clone());
                true
            }
            None => sender.send(news.clone()).is_ok(),
        });
    }

    /// Pauses metadata delivery to a broker.
    pub(super) fn hold(&self, id: i32) {
        self.inner().held.insert(id, Vec::new());
    }

    /// Resumes metadata delivery to a broker.
    pub(super) fn release(&self, id: i32) {
        let mut inner = self.inner();
        let held = inner.held.remove(&id).unwrap();
        let mut brokers = inner.brokers.iter();
        let (_, sender) = brokers.find(|(broker, _)| *broker == id).unwrap();
        for news in held {
            sender.send(news).unwrap();
        }
    }

    pub(super) fn image(&self) -> Image {
        self.inner().image.clone()
    }

    pub(super) fn isr(&self, index: i32) -> Vec<i32> {
        let image = self.image();
        let partition = image.topics().partition(place(index)).unwrap();
        partition.isr().iter().map(|id| id.0).collect()
    }

    /// Sets a partition's leader and ISR.
    pub(super) fn elect(&self, index: i32, leader: i32, isr: &[i32]) {
        self.write(&[PartitionChangeRecord {
            topic_id: TOPIC_ID,
            partition_id: index,
            leader,
            isr: Some(isr.into()),
            ..PartitionChangeRecord::default()
        }
        .into()]);
    }

    fn alter_partition(&self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        let mut records = Vec::new();
        let mut topics = Vec::new();
        for topic in &request.topics {
            let mut partitions = Vec::new();
            for asked in &topic.partitions {
                let image = self.image();
                let place = Place {
                    topic: topic.topic_id,
                    index: PartitionIndex(asked.partition_index),
                };
                let partition = image.topics().partition(place).unwrap();
                let isr: Vec<i32> = asked
                    .new_isr_with_epochs
                    .iter()
                    .map(|member| member.broker_id)
                    .collect();
                let is_stale = partition.leader_epoch().0 != asked.leader_epoch
                    || partition.partition_epoch().0 != asked.partition_epoch;
                let error_code = match is_stale {
                    true => ErrorCode::INVALID_UPDATE_VERSION,
                    false => ErrorCode::NONE,
                };
                if !is_stale {
                    records.push(Record::from(PartitionChangeRecord {
                        topic_id: topic.topic_id,
                        partition_id: asked.partition_index,
                        isr: Some(isr[..].into()),
                        ..PartitionChangeRecord::default()
                    }));
                }
                partitions.push(ResponsePartitionData {
                    partition_index: asked.partition_index,
                    error_code: error_code.0,
                    leader_id: partition.leader().0,
                    leader_epoch: asked.leader_epoch,
                    isr: isr[..].into(),
                    partition_epoch: asked.partition_epoch + 1,
                    ..ResponsePartitionData::default()
                });
            }
            topics.push(ResponseTopicData {
                topic_id: topic.topic_id,
                partitions,
                ..ResponseTopicData::default()
            });
        }
        self.write(&records);
        AlterPartitionResponse {
            topics,
            ..AlterPartitionResponse::default()
        }
    }

    pub(super) async fn answer(self, mut controller_requests: mpsc::Receiver<ControllerRequest>) {
        while let Some(controller_request) = controller_requests.recv().await {
            {
                let mut inner = self.inner();
                if inner.is_deaf {
                    inner.unheard += 1;
                    continue;
                }
            }
            // The caller may have stopped waiting.
            match controller_request {
                ControllerRequest::AlterPartition(request, answer) => {
                    let _ = answer.send(self.alter_partition(&request));
                }
                ControllerRequest::AllocateProducerIds(_, answer) => {
                    let mut inner = self.inner();
                    let start = inner.next_producer_id;
                    inner.next_producer_id += 2;
                    let _ = answer.send(AllocateProducerIdsResponse {
                        producer_id_start: start,
                        producer_id_len: 2,
                        ..AllocateProducerIdsResponse::default()
                    });
                }
                ControllerRequest::AssignReplicasToDirs(_, answer) => {
                    let _ = answer.send(AssignReplicasToDirsResponse::default());
                }
            }
        }
    }
}

impl Inner {
    pub(super) fn published(&self) -> Published {
        Published {
            image: Arc::new(self.image.clone()),
            end: Offset(self.end),
            kraft_version: 0,
        }
    }
}
