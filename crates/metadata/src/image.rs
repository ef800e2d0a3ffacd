//! The metadata image.

use std::fmt;
use std::sync::Arc;

use klamm_protocol::data::metadata::ProducerIdsRecord;

use crate::{
    Acls, ApplyError, ClientQuotas, Cluster, Configs, DelegationTokens, Features, MetadataVersion,
    Record, ScramCredentials, Topics,
};

#[cfg(test)]
mod tests;

/// A broker's epoch: the offset of the record that registered it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerEpoch(pub i64);

impl fmt::Display for BrokerEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The cluster metadata that results from replaying the metadata log.
///
/// [`Image::apply`] is the only mutator, so the same records always produce the same image and the
/// indexes are always current. Strings are copied out of records, so that the image does not keep
/// their batches in memory.
///
/// Cloning is cheap: topics, configs, ACLs, quotas and credentials are shared copy-on-write.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Image {
    features: Features,
    cluster: Cluster,
    topics: Topics,
    configs: Configs,
    quotas: Arc<ClientQuotas>,
    next_producer_id: Option<i64>,
    acls: Arc<Acls>,
    scram: Arc<ScramCredentials>,
    tokens: Arc<DelegationTokens>,
}

/// A point-in-time copy of an image, for writing a snapshot.
///
/// It is cheap to create because partitions are shared copy-on-write. Another thread can serialize
/// it while the image keeps changing.
#[derive(Clone, Debug)]
pub struct Frozen(Image);

impl Frozen {
    /// The records that recreate the image; see [`Image::snapshot`].
    pub fn records(&self) -> impl Iterator<Item = Record> {
        self.0.snapshot()
    }

    /// The finalized features.
    pub fn features(&self) -> &Features {
        self.0.features()
    }
}

impl Image {
    /// The image of an empty log.
    pub fn new() -> Self {
        Self::default()
    }

    /// The finalized features.
    pub fn features(&self) -> &Features {
        &self.features
    }

    /// The registered brokers and controllers.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The topics and their partitions.
    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// The dynamic configs.
    pub fn configs(&self) -> &Configs {
        &self.configs
    }

    /// The client quotas.
    pub fn client_quotas(&self) -> &ClientQuotas {
        &self.quotas
    }

    /// The first unallocated producer id.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id.unwrap_or(0)
    }

    /// The access control lists.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The SCRAM credentials.
    pub fn scram_credentials(&self) -> &ScramCredentials {
        &self.scram
    }

    /// The delegation tokens.
    pub fn delegation_tokens(&self) -> &DelegationTokens {
        &self.tokens
    }

    /// Applies a record. On error the image is unchanged.
    ///
    /// Transaction markers are errors here; [`crate::Loader`] handles them.
    pub fn apply(&mut self, record: &Record) -> Result<(), ApplyError> {
        match record {
            Record::RegisterBroker(r) => self.cluster.register(r),
            Record::UnregisterBroker(r) => self.cluster.unregister(r.broker_id, r.broker_epoch)?,
            Record::FenceBroker(r) => self.cluster.set_fenced(r.id, r.epoch, true)?,
            Record::UnfenceBroker(r) => self.cluster.set_fenced(r.id, r.epoch, false)?,
            Record::BrokerRegistrationChange(r) => self.cluster.change(r)?,
            Record::RegisterController(r) => self.cluster.register_controller(r),
            Record::UnregisterController(r) => self.cluster.unregister_controller(r.controller_id),
            Record::Topic(r) => self.topics.add(r)?,
            Record::Partition(r) => self.topics.add_partition(r)?,
            Record::PartitionChange(r) => self.topics.change_partition(r)?,
            Record::ClearElr(r) => self.topics.clear_elr(&r.topic_name)?,
            Record::RemoveTopic(r) => {
                let name = self.topics.remove(r.topic_id)?;
                self.configs.forget_topic(&name);
            }
            Record::Config(r) => self.configs.set(r),
            Record::FeatureLevel(r) => self.features.set(r)?,
            Record::ClientQuota(r) => Arc::make_mut(&mut self.quotas).set(r),
            Record::ProducerIds(r) => self.next_producer_id = Some(r.next_producer_id),
            Record::AccessControlEntry(r) => Arc::make_mut(&mut self.acls).add(r)?,
            Record::RemoveAccessControlEntry(r) => Arc::make_mut(&mut self.acls).remove(r)?,
            Record::UserScramCredential(r) => Arc::make_mut(&mut self.scram).set(r)?,
            Record::RemoveUserScramCredential(r) => Arc::make_mut(&mut self.scram).remove(r)?,
            Record::DelegationToken(r) => Arc::make_mut(&mut self.tokens).set(r),
            Record::RemoveDelegationToken(r) => Arc::make_mut(&mut self.tokens).remove(&r.token_id),
            // Clusters migrated from ZooKeeper contain a migration record, which is unused since
            // 4.0.
            Record::NoOp(_) | Record::ZkMigrationState(_) => {}
            Record::BeginTransaction(_)
            | Record::EndTransaction(_)
            | Record::AbortTransaction(_) => {
                let (_, name) = record.kind();
                return Err(ApplyError::Transaction(name));
            }
        }
        Ok(())
    }

    /// Takes a point-in-time copy for writing a snapshot.
    pub fn freeze(&self) -> Frozen {
        Frozen(self.clone())
    }

    /// The records that recreate the image, in Apache Kafka's snapshot order. As in Kafka, state
    /// that the finalized `metadata.version` cannot represent is omitted.
    pub fn snapshot(&self) -> impl Iterator<Item = Record> {
        let version = self
            .features
            .metadata_version()
            .unwrap_or(MetadataVersion::MINIMUM);
        let producer_ids = self.next_producer_id.map(|next_producer_id| {
            Record::ProducerIds(ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id,
                ..Default::default()
            })
        });
        self.features
            .records()
            .chain(self.cluster.records(version))
            .chain(self.topics.records(version))
            .chain(self.configs.records())
            .chain(self.quotas.records())
            .chain(producer_ids)
            .chain(self.acls.records())
            .chain(self.scram.records(version))
            .chain(self.tokens.records(version))
    }
}
