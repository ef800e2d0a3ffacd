//! Creates, updates and removes replicas according to the metadata.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, PoisonError};

use klamm_log::{LogError, PartitionDir, PartitionMetadata, Recover, SetAside};
use klamm_metadata::{Image, Partition, Place, Topic, directory, is_internal_topic};
use klamm_protocol::{BrokerId, Offset, Uuid};
use klamm_replica::{LogState, Replica, RoleKind};
use tokio::time::Instant;

use super::fetch::newly_led;
use super::hosted::{HostedReplica, ReplicaContext};
use super::log_dir::{CheckpointedOffsets, LogDir};
use super::opening::{Opened, UnassignedLog, open_log, set_stray};
use super::topic::TopicSettings;
use super::{Replicas, Shared, ignored_configs};
use crate::broker::{Changes, MetadataDelta, Published};
use crate::os::random_id;

impl Replicas {
    /// Applies a metadata update to the local replicas. Requests see the update once this returns.
    /// Updates must be passed in metadata log order.
    pub(crate) async fn publish(&self, published: &Published, delta: &MetadataDelta) {
        let image = Arc::clone(&published.image);
        let delta = delta.clone();
        let moved = self.blocking(move |shared| shared.publish(image, &delta));
        for (dir, name) in moved.await {
            self.remove_later(dir, name);
        }
    }

    /// Deletes a renamed partition directory after a delay that lets readers finish.
    fn remove_later(&self, dir: Arc<LogDir>, name: String) {
        let delay = self.0.settings.delete_delay;
        let mut closing = self.0.closing.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                // The next startup deletes it.
                _ = closing.wait_for(|closing| *closing) => return,
            }
            let removed = tokio::task::spawn_blocking(move || dir.partitions().remove(&name));
            if let Ok(Err(error)) = removed.await {
                tracing::warn!(%error, "failed to delete partition directory; retrying at startup");
            }
        });
    }
}

impl Shared {
    /// Applies a metadata update to the local replicas, and returns the partition directories to
    /// delete.
    fn publish(
        self: &Arc<Self>,
        image: Arc<Image>,
        delta: &MetadataDelta,
    ) -> Vec<(Arc<LogDir>, String)> {
        let is_over = self.publishing_stopped.lock();
        let is_over = is_over.unwrap_or_else(PoisonError::into_inner);
        if *is_over {
            // A log created now would stay unclosed in a directory that is marked clean.
            return Vec::new();
        }
        let before = {
            let mut current = self.image.write().unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *current, Arc::clone(&image))
        };
        let context = self.context();
        let (places, configs) = match delta {
            MetadataDelta::All => (self.all_places(&image), true),
            MetadataDelta::Some(changes) => {
                let gone = self.places_of_removed(changes);
                let changed = changes.partitions.iter().copied().chain(gone);
                let configs = changes.node_configs || !changes.topic_configs.is_empty();
                (changed.collect(), configs)
            }
        };
        let newly_led = newly_led(self.broker, &before, &image, &places);
        if configs {
            ignored_configs::report(self.broker, before.configs(), image.configs(), delta);
        }
        drop(before);
        // Remove first, because a topic may have been recreated with the same name.
        let is_here = |place: &Place| {
            let partition = image.topics().partition(*place);
            partition.filter(|partition| partition.replicas().contains(&self.broker))
        };
        let (here, gone): (Vec<_>, Vec<_>) = places
            .into_iter()
            .partition(|place| is_here(place).is_some());
        let mut moved = Vec::new();
        for place in gone {
            moved.extend(self.remove(place, &context));
        }
        if *delta == MetadataDelta::All {
            self.set_strays(&image);
        }
        let mut topics: HashMap<Uuid, Arc<TopicSettings>> = HashMap::new();
        let mut followed = Vec::new();
        for place in here {
            let (Some(topic), Some(partition)) =
                (image.topics().by_id(place.topic), is_here(&place))
            else {
                continue;
            };
            let settings = topics.entry(place.topic);
            let settings = settings.or_insert_with(|| self.topic(&image, topic.name()));
            let settings = Arc::clone(settings);
            followed.extend(self.host(place, topic, partition, &settings, &context));
        }
        self.fetchers.follow(self, followed);
        // Recall followers only after the replicas have become leaders.
        self.recalls.recall(&newly_led, Instant::now());
        if configs {
            self.configure(delta, &image, &context);
        }
        moved
    }

    fn all_places(&self, image: &Image) -> BTreeSet<Place> {
        let here = image.topics().of_broker(self.broker);
        let here = here.filter(|(_, partition)| partition.replicas().contains(&self.broker));
        let hosted = self.all_hosted().into_iter().map(|hosted| hosted.place);
        here.map(|(place, _)| place).chain(hosted).collect()
    }

    fn places_of_removed(&self, changes: &Changes) -> Vec<Place> {
        if changes.removed_topics.is_empty() {
            return Vec::new();
        }
        let hosted = self.all_hosted().into_iter().map(|hosted| hosted.place);
        hosted
            .filter(|place| changes.removed_topics.contains(&place.topic))
            .collect()
    }

    /// Renames as stray the logs loaded at startup that the metadata does not assign to this
    /// broker. Their files are kept for inspection.
    fn set_strays(&self, image: &Image) {
        let is_stray = |place: &Place| {
            let partition = image.topics().partition(*place);
            !partition.is_some_and(|partition| partition.replicas().contains(&self.broker))
        };
        let strays: Vec<UnassignedLog> = {
            let mut found = self.found();
            let places: Vec<Place> = found.keys().copied().filter(is_stray).collect();
            places
                .iter()
                .filter_map(|place| found.remove(place))
                .collect()
        };
        for UnassignedLog { name, dir, opened } in strays {
            drop(opened);
            dir.changed();
            if let Err(error) = set_stray(&dir, &name) {
                self.fail_dir(&dir, &error);
            }
        }
    }

    /// Updates a replica, creating it if necessary. Returns the leader to fetch from, if any.
    fn host(
        &self,
        place: Place,
        topic: &Topic,
        partition: &Partition,
        settings: &Arc<TopicSettings>,
        context: &ReplicaContext,
    ) -> Option<(BrokerId, Arc<HostedReplica>)> {
        let hosted = match self.hosted(place) {
            Some(hosted) => hosted,
            None => self.create_replica(place, topic, partition, settings)?,
        };
        let updated = self.with(&hosted, context, |state| {
            state.set_topic(settings);
            state.update(partition, context);
            Ok(state.replica.role() == RoleKind::Follower)
        });
        if partition.leader() == self.broker && is_internal_topic(topic.name()) {
            self.has_no_coordinators.call_once(|| {
                tracing::warn!(
                    topic = topic.name(),
                    partition = place.index.0,
                    "this broker leads an internal partition but has no coordinators: its \
                     groups or transactions are unavailable; reassign the topic to Apache \
                     Kafka brokers"
                );
            });
        }
        match partition.leader().known() {
            Some(leader) if leader != self.broker && updated == Ok(true) => Some((leader, hosted)),
            _ => {
                self.fetchers.forget(place);
                None
            }
        }
    }

    /// Creates a replica from a loaded or new log. Returns `None` if its directory is unusable.
    fn create_replica(
        &self,
        place: Place,
        topic: &Topic,
        partition: &Partition,
        settings: &Arc<TopicSettings>,
    ) -> Option<Arc<HostedReplica>> {
        let found = self.found().remove(&place);
        let UnassignedLog {
            name,
            dir,
            mut opened,
        } = match found {
            Some(found) => found,
            None => {
                let name = PartitionDir {
                    topic: topic.name().to_owned(),
                    partition: place.index,
                };
                let dir = self.choose_dir(partition)?;
                match self.create(place, &name, &dir) {
                    Ok(opened) => UnassignedLog { name, dir, opened },
                    Err(error) => {
                        self.fail_dir(&dir, &error);
                        return None;
                    }
                }
            }
        };
        let leader = partition.leader().known();
        if leader.is_some_and(|leader| leader != self.broker)
            && let Err(error) = opened.follow(&dir, &name)
        {
            self.fail_dir(&dir, &error);
            return None;
        }
        let Opened {
            mut log,
            producers,
            high_watermark,
            ..
        } = opened;
        log.set_options(settings.log);
        let state = LogState::new(log.start(), log.end(), high_watermark, log.epochs().clone());
        let replica = Replica::new(self.broker, state, producers, settings.replication);
        let settings = Arc::clone(settings);
        let directory = dir.id();
        let flushes = Arc::clone(&self.flushes);
        let hosted = Arc::new(HostedReplica::new(
            place, name, dir, log, replica, settings, flushes,
        ));
        let mut all = self.hosted.write().unwrap_or_else(PoisonError::into_inner);
        all.insert(place, Arc::clone(&hosted));
        drop(all);
        hosted.dir.changed();
        // Queue this after inserting the replica: assignments of unknown replicas are dropped.
        if partition.directory(self.broker) != Some(directory) {
            // The receiver is closed during shutdown.
            let _ = self.assignments.send((place, directory));
        }
        Some(hosted)
    }

    /// Creates a log. A crash can leave it without a topic id; startup then marks it as stray.
    fn create(&self, place: Place, name: &PartitionDir, dir: &LogDir) -> Result<Opened, LogError> {
        dir.forget_recovery_point(name)?;
        let root = dir.partitions().create(name)?;
        let metadata = PartitionMetadata {
            topic_id: place.topic,
        };
        metadata.write(&*root)?;
        let known = CheckpointedOffsets {
            recovery_point: None,
            high_watermark: Offset(0),
            log_start: Offset(0),
        };
        open_log(dir, name, &self.open_files, Recover::All, known)
    }

    /// Chooses the directory assigned in the metadata, or else the one with the fewest logs.
    /// Returns `None` if the assigned directory may be offline, so that an empty log never replaces
    /// its data.
    fn choose_dir(&self, partition: &Partition) -> Option<Arc<LogDir>> {
        let named = partition.directory(self.broker)?;
        if let Some(dir) = self.dirs.iter().find(|dir| dir.id() == named) {
            return (!dir.is_failed()).then(|| Arc::clone(dir));
        }
        let is_assigned = named != directory::UNASSIGNED;
        let has_failed = |dir: &Arc<LogDir>| dir.is_failed();
        if is_assigned && (!self.unusable.is_empty() || self.dirs.iter().any(has_failed)) {
            tracing::warn!(
                directory = %named,
                "not creating a log: the replica may be in an offline directory"
            );
            return None;
        }
        if !directory::is_reserved(named) {
            // The directory was removed from this node, so the replica starts empty.
            tracing::warn!(directory = %named, "the replica's assigned directory is not in log.dirs");
        }
        let all = self.all_hosted();
        let logs = |dir: &Arc<LogDir>| {
            let inside = |hosted: &&Arc<HostedReplica>| Arc::ptr_eq(&hosted.dir, dir);
            all.iter().filter(inside).count()
        };
        let usable = self.dirs.iter().filter(|dir| !dir.is_failed());
        usable.min_by_key(|dir| logs(dir)).cloned()
    }

    /// Stops a replica that is no longer assigned here and renames its directory for deletion.
    fn remove(&self, place: Place, context: &ReplicaContext) -> Option<(Arc<LogDir>, String)> {
        let hosted = {
            let mut all = self.hosted.write().unwrap_or_else(PoisonError::into_inner);
            all.remove(&place)?
        };
        self.fetchers.forget(place);
        let HostedReplica { dir, name, .. } = &*hosted;
        let aside = hosted.end(context, |_| {
            let partitions = dir.partitions();
            partitions.set_aside(name, SetAside::Delete, random_id())
        });
        match aside {
            Ok(aside) => Some((Arc::clone(dir), aside)),
            Err(error) => {
                self.fail_dir(dir, &error);
                None
            }
        }
    }

    /// Applies changed configs to the replicas.
    fn configure(&self, delta: &MetadataDelta, image: &Image, context: &ReplicaContext) {
        let is_touched = |topic: &str| match delta {
            MetadataDelta::All => true,
            MetadataDelta::Some(changes) => {
                changes.node_configs || changes.topic_configs.contains(topic)
            }
        };
        let mut topics: HashMap<Uuid, Arc<TopicSettings>> = HashMap::new();
        for hosted in self.all_hosted() {
            let name = &hosted.name.topic;
            if !is_touched(name) {
                continue;
            }
            let settings = topics.entry(hosted.place.topic);
            let settings = settings.or_insert_with(|| self.topic(image, name));
            // Offline replicas need no configuration.
            let _ = self.with(&hosted, context, |state| {
                state.set_topic(settings);
                Ok(())
            });
        }
    }
}
