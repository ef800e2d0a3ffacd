//! Creates, updates and removes replicas according to the metadata.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};

use klamm_log::{LogError, PartitionDir, PartitionMetadata, Recover, SetAside};
use klamm_metadata::{Image, Partition, Place, Topic, directory, is_internal_topic};
use klamm_protocol::{BrokerId, Offset, Uuid};
use klamm_replica::{LogState, Replica, RoleKind};
use tokio::time::Instant;

use super::backlog::Backlog;
use super::dir_assignments::Queued;
use super::fetch::newly_led;
use super::hosted::{HostedReplica, ReplicaContext};
use super::log_dir::{CheckpointedOffsets, LogDir};
use super::opening::{Opened, UnassignedLog, open_log, set_stray};
use super::topic::TopicSettings;
use super::{Replicas, Shared, ignored_configs};
use crate::broker::{MetadataDelta, Published};

/// The maximum number of new replicas that the broker creates while it applies a metadata update.
/// Clients see the update only afterwards, so a small topic is writable as soon as it is visible. A
/// larger topic's replicas are created later, so that they do not delay leader changes.
const MAX_IMMEDIATE_CREATIONS: usize = 64;

impl Replicas {
    /// Applies a metadata update to the local replicas. Requests see the update once this returns.
    /// Updates must be passed in metadata log order.
    ///
    /// If the update has many new replicas, they are left to [`Self::create_from_backlog`].
    pub(crate) async fn publish(&self, published: &Published, delta: &MetadataDelta) {
        let image = Arc::clone(&published.image);
        let delta = delta.clone();
        let moved = self.blocking(move |shared| shared.publish(image, &delta));
        for (dir, name) in moved.await {
            self.remove_later(dir, name);
        }
    }

    /// Whether any replicas are waiting to be created.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.0.backlog().is_empty()
    }

    /// Creates the next batch of replicas from the backlog. [`Self::publish`] puts new replicas in
    /// the backlog when a metadata update has too many to create at once.
    pub(crate) async fn create_from_backlog(&self) {
        self.blocking(Shared::create_from_backlog).await;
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
                let removed = changes.removed_topics.iter();
                let gone = removed
                    .filter_map(|id| before.topics().by_id(*id))
                    .flat_map(places_of);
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
        let moved = self.remove(&gone, &context);
        if *delta == MetadataDelta::All {
            self.set_strays(&image);
        }
        // Coordinators need the logs of internal topics as soon as the update is visible.
        let can_wait = |place: &Place| {
            let topic = image.topics().by_id(place.topic);
            self.hosted(*place).is_none() && topic.is_some_and(|it| !is_internal_topic(it.name()))
        };
        let (mut new, mut now): (Vec<_>, Vec<_>) = here.into_iter().partition(can_wait);
        if new.len() <= MAX_IMMEDIATE_CREATIONS {
            now.append(&mut new);
        }
        self.backlog().extend(new);
        self.host_all(now, &context);
        // Recall followers only after the replicas have become leaders.
        self.recalls.recall(&newly_led, Instant::now());
        if configs {
            self.configure(delta, &image, &context);
        }
        moved
    }

    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn create_from_backlog(self: &Arc<Self>) {
        let is_stopped = self.publishing_stopped.lock();
        let is_stopped = is_stopped.unwrap_or_else(PoisonError::into_inner);
        if *is_stopped {
            // The next startup creates them.
            *self.backlog() = Backlog::default();
            return;
        }
        let batch = self.backlog().take_batch();
        self.host_all(batch, &self.context());
        self.backlog().log_if_finished();
    }

    /// Creates or updates the local replica of each partition in `places`. Skips partitions that
    /// are no longer assigned to this broker.
    fn host_all(self: &Arc<Self>, places: Vec<Place>, context: &ReplicaContext) {
        let image = &context.image;
        let mut topics: HashMap<Uuid, Arc<TopicSettings>> = HashMap::new();
        let mut followed = Vec::new();
        for place in places {
            if let Some(topic) = image.topics().by_id(place.topic)
                && let Some(partition) = topic.partition(place.index)
                && partition.replicas().contains(&self.broker)
            {
                let settings = topics.entry(place.topic);
                let settings = settings.or_insert_with(|| self.topic(image, topic.name()));
                followed.extend(self.host(place, topic, partition, settings, context));
            }
        }
        self.fetchers.follow(self, followed);
    }

    fn all_places(&self, image: &Image) -> BTreeSet<Place> {
        let here = image.topics().of_broker(self.broker);
        let here = here.filter(|(_, partition)| partition.replicas().contains(&self.broker));
        let hosted = self.all_hosted().into_iter().map(|hosted| hosted.place);
        here.map(|(place, _)| place).chain(hosted).collect()
    }

    /// Finds the logs that were loaded at startup but are not assigned to this broker, and renames
    /// their directories to mark them as stray. The files are kept for inspection.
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
            report_outdated_epoch(&hosted.name, &state.replica);
            Ok(state.replica.role() == RoleKind::Follower)
        });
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
                let dir = self.choose_dir(place, partition)?;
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
        hosted.dir.replica_count.fetch_add(1, Ordering::Relaxed);
        hosted.dir.changed();
        // Queue this after inserting the replica: assignments of unknown replicas are dropped.
        if partition.directory(self.broker) != Some(directory) {
            // The receiver is closed during shutdown.
            let _ = self.assignments.send(Queued::Assignment(place, directory));
        }
        Some(hosted)
    }

    /// Creates a partition's directory and empty log. If the broker crashes before the topic id is
    /// written, the next startup marks the directory as stray.
    fn create(&self, place: Place, name: &PartitionDir, dir: &LogDir) -> Result<Opened, LogError> {
        if dir.contains(name) {
            // For example, the duplicate of a deleted topic's log that was ignored at startup.
            set_stray(dir, name)?;
        }
        dir.remove_from_checkpoints(name)?;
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

    /// Chooses the log directory for a new replica. The directory assigned in the metadata is
    /// preferred, then the announced one, and then the one with the fewest logs. Returns `None` if
    /// the assigned directory may be offline. An empty log in another directory would then replace
    /// the replica's existing data.
    fn choose_dir(&self, place: Place, partition: &Partition) -> Option<Arc<LogDir>> {
        let announced = self.announced().remove(&place);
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
        if let Some(dir) = announced.filter(|dir| !dir.is_failed()) {
            return Some(dir);
        }
        let usable = self.dirs.iter().filter(|dir| !dir.is_failed());
        usable
            .min_by_key(|dir| dir.replica_count.load(Ordering::Relaxed))
            .cloned()
    }

    /// Stops the replicas that are no longer assigned here, and renames their directories for
    /// deletion.
    fn remove(&self, places: &[Place], context: &ReplicaContext) -> Vec<(Arc<LogDir>, String)> {
        let stopped = Vec::from_iter(places.iter().filter_map(|it| self.stop(*it, context)));
        let mut moved = Vec::new();
        for dir in &self.dirs {
            let inside = stopped.iter().filter(|it| Arc::ptr_eq(&it.dir, dir));
            let names = Vec::from_iter(inside.map(|hosted| &hosted.name));
            if names.is_empty() {
                continue;
            }
            match dir.set_aside(&names, SetAside::Delete) {
                Ok(names) => moved.extend(names.into_iter().map(|it| (Arc::clone(dir), it))),
                Err(error) => self.fail_dir(dir, &error),
            }
        }
        moved
    }

    /// Stops a replica permanently, and returns it if it was hosted.
    fn stop(&self, place: Place, context: &ReplicaContext) -> Option<Arc<HostedReplica>> {
        let hosted = {
            let mut all = self.hosted.write().unwrap_or_else(PoisonError::into_inner);
            all.remove(&place)?
        };
        self.fetchers.forget(place);
        hosted.dir.replica_count.fetch_sub(1, Ordering::Relaxed);
        hosted.end(context, |_| ());
        Some(hosted)
    }

    /// Applies changed configs to the replicas.
    fn configure(&self, delta: &MetadataDelta, image: &Image, context: &ReplicaContext) {
        let affected = match delta {
            MetadataDelta::Some(changes) if !changes.node_configs => {
                let names = changes.topic_configs.iter();
                let topics = names.filter_map(|name| image.topics().by_name(name));
                let places = topics.flat_map(places_of);
                places.filter_map(|place| self.hosted(place)).collect()
            }
            _ => self.all_hosted(),
        };
        let mut topics: HashMap<Uuid, Arc<TopicSettings>> = HashMap::new();
        for hosted in affected {
            let name = &hosted.name.topic;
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

fn places_of(topic: &Topic) -> impl Iterator<Item = Place> {
    topic.partitions().map(|(index, _)| Place {
        topic: topic.id(),
        index,
    })
}

/// Logs why a leader's appends will fail if its log already has a later leader epoch.
fn report_outdated_epoch(name: &PartitionDir, replica: &Replica) {
    let leader_epoch = replica.leader_epoch();
    if replica.role() == RoleKind::Leader
        && let Some(log_epoch) = replica.log().last_epoch()
        && log_epoch > leader_epoch
    {
        tracing::error!(
            partition = %name.name(), %leader_epoch, %log_epoch,
            "the log has a later leader epoch than the metadata, so writes fail; see \
             docs/nodes/quorum-recovery.md#writes-fail-after-a-restore"
        );
    }
}
