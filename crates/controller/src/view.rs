//! Read-only controller state for handlers.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{ConfigResource, Image, MetadataVersion, Partition, Topic, directory};
use klamm_protocol::{BrokerId, Uuid};

use crate::{ChangeRules, ElectionKind, Lost};

#[cfg(test)]
mod tests;

/// The controller's static configuration. Dynamic configs take precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerConfig {
    /// This controller's `node.id`.
    pub node_id: BrokerId,
    /// The static default for `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// The static default for `unclean.leader.election.enable`.
    pub unclean_leader_election: bool,
    /// `num.partitions`: the default partition count of a new topic.
    pub num_partitions: i32,
    /// `default.replication.factor`: the default replication factor of a new topic.
    pub default_replication_factor: i16,
    /// The node ids in `controller.quorum.voters`; empty with a dynamic quorum.
    pub voters: BTreeSet<BrokerId>,
    /// The node's raw properties, from which topics and groups inherit values.
    pub properties: BTreeMap<String, String>,
}

/// A config that affects partition leader elections. In order of precedence, its value comes from
/// the topic config, this controller's dynamic config, the dynamic cluster default or the static
/// config.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ElectionConfig {
    /// The minimum ISR size for `acks=all` writes.
    MinInsyncReplicas,
    /// Whether an out-of-sync replica may be elected as a last resort.
    UncleanLeaderElection,
}

impl ElectionConfig {
    /// All configs that affect partition leader elections.
    pub const ALL: [Self; 2] = [Self::MinInsyncReplicas, Self::UncleanLeaderElection];

    /// The config key, which is the same at topic level and at broker level.
    pub fn key(self) -> &'static str {
        match self {
            Self::MinInsyncReplicas => "min.insync.replicas",
            Self::UncleanLeaderElection => "unclean.leader.election.enable",
        }
    }
}

impl ControllerConfig {
    /// Creates a configuration with Apache Kafka's defaults.
    pub fn new(node_id: BrokerId) -> Self {
        Self {
            node_id,
            min_insync_replicas: 1,
            unclean_leader_election: false,
            num_partitions: 1,
            default_replication_factor: 1,
            voters: BTreeSet::new(),
            properties: BTreeMap::new(),
        }
    }
}

/// The input of every handler: the active controller's metadata image and configuration.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    image: &'a Image,
    config: &'a ControllerConfig,
    metadata_version: MetadataVersion,
    lost: Option<&'a Lost>,
    comparable: Option<&'a BTreeSet<BrokerId>>,
    coming: Option<BrokerId>,
    leaving: Option<BrokerId>,
    retries_elections: bool,
    min_producer_id: i64,
}

impl<'a> View<'a> {
    /// Creates a view, or returns `None` until the log's initial `metadata.version` record is
    /// applied.
    pub fn new(image: &'a Image, config: &'a ControllerConfig) -> Option<Self> {
        let metadata_version = image.features().metadata_version()?;
        Some(Self {
            image,
            config,
            metadata_version,
            lost: None,
            comparable: None,
            coming: None,
            leaving: None,
            retries_elections: true,
            min_producer_id: 0,
        })
    }

    /// Returns a view that defers unclean elections while the brokers in `lost` may still return
    /// with their data. `lost` holds the brokers that were fenced before their sessions expired.
    pub fn awaiting(self, lost: &'a Lost) -> Self {
        let lost = Some(lost);
        Self { lost, ..self }
    }

    /// Returns a view that allocates no producer id below `min_producer_id`.
    pub(crate) fn with_min_producer_id(self, min_producer_id: i64) -> Self {
        Self {
            min_producer_id,
            ..self
        }
    }

    /// The start of the next block of producer ids.
    pub(crate) fn next_producer_id(&self) -> i64 {
        self.image.next_producer_id().max(self.min_producer_id)
    }

    /// Returns a view that defers unclean elections until the replicas' logs have been compared.
    /// `comparable` holds the brokers whose logs the controller can read.
    pub(crate) fn comparing(self, comparable: &'a BTreeSet<BrokerId>) -> Self {
        let comparable = Some(comparable);
        Self { comparable, ..self }
    }

    /// Returns a view for the leader elections that run while `broker` is being unfenced. In this
    /// view, unclean elections do not wait for `broker`, because it has already returned.
    pub(crate) fn with_unfencing(self, broker: BrokerId) -> Self {
        let coming = Some(broker);
        Self { coming, ..self }
    }

    /// Returns a view that defers unclean elections for the partitions of `broker`, which is
    /// shutting down or restarting and may return with its data.
    pub(crate) fn with_departing(self, broker: BrokerId) -> Self {
        let leaving = Some(broker);
        Self { leaving, ..self }
    }

    /// Returns a view in which unfencing a broker retries the elections of leaderless partitions
    /// only if `retries_elections` is true. Otherwise the caller must retry them afterwards.
    pub(crate) fn retrying_elections(self, retries_elections: bool) -> Self {
        Self {
            retries_elections,
            ..self
        }
    }

    pub(crate) fn retries_elections(&self) -> bool {
        self.retries_elections
    }

    /// Whether an unclean election for `partition` must wait for a broker that may have the only
    /// complete copy of the data. The controller waits only for brokers that may return soon: those
    /// shutting down, restarting, or fenced before their sessions expired.
    pub(crate) fn awaits(&self, partition: &Partition) -> bool {
        let cluster = self.image.cluster();
        let mut has_all = partition.isr().iter().chain(partition.elr().iter());
        if has_all.any(|id| self.leaving == Some(*id)) {
            return true;
        }
        self.lost
            .is_some_and(|lost| lost.may_have(cluster, partition, self.coming))
    }

    /// Chooses the kind of leader election for a change that the controller initiates. An unclean
    /// election is allowed only if the topic enables it. Even then, it is deferred if a broker may
    /// soon return with all of the partition's data (see `awaits`), or logs are compared first.
    pub(crate) fn automatic(&self, topic: &Topic, partition: &Partition) -> ElectionKind {
        match self.awaits(partition) || self.compares_logs(partition) {
            true => ElectionKind::CleanOnly,
            false => self.permitted(topic),
        }
    }

    /// The kind of election that Apache Kafka's controller initiates for the topic.
    pub(crate) fn permitted(&self, topic: &Topic) -> ElectionKind {
        match self.allows_unclean_elections(topic) {
            true => ElectionKind::Unclean,
            false => ElectionKind::Online,
        }
    }

    /// Restricts an election of `kind` to a clean one if the partition is leaderless, and its logs
    /// are compared before any other.
    pub(crate) fn unless_compared(
        &self,
        kind: ElectionKind,
        partition: &Partition,
    ) -> ElectionKind {
        match partition.leader().known().is_none() && self.compares_logs(partition) {
            true => ElectionKind::CleanOnly,
            false => kind,
        }
    }

    fn compares_logs(&self, partition: &Partition) -> bool {
        self.comparable.is_some_and(|comparable| {
            let replicas = partition.replicas().iter();
            replicas.filter(|id| comparable.contains(id)).count() >= 2
        })
    }

    /// The controller's static configuration.
    pub(crate) fn config(&self) -> &'a ControllerConfig {
        self.config
    }

    /// The cluster's metadata.
    pub fn image(&self) -> &'a Image {
        self.image
    }

    /// The finalized `metadata.version`.
    pub fn metadata_version(&self) -> MetadataVersion {
        self.metadata_version
    }

    /// The cluster and topic settings that govern a partition change.
    pub fn rules(&self, topic: &Topic, election: ElectionKind) -> ChangeRules {
        ChangeRules {
            metadata_version: self.metadata_version,
            elr_enabled: self.image.features().elr_enabled(),
            min_isr: self.min_isr(topic),
            election,
        }
    }

    /// The topic's `min.insync.replicas`, capped at the replication factor of its first partition.
    pub fn min_isr(&self, topic: &Topic) -> usize {
        let wanted = self.topic_value(topic, ElectionConfig::MinInsyncReplicas, |text| {
            let count = text.parse::<i32>().ok().filter(|count| *count >= 1)?;
            usize::try_from(count).ok()
        });
        let first = topic.partitions().next();
        let replicas = first.map_or(usize::MAX, |(_, partition)| partition.replicas().len());
        wanted
            .unwrap_or(self.config.min_insync_replicas)
            .min(replicas)
    }

    /// Like [`View::min_isr`], but at least 2 for a replicated topic if the metadata has no value.
    /// Brokers then use the value in their own files, which the controller does not know.
    pub(crate) fn likely_min_isr(&self, topic: &Topic) -> usize {
        let stored = self.topic_value(topic, ElectionConfig::MinInsyncReplicas, |_| Some(()));
        let mut first = topic.partitions().take(1);
        match stored.is_none() && first.any(|(_, partition)| partition.replicas().len() > 1) {
            true => self.min_isr(topic).max(2),
            false => self.min_isr(topic),
        }
    }

    /// The topic's effective `unclean.leader.election.enable`.
    pub(crate) fn allows_unclean_elections(&self, topic: &Topic) -> bool {
        let parse = |text: &str| text.to_ascii_lowercase().parse().ok();
        self.topic_value(topic, ElectionConfig::UncleanLeaderElection, parse)
            .unwrap_or(self.config.unclean_leader_election)
    }

    /// Whether a replica may lead and be in sync: its broker is active and its directory online.
    /// A leader in controlled shutdown also counts, until that shutdown moves its leadership.
    pub fn is_live(&self, partition: &Partition, broker: BrokerId) -> bool {
        let is_available = self.image.cluster().is_active(broker)
            || partition.leader() == broker && self.is_stopping(broker);
        is_available && self.has_online_dir(partition, broker)
    }

    /// Whether a broker is in controlled shutdown, and not fenced yet.
    pub(crate) fn is_stopping(&self, broker: BrokerId) -> bool {
        let broker = self.image.cluster().broker(broker);
        broker.is_some_and(|it| it.in_controlled_shutdown && !it.fenced)
    }

    /// Whether the broker is registered and its replica of `partition` is in an online directory.
    pub(crate) fn has_online_dir(&self, partition: &Partition, broker: BrokerId) -> bool {
        let registered = self.image.cluster().broker(broker);
        let directory = partition.directory(broker);
        registered
            .zip(directory)
            .is_some_and(|(broker, id)| broker.has_online_dir(id))
    }

    /// Returns the log directory id to record for a new replica on `broker`. If the broker has
    /// exactly one directory, returns that directory's id. Otherwise returns a placeholder id,
    /// which stays until the broker reports its choice.
    pub(crate) fn default_dir(&self, broker: BrokerId) -> Uuid {
        match self
            .image
            .cluster()
            .broker(broker)
            .map(|broker| &broker.log_dirs[..])
        {
            Some([]) => directory::MIGRATING,
            Some([only]) => *only,
            _ => directory::UNASSIGNED,
        }
    }

    /// Resolves a broker config from this node's dynamic config, the cluster default or the static
    /// config, in that order.
    pub fn node_value(&self, key: &str) -> Option<&'a str> {
        let dynamic = self.image.configs().node_value(self.config.node_id, key);
        dynamic.or_else(|| self.config.properties.get(key).map(|value| &**value))
    }

    /// Whether `id` is this node, a static voter or a registered controller.
    pub(crate) fn is_controller(&self, id: BrokerId) -> bool {
        let config = self.config;
        id == config.node_id
            || config.voters.contains(&id)
            || self.image.cluster().controller(id).is_some()
    }

    /// Returns the dynamic value of `config` for a topic, whether set on the topic or inherited. If
    /// the value fails to parse, the cluster default is used instead. This can happen because
    /// per-node configs are stored without validation.
    fn topic_value<T>(
        &self,
        topic: &Topic,
        config: ElectionConfig,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let (configs, key) = (self.image.configs(), config.key());
        let closest = configs.topic_value(topic.name(), self.config.node_id, key)?;
        parse(closest.trim())
            .or_else(|| parse(configs.value(&ConfigResource::all_nodes(), key)?.trim()))
    }
}
