//! Applies metadata changes to a broker's replicas.

use std::collections::BTreeSet;

use klamm_metadata::{Image, Partition, Place, Topic, directory};
use klamm_protocol::data::metadata::PartitionRecord;
use klamm_protocol::{BrokerId, Uuid};
use klamm_replica::testing::MemoryLog;
use klamm_replica::{Producers, RoleKind, Settings};

use crate::broker::{Broker, Hosted, Running};
use crate::cluster::Cluster;
use crate::plan::Flaw;

/// A partition whose metadata has changed.
struct PartitionUpdate {
    place: Place,
    partition: Partition,
    settings: Settings,
}

impl Cluster {
    /// Creates, updates and removes a broker's replicas to match its metadata image. Does nothing
    /// until the image includes the broker's own registration.
    pub(super) fn publish(&mut self, id: BrokerId) {
        if !self.brokers[&id].is_ready() {
            return;
        }
        let (mut here, mut news) = (BTreeSet::new(), Vec::new());
        let broker = &self.brokers[&id];
        for topic in broker.image().topics().iter() {
            let settings = Settings {
                min_insync_replicas: min_isr(broker.image(), topic, id),
                lag_time_max: self.broker_plan().lag,
            };
            for (index, partition) in topic.partitions() {
                if !partition.replicas().contains(&id) {
                    continue;
                }
                let topic = topic.id();
                let place = Place { topic, index };
                here.insert(place);
                let hosted = broker.replicas.get(&place);
                let running = hosted.and_then(|hosted| hosted.running.as_ref());
                let is_known = running.is_some_and(|running| {
                    running.applied_epoch == partition.partition_epoch()
                        && running.settings == settings
                });
                if !is_known {
                    let partition = partition.clone();
                    news.push(PartitionUpdate {
                        place,
                        partition,
                        settings,
                    });
                }
            }
        }
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.replicas.retain(|place, hosted| {
                if !here.contains(place) {
                    let log = std::mem::take(&mut hosted.log);
                    broker.deleted.push((*place, log));
                }
                here.contains(place)
            });
        }
        for news in news {
            // The broker may crash while applying an update.
            if self.is_up(id) {
                self.publish_partition(id, news);
            }
        }
    }

    fn publish_partition(&mut self, id: BrokerId, news: PartitionUpdate) {
        let PartitionUpdate {
            place,
            partition,
            settings,
        } = news;
        let Some(is_applied) = self.open(id, place, &partition, settings) else {
            return;
        };
        let partition = self.with_flaw_of_broker(id, partition);
        let began = self.with_replica(id, place, |_, replica, now, brokers| {
            let before = (replica.role(), replica.leader_epoch());
            replica.set_settings(settings);
            if !is_applied {
                replica.update(&partition, now, brokers);
            }
            let after = (replica.role(), replica.leader_epoch());
            (after.0 == RoleKind::Leader && after != before).then_some(after.1)
        });
        if let Some(Some(epoch)) = began
            && let Some(hosted) = self.brokers[&id].replicas.get(&place)
        {
            let led = self.truth.leads(place, epoch, id);
            let led = led.and_then(|()| self.truth.data.check(place, epoch, &hosted.log));
            self.fail_with(led);
        }
    }

    /// Opens broker `id`'s replica of a partition, unless it is already open. Returns whether the
    /// replica had already applied the current partition epoch. Returns `None` if its log directory
    /// is offline.
    fn open(
        &mut self,
        id: BrokerId,
        place: Place,
        partition: &Partition,
        settings: Settings,
    ) -> Option<bool> {
        let pick = self.rng.usize(..8);
        let forgets = self.broker_plan().flaw == Some(Flaw::ForgetsProducers);
        let broker = self.brokers.get_mut(&id)?;
        if !broker.replicas.contains_key(&place) {
            let dir = choose_dir(broker, partition.directory(id), pick)?;
            let hosted = Hosted {
                log: MemoryLog::default(),
                start: Default::default(),
                dir,
                running: None,
            };
            broker.replicas.insert(place, hosted);
        }
        let (hosted, _) = broker.online(place)?;
        let epoch = partition.partition_epoch();
        if let Some(running) = &mut hosted.running {
            running.settings = settings;
            return Some(std::mem::replace(&mut running.applied_epoch, epoch) == epoch);
        }
        let mut replica = hosted.log.open(id, settings);
        if forgets {
            replica.set_producers(Producers::new(hosted.log.end()));
        }
        hosted.running = Some(Running {
            replica,
            settings,
            applied_epoch: epoch,
            waiting: Default::default(),
            proposal: None,
        });
        self.truth.data.opened(place, id);
        Some(false)
    }

    /// Injects the fault in which a broker acts as leader without being elected.
    fn with_flaw_of_broker(&mut self, id: BrokerId, partition: Partition) -> Partition {
        let has_flaw = self.broker_plan().flaw == Some(Flaw::LeadsUninvited);
        if !has_flaw || self.rng.u8(..8) > 0 {
            return partition;
        }
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
        let record = PartitionRecord {
            replicas: ids(partition.replicas()),
            isr: ids(partition.isr()),
            leader: id.0,
            leader_epoch: partition.leader_epoch().0,
            partition_epoch: partition.partition_epoch().0,
            ..Default::default()
        };
        Partition::from_record(&record).unwrap_or(partition)
    }
}

/// Returns the effective `min.insync.replicas` of `topic` on broker `id`.
fn min_isr(image: &Image, topic: &Topic, id: BrokerId) -> usize {
    let key = "min.insync.replicas";
    let value = image.configs().topic_value(topic.name(), id, key);
    value.and_then(|value| value.parse().ok()).unwrap_or(1)
}

/// Chooses the log directory for a new replica. The directory assigned in the metadata is
/// preferred, and the fallback is a random online directory. Returns `None` if the assigned
/// directory may have failed.
fn choose_dir(broker: &Broker, assigned: Option<Uuid>, pick: usize) -> Option<Uuid> {
    let online: Vec<Uuid> = broker.online_dirs().collect();
    let assigned = assigned.filter(|id| !directory::is_reserved(*id));
    if let Some(assigned) = assigned.filter(|id| online.contains(id) || !broker.failed.is_empty()) {
        // It may be in the directory that has failed.
        return Some(assigned).filter(|id| online.contains(id));
    }
    online.get(pick % online.len().max(1)).copied()
}
