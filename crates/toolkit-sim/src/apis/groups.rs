//! Reports whether a broker's group coordinator is loading.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};

use super::{Context, Handler};

impl Handler for ListGroupsRequest {
    fn handle(self, context: Context<'_>) -> ListGroupsResponse {
        let mut response = ListGroupsResponse::default();
        let mut loading = context.cluster.loading_coordinators();
        if loading.any(|it| it.state.leader() == context.node) {
            response.error_code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0;
        }
        response
    }
}
