//! Reads the nodes' log segments, which costs the cluster nothing and works during any fault.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use klamm_metadata::{Broker, Image, LeaderRecoveryState, Loader, Partition, Record};
use klamm_protocol::BrokerId;
use klamm_protocol::records::{Batches, DecompressLimit};

/// The replayed metadata log of one controller.
#[derive(Default)]
pub(crate) struct Metadata {
    dir: PathBuf,
    replayed: Bytes,
    loader: Loader,
    pub(crate) fencings: usize,
    pub(crate) unclean_elections: usize,
}

impl Metadata {
    pub(crate) fn of(log_dir: &Path) -> Self {
        Self::new(log_dir.join("__cluster_metadata-0"))
    }

    fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            ..Self::default()
        }
    }

    pub(crate) fn refresh(&mut self) -> &Self {
        let log = segments(&self.dir);
        if !log.starts_with(&self.replayed) {
            // A follower has truncated its log.
            *self = Self::new(self.dir.clone());
        }
        let mut batches = Batches::new(log.slice(self.replayed.len()..));
        for value in values(&mut batches, i64::MIN) {
            let record = Record::decode(&value).unwrap();
            match &record {
                Record::FenceBroker(_) => self.fencings += 1,
                Record::BrokerRegistrationChange(it) if it.fenced == 1 => self.fencings += 1,
                Record::PartitionChange(it)
                    if it.leader_recovery_state == LeaderRecoveryState::Recovering.to_wire() =>
                {
                    self.unclean_elections += 1;
                }
                _ => {}
            }
            self.loader.apply(record).unwrap();
        }
        self.replayed = log.slice(..self.replayed.len() + batches.position());
        self
    }

    pub(crate) fn image(&self) -> &Image {
        self.loader.image()
    }

    pub(crate) fn broker(&self, id: u32) -> Option<&Broker> {
        self.image().cluster().broker(BrokerId(id as i32))
    }

    pub(crate) fn is_active(&self, id: u32) -> bool {
        self.broker(id).is_some_and(Broker::is_active)
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        let topics = self.image().topics().iter();
        topics.flat_map(|topic| topic.partitions().map(|(_, partition)| partition))
    }
}

/// The concatenated segments in a partition's directory, which need not exist.
pub(crate) fn segments(dir: &Path) -> Bytes {
    let entries = fs::read_dir(dir).into_iter().flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
    files.retain(|file| file.extension().is_some_and(|it| it == "log"));
    files.sort();
    let segments = Vec::from_iter(files.iter().map(|file| fs::read(file).unwrap()));
    segments.concat().into()
}

/// The values in the batches that have a timestamp of `since` or later.
pub(crate) fn values(batches: &mut Batches, since: i64) -> Vec<Bytes> {
    let mut values = Vec::new();
    for batch in batches.map(Result::unwrap) {
        if !batch.is_control() && batch.max_timestamp() >= since {
            let records = batch.records(DecompressLimit::DEFAULT).unwrap();
            values.extend(records.iter().filter_map(|it| it.unwrap().value_bytes()));
        }
    }
    values
}
