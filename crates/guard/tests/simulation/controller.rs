//! A model of the controller: registrations, sessions and ISRs.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::{Image, Record};
use klamm_protocol::Uuid;
use klamm_protocol::data::metadata::{
    FeatureLevelRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};

use crate::secs;

pub(crate) const SESSION: Duration = Duration::from_secs(9);

/// Brokers are identified by their index, and each has two log directories.
pub(crate) struct Controller {
    pub(crate) brokers: Vec<Registration>,
    pub(crate) partitions: Vec<Partition>,
    pub(crate) down_until: Duration,
    pub(crate) epoch: i32,
    pub(crate) has_elr: bool,
    /// When the log last got a record that is not a no-op.
    pub(crate) changed_at: Duration,
    image: Option<(Vec<Record>, Arc<Image>)>,
}

#[derive(Clone, Default)]
pub(crate) struct Registration {
    pub(crate) epoch: i64,
    pub(crate) is_fenced: bool,
    pub(crate) is_shutting_down: bool,
    pub(crate) heard_at: Duration,
    /// Whether the registered process has other log directories than the guarded one.
    pub(crate) is_on_another_host: bool,
}

pub(crate) struct Partition {
    pub(crate) replicas: Vec<usize>,
    pub(crate) isr: Vec<usize>,
    /// The log directory of every replica.
    pub(crate) directory: usize,
}

pub(crate) fn directory_id(broker: usize, directory: usize) -> Uuid {
    Uuid::from_bytes([(1 + 2 * broker + directory) as u8; 16])
}

impl Partition {
    pub(crate) fn leader(&self) -> usize {
        self.isr[0]
    }
}

impl Controller {
    pub(crate) fn new(brokers: usize) -> Self {
        Self {
            brokers: vec![Registration::default(); brokers],
            partitions: Vec::new(),
            down_until: Duration::ZERO,
            epoch: 1,
            has_elr: true,
            changed_at: Duration::ZERO,
            image: None,
        }
    }

    pub(crate) fn add_partition(&mut self, replicas: &[usize], directory: usize) {
        self.partitions.push(Partition {
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            directory,
        });
    }

    /// Stops responding for a time. The next active controller starts every session again.
    pub(crate) fn fail(&mut self, now: Duration, duration: Duration) {
        self.down_until = self.down_until.max(now + duration);
        self.epoch += 1;
        self.changed_at = self.down_until;
        for broker in &mut self.brokers {
            broker.heard_at = self.down_until;
        }
    }

    pub(crate) fn fence(&mut self, id: usize) {
        self.brokers[id].is_fenced = true;
        for partition in self.partitions.iter_mut().filter(|it| it.isr.len() > 1) {
            partition.isr.retain(|member| *member != id);
        }
    }

    pub(crate) fn expire_sessions(&mut self, now: Duration) {
        for id in 0..self.brokers.len() {
            if now > self.brokers[id].heard_at + SESSION {
                self.fence(id);
            }
        }
    }

    /// The offset of the last record. An idle controller writes two a second.
    pub(crate) fn offset(now: Duration) -> i64 {
        now.div_duration_f64(secs(1) / 2) as i64
    }

    pub(crate) fn image(&mut self, now: Duration) -> Arc<Image> {
        let records = self.records();
        if self.image.take_if(|(known, _)| *known != records).is_some() {
            self.changed_at = now;
        }
        let (_, image) = self.image.get_or_insert_with(|| {
            let mut image = Image::new();
            for record in &records {
                image
                    .apply(record)
                    .expect("the simulated controller's records should apply to the image");
            }
            (records, Arc::new(image))
        });
        Arc::clone(image)
    }

    fn records(&self) -> Vec<Record> {
        let topic_id = Uuid::from_bytes([200; 16]);
        let brokers = self.brokers.iter().enumerate().map(|(id, broker)| {
            let host = if broker.is_on_another_host { 50 } else { id };
            Record::from(RegisterBrokerRecord {
                broker_id: id as i32,
                broker_epoch: broker.epoch,
                fenced: broker.is_fenced,
                in_controlled_shutdown: broker.is_shutting_down,
                log_dirs: vec![directory_id(host, 0), directory_id(host, 1)],
                ..Default::default()
            })
        });
        let topic = Record::from(TopicRecord {
            name: "t".into(),
            topic_id,
            ..Default::default()
        });
        let partitions = (0..).zip(&self.partitions).map(|(partition_id, it)| {
            let directories = it.replicas.iter().map(|id| directory_id(*id, it.directory));
            Record::from(PartitionRecord {
                topic_id,
                partition_id,
                replicas: it.replicas.iter().map(|id| *id as i32).collect(),
                isr: it.isr.iter().map(|id| *id as i32).collect(),
                leader: it.leader() as i32,
                directories: directories.collect(),
                ..Default::default()
            })
        });
        let elr = Record::from(FeatureLevelRecord {
            name: "eligible.leader.replicas.version".into(),
            feature_level: self.has_elr.into(),
            ..Default::default()
        });
        brokers.chain([elr, topic]).chain(partitions).collect()
    }
}
