//! Takes the partition of a failed trial back from its new leader, in a paced run.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, Obstacle, Partition};

use super::PacedWork;
use crate::client::Route;
use crate::leadership::admission::{Supervisor, Trial};
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::find;
use crate::leadership::moves::reorder::reorder;
use crate::leadership::moves::request::{Outcome, elect};
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{evidence_timeout, forwarder};
use crate::leadership::{LeadershipError, Poller};
use crate::{Admin, BrokerId, ElectionType, TopicPartition, TopicSelection};

pub(super) struct PacedSupervisor<'w, W: Work> {
    pub(super) work: &'w mut W,
    pub(super) change: &'w W::Change,
    /// The result of taking the partition back, if that was tried.
    pub(super) taken_back: Option<Result<(), Stranded>>,
}

impl<W: PacedWork> Supervisor for PacedSupervisor<'_, W> {
    async fn take_back(&mut self, trial: &Trial, successor: BrokerId) -> bool {
        let result = self.move_to(trial, successor).await;
        self.taken_back.insert(result).is_ok()
    }

    fn report_wait(&mut self, _: &Trial) {}
}

/// Why a partition was not taken back.
pub(in crate::leadership::moves) struct Stranded(pub(super) String);

impl<E: std::fmt::Display> From<E> for Stranded {
    fn from(cause: E) -> Self {
        Self(cause.to_string())
    }
}

impl<W: PacedWork> PacedSupervisor<'_, W> {
    /// Elects `successor`, and sets the replica order from before the trial again.
    async fn move_to(&mut self, trial: &Trial, successor: BrokerId) -> Result<(), Stranded> {
        let (admin, broker, name) = (forwarder(self.work.admin()), trial.broker(), &trial.name);
        let Some(mut cluster) = reread(&admin, trial, route_to(trial, successor)).await? else {
            return Ok(());
        };
        let partition = (cluster.partition_mut(&name.topic, name.partition.0))
            .expect("the partition has just been found");
        let latest = partition.clone();
        if latest.leader != Some(broker) {
            return Ok(());
        }
        if !latest.isr.contains(&successor) {
            return Err(format!("broker {successor} has left its ISR").into());
        }
        partition.isr = vec![broker, successor];
        let order = self.work.begin_take_back(&cluster, trial, successor)?;
        let names = Some(std::slice::from_ref(name));
        let running = admin.list_partition_reassignments(names, Default::default());
        let replicas = |it: &Partition| BTreeSet::from_iter(it.replicas.clone());
        if !running.await?.is_empty() || replicas(&latest) != replicas(&trial.before) {
            return Err("a new replica order would replace its reassignment".into());
        }
        // After a cancellation, the change must not count as done.
        self.work.skip(self.change, Obstacle::NotAdmitted(broker));
        self.update_view(name, &trial.before);
        let result = elect_through(&admin, trial, order).await;
        if result.is_err() {
            self.update_view(name, &latest);
        }
        result
    }

    fn update_view(&mut self, name: &TopicPartition, state: &Partition) {
        let cluster = &mut self.work.view_mut().cluster;
        if let Some(partition) = cluster.partition_mut(&name.topic, name.partition.0) {
            partition.clone_from(state);
        }
    }
}

/// Elects the first replica of `order`, which the partition has only during that election.
async fn elect_through(admin: &Admin, trial: &Trial, order: Vec<BrokerId>) -> Result<(), Stranded> {
    let (name, previous) = (&trial.name, &trial.before.replicas);
    set_order(admin, name, &order).await?;
    let (names, outcomes) = (std::slice::from_ref(name), &mut BTreeMap::new());
    let elected = elect(admin, ElectionType::Preferred, names, false, outcomes).await;
    if order != *previous {
        set_order(admin, name, previous).await?;
    }
    elected?;
    if let Some(Outcome::Failed(error)) = outcomes.remove(name) {
        return Err(format!("the election failed with {error}").into());
    }
    let is_done = |it: &Partition| it.leader != Some(trial.broker()) && it.replicas == *previous;
    let mut poller = Poller::new(evidence_timeout(admin));
    while let Some(cluster) = reread(admin, trial, route_to(trial, order[0])).await?
        && !find(&cluster, name).is_some_and(is_done)
    {
        if !poller.tick().await {
            return Err("the metadata does not show the new leader".into());
        }
    }
    Ok(())
}

async fn set_order(
    admin: &Admin,
    name: &TopicPartition,
    order: &[BrokerId],
) -> Result<(), Stranded> {
    let (orders, outcomes) = (
        [(name.clone(), Some(order.to_vec()))].into(),
        &mut BTreeMap::new(),
    );
    reorder(admin, &orders, false, outcomes).await?;
    match outcomes.remove(name) {
        Some(Outcome::Failed(error)) => Err(format!("reordering it failed with {error}").into()),
        _ => Ok(()),
    }
}

/// Any other broker may have metadata from before the trial.
fn route_to(trial: &Trial, successor: BrokerId) -> Route {
    match trial.reaches(successor) {
        true => Route::Node(successor),
        false => Route::Node(trial.broker()),
    }
}

/// Reads the topic of a trial, unless its partition no longer exists. A new view of a large
/// cluster could outlast the ISR.
pub(super) async fn reread(
    admin: &Admin,
    trial: &Trial,
    route: Route,
) -> Result<Option<Cluster>, LeadershipError> {
    let topic = TopicSelection::named([trial.name.topic.clone()]);
    let cluster = read_metadata(&forwarder(admin), route, &topic).await?;
    Ok(find(&cluster, &trial.name).is_some().then_some(cluster))
}
