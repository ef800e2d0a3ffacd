//! A reference model of the committed metadata, independent of the controller's code.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{Place, Record};
use klamm_protocol::data::metadata::{PartitionChangeRecord, PartitionRecord};
use klamm_protocol::{Offset, PartitionIndex, Uuid};

/// A partition's state in the reference model.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) replicas: Vec<i32>,
    pub(crate) isr: Vec<i32>,
    pub(crate) elr: Vec<i32>,
    pub(crate) last_known: Vec<i32>,
    pub(crate) adding: Vec<i32>,
    pub(crate) removing: Vec<i32>,
    pub(crate) directories: Vec<Uuid>,
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) partition_epoch: i32,
    pub(crate) recovery: i8,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) epoch: i64,
    pub(crate) fenced: bool,
    pub(crate) stopping: bool,
    /// Whether a delayed heartbeat has unfenced the broker after its controlled shutdown. Kafka
    /// then elects it for leaderless partitions too.
    pub(crate) revived: bool,
    /// The offset of the last record that fenced this registration.
    pub(crate) fenced_at: Option<Offset>,
    pub(crate) dirs: Vec<Uuid>,
}

/// A partition's state before and after a metadata record. A new partition has no earlier state.
#[derive(Clone, Debug)]
pub(crate) struct Changed {
    pub(crate) place: Place,
    pub(crate) before: Option<State>,
    pub(crate) after: State,
}

/// A reference model of the committed cluster metadata, independent of the controller's code.
#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) brokers: BTreeMap<i32, Registered>,
    pub(crate) topics: BTreeMap<Uuid, String>,
    pub(crate) partitions: BTreeMap<Place, State>,
    /// Topics that were deleted.
    pub(crate) deleted: BTreeSet<Uuid>,
    /// Every state of each partition, with the offset of the metadata batch that produced it.
    pub(crate) history: BTreeMap<Place, Vec<(Offset, State)>>,
    /// The broker id and broker epoch of every registration so far. The `unfenced` field holds the
    /// subset that has been unfenced at least once.
    pub(crate) registrations: BTreeSet<(i32, i64)>,
    pub(crate) unfenced: BTreeSet<(i32, i64)>,
    /// The offset of each broker's last unregistration.
    pub(crate) unregistered: BTreeMap<i32, Offset>,
    pub(crate) configs: BTreeMap<(i8, String, String), String>,
    pub(crate) elr_enabled: bool,
    /// The replicas that moved to another log directory after their directory failed. These
    /// replicas may lack records, so the controller is not required to elect them.
    moved: BTreeSet<(Place, i32)>,
}

impl Model {
    /// Whether a broker is registered, not fenced and not shutting down.
    pub(crate) fn is_active(&self, id: i32) -> bool {
        let broker = self.brokers.get(&id);
        broker.is_some_and(|broker| !broker.fenced && !broker.stopping)
    }

    /// Whether replica `id` may be the leader. Its broker must be active, and its log directory
    /// must be online.
    pub(crate) fn is_live(&self, state: &State, id: i32) -> bool {
        self.is_active(id) && self.is_in_online_dir(state, id)
    }

    /// Whether the controller must treat replica `id` as a candidate to lead a leaderless
    /// partition. The replica must be live, and must not have been moved out of a failed log
    /// directory.
    pub(crate) fn is_to_lead(&self, place: Place, state: &State, id: i32) -> bool {
        self.is_live(state, id) && !self.moved.contains(&(place, id))
    }

    /// See [`Registered::revived`].
    pub(crate) fn is_revived(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.revived)
    }

    /// Whether the partition has an ELR that relies on a higher min ISR than `applied`. As in Kafka,
    /// a leader that has not applied the increase yet commits records that the ELR lacks.
    pub(crate) fn elr_needs_higher_min_isr(&self, place: Place, applied: usize) -> bool {
        let has_elr = self
            .partitions
            .get(&place)
            .is_some_and(|it| !it.elr.is_empty());
        let min_isr = || {
            self.topic_config(place.topic, "min.insync.replicas")?
                .parse()
                .ok()
        };
        has_elr && min_isr() > Some(applied)
    }

    fn is_in_online_dir(&self, state: &State, id: i32) -> bool {
        let Some(position) = state.replicas.iter().position(|replica| *replica == id) else {
            return false;
        };
        let directory = state.directories.get(position);
        let number = directory.map_or(0, |id| u128::from_be_bytes(*id.as_bytes()));
        let dirs = self.brokers.get(&id).map_or(&[][..], |broker| &broker.dirs);
        match number {
            // No directory in particular.
            0 | 1 => true,
            2 => false,
            _ => dirs.is_empty() || directory.is_some_and(|id| dirs.contains(id)),
        }
    }

    /// A topic config, falling back to the cluster default.
    pub(crate) fn topic_config(&self, topic: Uuid, key: &str) -> Option<&str> {
        let name = self.topics.get(&topic)?;
        let of_topic = self.configs.get(&(2, name.clone(), key.to_owned()));
        let of_all = || self.configs.get(&(4, String::new(), key.to_owned()));
        of_topic.or_else(of_all).map(String::as_str)
    }

    /// Applies a record and returns the resulting partition change.
    pub(crate) fn apply(&mut self, record: &Record, at: Offset) -> Result<Option<Changed>, String> {
        match record {
            Record::RegisterBroker(r) => {
                let broker = Registered {
                    epoch: r.broker_epoch,
                    fenced: r.fenced,
                    stopping: r.in_controlled_shutdown,
                    revived: false,
                    fenced_at: None,
                    dirs: r.log_dirs.clone(),
                };
                let old = self.brokers.insert(r.broker_id, broker);
                if old.is_some_and(|old| old.epoch > r.broker_epoch) {
                    return Err(format!("the epoch of broker {} decreased", r.broker_id));
                }
                self.registrations.insert((r.broker_id, r.broker_epoch));
                self.moved.retain(|(_, id)| *id != r.broker_id);
            }
            Record::BrokerRegistrationChange(r) => {
                let broker = self.brokers.get_mut(&r.broker_id);
                let broker = broker.filter(|broker| broker.epoch == r.broker_epoch);
                let broker = broker.ok_or_else(|| format!("{r:?} has no registration"))?;
                broker.fenced = r.fenced == 1 || r.fenced == 0 && broker.fenced;
                broker.stopping |= r.in_controlled_shutdown == 1;
                broker.revived =
                    !broker.fenced && (broker.revived || broker.stopping && r.fenced == -1);
                if r.fenced == 1 {
                    broker.fenced_at = Some(at);
                }
                if !r.log_dirs.is_empty() {
                    broker.dirs = r.log_dirs.clone();
                }
                if !broker.fenced {
                    self.unfenced.insert((r.broker_id, r.broker_epoch));
                }
            }
            Record::UnregisterBroker(r) => {
                self.brokers.remove(&r.broker_id);
                self.unregistered.insert(r.broker_id, at);
            }
            Record::Topic(r) => {
                let is_new = !self.topics.contains_key(&r.topic_id)
                    && !self.deleted.contains(&r.topic_id)
                    && self.topics.values().all(|name| **name != *r.name);
                if !is_new {
                    return Err(format!("topic {} is created twice", r.name));
                }
                self.topics.insert(r.topic_id, r.name.to_string());
            }
            Record::RemoveTopic(r) => {
                let name = self.topics.remove(&r.topic_id).unwrap_or_default();
                self.deleted.insert(r.topic_id);
                self.partitions.retain(|place, _| place.topic != r.topic_id);
                self.configs
                    .retain(|(kind, resource, _), _| *kind != 2 || *resource != name);
            }
            Record::Partition(r) => return self.created(r, at).map(Some),
            Record::PartitionChange(r) => return self.changed(r, at).map(Some),
            Record::Config(r) => {
                let key = (
                    r.resource_type,
                    r.resource_name.to_string(),
                    r.name.to_string(),
                );
                match &r.value {
                    Some(value) => _ = self.configs.insert(key, value.to_string()),
                    None => _ = self.configs.remove(&key),
                }
            }
            Record::ClearElr(r) => {
                let named = |id| {
                    r.topic_name.is_empty()
                        || self.topics.get(id) == Some(&r.topic_name.to_string())
                };
                for (place, state) in &mut self.partitions {
                    if named(&place.topic) && !(state.elr.is_empty() && state.last_known.is_empty())
                    {
                        state.elr.clear();
                        state.last_known.clear();
                        state.partition_epoch += 1;
                    }
                }
            }
            Record::FeatureLevel(r) if &*r.name == "eligible.leader.replicas.version" => {
                self.elr_enabled = r.feature_level > 0;
            }
            _ => {}
        }
        Ok(None)
    }

    fn created(&mut self, r: &PartitionRecord, at: Offset) -> Result<Changed, String> {
        let state = State {
            replicas: r.replicas.to_vec(),
            isr: r.isr.to_vec(),
            adding: r.adding_replicas.to_vec(),
            removing: r.removing_replicas.to_vec(),
            directories: r.directories.clone(),
            leader: r.leader,
            leader_epoch: r.leader_epoch,
            partition_epoch: r.partition_epoch,
            recovery: r.leader_recovery_state,
            elr: list(r.eligible_leader_replicas.as_deref()).unwrap_or_default(),
            last_known: list(r.last_known_elr.as_deref()).unwrap_or_default(),
        };
        let place = place(r.topic_id, r.partition_id);
        match self.topics.contains_key(&place.topic) && !self.partitions.contains_key(&place) {
            true => Ok(self.became(place, None, state, at)),
            false => Err(format!("{place} is a duplicate or has no topic")),
        }
    }

    fn changed(&mut self, r: &PartitionChangeRecord, at: Offset) -> Result<Changed, String> {
        let place = place(r.topic_id, r.partition_id);
        let before = self.partitions.get(&place).cloned();
        let before = before.ok_or_else(|| format!("change to unknown partition {place}"))?;
        let mut state = before.clone();
        let lists = [
            (r.replicas.as_deref(), &mut state.replicas),
            (r.isr.as_deref(), &mut state.isr),
            (r.eligible_leader_replicas.as_deref(), &mut state.elr),
            (r.last_known_elr.as_deref(), &mut state.last_known),
            (r.adding_replicas.as_deref(), &mut state.adding),
            (r.removing_replicas.as_deref(), &mut state.removing),
        ];
        for (new, old) in lists {
            *old = list(new).unwrap_or_else(|| old.clone());
        }
        if let Some(directories) = &r.directories {
            state.directories = directories.clone();
        }
        // -2 means no change; any other value bumps the leader epoch.
        if r.leader != -2 {
            state.leader = r.leader;
            state.leader_epoch += 1;
        }
        if r.leader_recovery_state != -1 {
            state.recovery = r.leader_recovery_state;
        }
        state.partition_epoch += 1;
        self.note_moved(place, &before, &state);
        Ok(self.became(place, Some(before), state, at))
    }

    /// Updates `moved` after a partition change. That set holds replicas that may lack records, so
    /// the controller need not elect them. A replica is added when it moves from an offline log
    /// directory to an online one. A change of the leader epoch, ISR or replica list clears the
    /// partition's entries instead.
    fn note_moved(&mut self, place: Place, before: &State, after: &State) {
        let led = |state: &State| {
            (
                state.leader_epoch,
                state.isr.clone(),
                state.replicas.clone(),
            )
        };
        if led(before) != led(after) {
            self.moved.retain(|(at, _)| *at != place);
            return;
        }
        for id in &after.replicas {
            if !self.is_in_online_dir(before, *id) && self.is_in_online_dir(after, *id) {
                self.moved.insert((place, *id));
            }
        }
    }

    fn became(&mut self, place: Place, before: Option<State>, after: State, at: Offset) -> Changed {
        self.partitions.insert(place, after.clone());
        let history = self.history.entry(place).or_default();
        history.push((at, after.clone()));
        Changed {
            place,
            before,
            after,
        }
    }
}

fn list(ids: Option<&[i32]>) -> Option<Vec<i32>> {
    ids.map(<[i32]>::to_vec)
}

pub(crate) fn place(topic: Uuid, index: i32) -> Place {
    let index = PartitionIndex(index);
    Place { topic, index }
}
