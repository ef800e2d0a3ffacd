//! Sets the temporary replica orders of a handover, records them in its file, and puts them back.
//!
//! Kafka has no compare-and-set for replica lists. A list is therefore read just before it is put
//! back, and stays if someone else has changed it.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, Plan, Refusals, TemporaryOrder};

use crate::leadership::moves::find;
use crate::leadership::reorder::reorder;
use crate::leadership::{Outcome, PlanFile, topic_partition};
use crate::{Admin, ClientError, TopicPartition};

/// The lists that a handover has changed, or has tried to change.
#[derive(Debug)]
pub(super) struct Lists<'a> {
    changed: BTreeMap<TopicPartition, Change>,
    file: Option<&'a mut PlanFile>,
    /// What the file is to hold: this handover, and any earlier drain that awaits its restore.
    record: Option<Plan>,
    file_error: Option<String>,
}

#[derive(Debug)]
struct Change {
    order: TemporaryOrder,
    state: State,
    /// Whether a request for a temporary order has no response. It can take effect after a put-back.
    is_unanswered: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    /// The temporary order is put back only if it is seen. Its request has no response, or a read
    /// has shown another list.
    Doubtful,
    /// The controller has accepted the temporary order. This is the result of any put-back so far.
    Set(Outcome),
    PutBack,
}

impl<'a> Lists<'a> {
    /// Begins with the lists that the last wave of the plan in `file` has left in `cluster`.
    pub(super) fn new(file: Option<&'a mut PlanFile>, cluster: &Cluster) -> Self {
        let stored = file.as_ref().and_then(|file| file.plan());
        let stored = stored.filter(|plan| plan.verify_cluster(cluster).is_ok());

        let mut changed = BTreeMap::new();
        for (id, order) in stored
            .iter()
            .flat_map(|plan| plan.temporary_orders(cluster))
        {
            let change = Change {
                order,
                state: State::Set(Outcome::Unknown),
                is_unanswered: false,
            };
            changed.insert(topic_partition(&id), change);
        }
        Self {
            changed,
            file,
            record: None,
            file_error: None,
        }
    }

    /// Prepares the file for the partitions of a `handover`.
    pub(super) fn record(&mut self, handover: &Plan, cluster: &Cluster) {
        let record = match self.file.as_ref().and_then(|file| file.plan()) {
            Some(stored) => handover.handover_after(stored, cluster),
            None => Ok(handover.clone()),
        };
        self.file_error = record.as_ref().err().map(ToString::to_string);
        self.record = record.ok();
    }

    pub(super) fn refusals(&self) -> Refusals {
        let refusals = self.record.as_ref().map(Plan::refusals);
        refusals.cloned().unwrap_or_default()
    }

    pub(super) fn file_error(&self) -> Option<&str> {
        self.file_error.as_deref()
    }

    /// Saves the lists that may not be back yet, and those of the next `wave`.
    pub(super) fn save(
        &mut self,
        refusals: &Refusals,
        wave: impl IntoIterator<Item = (TopicPartition, TemporaryOrder)>,
    ) {
        let (Some(file), Some(record)) = (&mut self.file, &mut self.record) else {
            return;
        };

        let open = self
            .changed
            .iter()
            .filter(|(_, change)| change.state != State::PutBack)
            .map(|(name, change)| (name.clone(), change.order.clone()));
        let orders = open
            .chain(wave)
            .map(|(name, order)| ((name.topic, name.partition.0), order))
            .collect();
        record.set_temporary_orders(&orders);
        record.refusals_mut().clone_from(refusals);

        if file.plan() != Some(record) {
            self.file_error = file.save(record).err().map(|error| error.to_string());
        }
    }

    /// Requests the temporary `orders`, and adds the results to `outcomes`.
    pub(super) async fn set(
        &mut self,
        admin: &Admin,
        orders: &BTreeMap<TopicPartition, TemporaryOrder>,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) -> Result<(), ClientError> {
        let mut requested = BTreeMap::new();
        let mut were_unanswered = BTreeSet::new();
        for (name, order) in orders {
            requested.insert(name.clone(), Some(order.temporary.clone()));

            // This holds if the request is cancelled.
            let change = Change {
                order: order.clone(),
                state: State::Doubtful,
                is_unanswered: true,
            };
            let earlier = self.changed.insert(name.clone(), change);
            if earlier.is_some_and(|earlier| earlier.is_unanswered) {
                were_unanswered.insert(name);
            }
        }

        let result = reorder(admin, &requested, false, outcomes).await;
        for name in orders.keys() {
            let change = self.changed.get_mut(name).expect("it was just inserted");
            match outcomes.get(name) {
                Some(Outcome::Changed) => change.state = State::Set(Outcome::Unknown),
                Some(Outcome::Failed(_)) => {}
                _ => continue,
            }

            change.is_unanswered = were_unanswered.contains(name);
            if change.state == State::Doubtful && !change.is_unanswered {
                self.changed.remove(name);
            }
        }
        result
    }

    /// Puts the lists back, except where the `latest` metadata shows someone else's.
    pub(super) async fn put_back(
        &mut self,
        admin: &Admin,
        latest: Option<&Cluster>,
    ) -> Result<(), ClientError> {
        let mut originals = BTreeMap::new();
        for (name, Change { order, state, .. }) in &mut self.changed {
            let partition = latest.and_then(|cluster| find(cluster, name));
            let seen = partition.map(|found| &found.replicas);
            let is_temporary = seen == Some(&order.temporary);

            // The metadata can be older than the temporary order, and so show the original one.
            let is_foreign = !is_temporary && seen.is_some_and(|list| *list != order.original);
            match state {
                State::Doubtful if is_temporary => *state = State::Set(Outcome::Unknown),
                State::Set(_) if is_foreign => *state = State::Doubtful,
                _ => {}
            }
            if matches!(state, State::Set(_)) {
                originals.insert(name.clone(), Some(order.original.clone()));
            }
        }
        if originals.is_empty() {
            return Ok(());
        }

        let mut outcomes = BTreeMap::new();
        let result = reorder(admin, &originals, false, &mut outcomes).await;
        for (name, outcome) in outcomes {
            if let Some(change) = self.changed.get_mut(&name) {
                change.state = match outcome {
                    Outcome::Changed if change.is_unanswered => State::Doubtful,
                    Outcome::Changed => State::PutBack,
                    other => State::Set(other),
                };
            }
        }
        result
    }

    /// Replaces the temporary orders in `cluster` with the lists that the partitions get back.
    pub(super) fn forecast(&self, cluster: &mut Cluster) {
        for (name, Change { order, .. }) in &self.changed {
            if let Some(partition) = cluster.partition_mut(&name.topic, name.partition.0)
                && partition.replicas == order.temporary
            {
                partition.replicas.clone_from(&order.original);
            }
        }
    }

    pub(super) fn is_untouched(&self) -> bool {
        self.changed.is_empty()
    }

    /// Whether `cluster` still shows a temporary order.
    pub(super) fn is_any_visible(&self, cluster: &Cluster) -> bool {
        self.changed.iter().any(|(name, change)| {
            find(cluster, name).is_some_and(|found| found.replicas == change.order.temporary)
        })
    }

    /// Returns a partition whose list has not been put back.
    pub(super) fn first_changed(&self) -> Option<&TopicPartition> {
        self.changed
            .keys()
            .find(|name| self.failure(name).is_some())
    }

    /// Returns the outcome of a partition whose list has not been put back.
    pub(super) fn failure(&self, name: &TopicPartition) -> Option<Outcome> {
        match &self.changed.get(name)?.state {
            State::Set(outcome) => Some(outcome.clone()),
            State::Doubtful | State::PutBack => None,
        }
    }
}
