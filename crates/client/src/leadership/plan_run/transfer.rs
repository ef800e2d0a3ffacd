//! Plans a transfer.

use klamm_plan::{Cluster, Plan, PlanError, transfer_partitions};

use super::planner::{Origin, Planner};
use super::report::Criteria;
use super::{Engine, Notice, PlanRunError, TransferRequest};

impl<'a, N: FnMut(Notice<'_>)> Planner<'a, N> {
    pub(super) async fn transfer(
        mut self,
        request: TransferRequest,
    ) -> Result<Engine<'a>, PlanRunError> {
        self.close_stale();

        let mut plan = plan_transfer(&request, &self.view.cluster)?;
        self.begin_new(&mut plan)?;
        Ok(self.into_run(plan, Origin::New, Criteria::default()).await)
    }
}

fn plan_transfer(request: &TransferRequest, cluster: &Cluster) -> Result<Plan, PlanRunError> {
    let name = &*request.topic;
    let indexes = match (&request.partitions, cluster.topics.get(name)) {
        (Some(indexes), _) => indexes.clone(),
        (None, Some(topic)) => topic.partitions.iter().map(|found| found.index).collect(),
        (None, None) => return Err(PlanRunError::NoTopic(name.to_owned())),
    };

    transfer_partitions(cluster, name, indexes.iter().copied(), request.leader).map_err(|error| {
        let without_leader = indexes
            .iter()
            .filter_map(|&index| cluster.partition(name, index))
            .find(|partition| !partition.replicas.contains(&request.leader));

        match (error, without_leader) {
            (source @ PlanError::NotAReplica { .. }, Some(partition)) if indexes.len() > 1 => {
                let partition = partition.index;
                PlanRunError::NotAReplica { partition, source }
            }
            (error, _) => error.into(),
        }
    })
}
