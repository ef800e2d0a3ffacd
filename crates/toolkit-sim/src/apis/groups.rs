//! Reports the state of a broker's group coordinators. The model has no groups.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};

use super::{Context, Handler};
use crate::cluster::Partition;

impl Handler for ListGroupsRequest {
    fn handle(self, context: Context<'_>) -> ListGroupsResponse {
        let mut response = ListGroupsResponse::default();
        if loading(&context).next().is_some() {
            response.error_code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0;
        }
        response
    }
}

impl Handler for DescribeGroupsRequest {
    fn handle(self, context: Context<'_>) -> DescribeGroupsResponse {
        let groups = self.groups.into_iter().map(|group_id| DescribedGroup {
            error_code: describe(&context, &group_id).0,
            group_id,
            ..Default::default()
        });
        DescribeGroupsResponse {
            groups: groups.collect(),
            ..Default::default()
        }
    }
}

fn describe(context: &Context<'_>, group: &str) -> ErrorCode {
    let cluster = &*context.cluster;
    let is_led = |it: &&Partition| it.replica(context.node).is_some_and(|it| it.is_leader());
    let Some(partition) = cluster.coordinator_of(group).filter(is_led) else {
        return ErrorCode::NOT_COORDINATOR;
    };
    match loading(context).position(|it| it.index == partition.index) {
        // An old broker loads one partition at a time, and disowns those in its queue.
        Some(1..) if cluster.spec.is_old => ErrorCode::NOT_COORDINATOR,
        Some(_) => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        None if cluster.fails_to_load(partition) => ErrorCode::NOT_COORDINATOR,
        None if cluster.spec.is_old => ErrorCode::NONE,
        None => ErrorCode::GROUP_ID_NOT_FOUND,
    }
}

fn loading<'a>(context: &'a Context<'_>) -> impl Iterator<Item = &'a Partition> {
    let all = context.cluster.loading_coordinators();
    all.filter(|it| it.state.leader() == context.node)
}
