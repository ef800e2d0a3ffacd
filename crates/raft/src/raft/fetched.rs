//! Fetch, on the follower's side.

use klamm_protocol::messages::fetch::{FetchRequest, FetchResponse, PartitionData};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, Request as _};

use super::Raft;
use super::responses::ResponseInfo;
use crate::role::Role;
use crate::time::Now;
use crate::{Incident, METADATA_TOPIC_ID, OffsetAndEpoch, Output};

impl Raft {
    pub(super) fn fetch_response_from(
        &mut self,
        node: BrokerId,
        response: FetchResponse,
        now: Now,
    ) -> bool {
        let partition = match response.responses.as_slice() {
            [topic] if topic.topic_id == METADATA_TOPIC_ID => match topic.partitions.as_slice() {
                [partition] if partition.partition_index == 0 => partition,
                _ => return self.malformed(node),
            },
            _ => return self.malformed(node),
        };
        let leader = partition.current_leader.leader_id;
        let endpoints = response.node_endpoints.iter().filter_map(|node| {
            let port = u16::try_from(node.port).ok()?;
            Some((node.node_id, &*node.host, port))
        });
        let said = ResponseInfo {
            node,
            api: FetchRequest::KEY,
            error: ErrorCode(partition.error_code),
            leader: BrokerId(leader).known(),
            epoch: LeaderEpoch(partition.current_leader.leader_epoch),
            endpoints: self.endpoints_in(leader, endpoints),
        };
        if let Some(handled) = self.common_response(said, now) {
            return handled;
        }
        let Role::Follower(role) = &self.role else {
            // Only the epoch's leader may respond without an error.
            return self.malformed(node);
        };
        let leader = role.leader;
        let is_handled = if partition.diverging_epoch.epoch >= 0 {
            let diverging = OffsetAndEpoch {
                epoch: LeaderEpoch(partition.diverging_epoch.epoch),
                offset: Offset(partition.diverging_epoch.end_offset),
            };
            self.cut(leader, diverging)
        } else if partition.snapshot_id.epoch >= 0 || partition.snapshot_id.end_offset >= 0 {
            let id = OffsetAndEpoch {
                epoch: LeaderEpoch(partition.snapshot_id.epoch),
                offset: Offset(partition.snapshot_id.end_offset),
            };
            self.begin_snapshot(node, id)
        } else {
            self.handle_fetched_records(leader, partition)
        };
        if is_handled {
            let fetch_until = now.after(self.settings.fetch_timeout);
            let committed = Offset(partition.high_watermark);
            let is_caught_up = committed >= Offset(0) && self.high_watermark >= Some(committed);
            self.avoided = None;
            self.failed_leaders = 0;
            if let Role::Follower(role) = &mut self.role {
                role.fetch_succeeded(fetch_until, is_caught_up);
            }
        }
        is_handled
    }

    /// Truncates the log to the point where it diverges from the leader's. If that would remove
    /// committed records, reports an incident and returns false instead.
    fn cut(&mut self, leader: BrokerId, diverging: OffsetAndEpoch) -> bool {
        let to = self.log.truncation_offset(diverging);
        if let Some(high_watermark) = self.high_watermark.filter(|committed| to < *committed) {
            self.incident(Incident::CommittedRecordsDiverge {
                leader,
                epoch: self.epoch,
                to: diverging,
                high_watermark,
            });
            return false;
        }
        if to < self.log.start() {
            return self.malformed(leader);
        }
        if to < self.log.end() {
            self.log.truncate(to);
            self.voters.truncate(to);
            self.outputs.push_back(Output::Truncate(to));
        }
        true
    }

    fn handle_fetched_records(&mut self, leader: BrokerId, partition: &PartitionData) -> bool {
        let records = partition.records.clone().unwrap_or_default();
        if !records.is_empty()
            && let Err(reason) = self.append_fetched(records)
        {
            self.incident(Incident::BadRecords { leader, reason });
            return false;
        }
        // The leader's high watermark may exceed the local log end offset.
        if partition.high_watermark >= 0 {
            self.commit(Offset(partition.high_watermark).min(self.log.end()));
        }
        true
    }
}
