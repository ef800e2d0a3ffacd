//! ListGroups, DescribeGroups, ConsumerGroupDescribe and DeleteGroups.

use std::sync::Arc;

use klamm_group::Request;
use klamm_metadata::Operation::{Delete, Describe};
use klamm_metadata::ResourceType::Group;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use klamm_protocol::messages::delete_groups::DeleteGroupsRequest;
use klamm_protocol::messages::describe_groups::DescribeGroupsRequest;
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};

use super::{Caller, GroupApi, body, distinct, failed};

impl GroupApi for ListGroupsRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let call = caller.group_call(Request::ListGroups(self));
        let mut groups = Vec::new();
        for result in caller
            .call
            .broker
            .groups
            .call_all(|| Arc::clone(&call))
            .await
        {
            match result {
                Ok(listed) => groups.extend(body::<ListGroupsResponse>(listed).groups),
                // The partition's new leader lists these groups.
                Err(ErrorCode::NOT_COORDINATOR) => {}
                Err(error) => return body(failed(&call, error)),
            }
        }
        let access = caller.call.access();
        if !access.allows_on_cluster_quietly(Describe) {
            groups.retain(|group| access.allows_quietly(Describe, Group, &group.group_id));
        }
        ListGroupsResponse {
            groups,
            ..Default::default()
        }
    }
}

impl GroupApi for DescribeGroupsRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let mut response = Self::Response::default();
        for id in distinct(self.groups) {
            let described = caller.send(Describe, Request::DescribeGroup(id)).await;
            response.groups.push(body(described));
        }
        let access = caller.call.access();
        for group in &mut response.groups {
            if self.include_authorized_operations && ErrorCode(group.error_code).is_ok() {
                group.authorized_operations = access.operations(Group, &group.group_id);
            }
        }
        response
    }
}

impl GroupApi for ConsumerGroupDescribeRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let mut response = Self::Response::default();
        for id in distinct(self.group_ids) {
            let described = caller.send(Describe, Request::ConsumerGroupDescribe(id));
            response.groups.push(body(described.await));
        }
        let access = caller.call.access();
        for group in &mut response.groups {
            if self.include_authorized_operations && ErrorCode(group.error_code).is_ok() {
                group.authorized_operations = access.operations(Group, &group.group_id);
            }
        }
        response
    }
}

impl GroupApi for DeleteGroupsRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let mut response = Self::Response::default();
        for id in distinct(self.groups_names) {
            let result = caller.send(Delete, Request::DeleteGroup(id)).await;
            response.results.push(body(result));
        }
        response
    }
}
