//! Fetch, on the leader's side.

use std::time::Duration;

use klamm_protocol::messages::fetch::{FetchRequest, FetchResponse};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};

use super::Raft;
use crate::log_shape::Position;
use crate::role::{Fetch, Parked, Role};
use crate::time::Now;
use crate::{
    Answer, AnswerId, Diagnostic, Inbound, METADATA_TOPIC_ID, OffsetAndEpoch, Output, Read,
    ReplicaKey, Request, Response,
};

/// The maximum size of the records in a Fetch response, in bytes.
pub(super) const MAX_FETCH_BYTES: u32 = 8 << 20;

/// The maximum number of delayed fetches. Further ones get an immediate empty response.
const MAX_PARKED: usize = 20_000;

impl Raft {
    pub(super) fn fetch_request(&mut self, inbound: Inbound, now: Now) {
        let Request::Fetch(request) = &inbound.request else {
            return;
        };
        let top_level = |error: ErrorCode| {
            Response::Fetch(FetchResponse {
                error_code: error.0,
                ..FetchResponse::default()
            })
        };
        if !self.has_cluster_id(request.cluster_id.as_deref()) {
            let response = top_level(ErrorCode::INCONSISTENT_CLUSTER_ID);
            return self.answer(inbound.id, response);
        }
        let Some(fetch) = Fetch::of(&inbound, request) else {
            return self.answer(inbound.id, top_level(ErrorCode::INVALID_REQUEST));
        };
        let Fetch { tip, epoch, .. } = fetch;
        let is_valid = request.max_wait_ms >= 0
            && tip.offset >= Offset(0)
            && tip.epoch >= LeaderEpoch(0)
            && tip.epoch <= epoch;
        if !is_valid {
            let error = ErrorCode::INVALID_REQUEST;
            let response = self.fetch_response(&fetch, error, Position::Valid);
            return self.answer(inbound.id, Response::Fetch(response));
        }
        if epoch > self.epoch {
            let error = ErrorCode::UNKNOWN_LEADER_EPOCH;
            let response = self.fetch_response(&fetch, error, Position::Valid);
            self.answer(inbound.id, Response::Fetch(response));
            return self.fetched_from_future_epoch(&fetch, now);
        }
        let wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
        if self.check_fetch(&fetch).is_ok() {
            self.check_for_regression(&fetch);
            if self.position_of(fetch.tip) == Position::Valid {
                self.update_replica_state(&fetch, now);
            }
        }
        let Some(fetch) = self.serve(inbound.id, fetch, !wait.is_zero()) else {
            return;
        };
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.parked.push(Parked {
            id: inbound.id,
            fetch,
            until: now.after(wait),
        });
    }

    /// Checks that this node is the leader of the Fetch's epoch, and that the sender does not use
    /// this node's id.
    fn check_fetch(&self, fetch: &Fetch) -> Result<(), ErrorCode> {
        self.check_leader(fetch.epoch)?;
        // Another replica must not use the leader's id.
        if fetch.replica.id == self.settings.id {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        Ok(())
    }

    /// Tries to respond to a Fetch request, and returns `None` once it is handled. If there is no
    /// data yet and `may_wait` is set, no response is sent. The request is then returned, so that
    /// the caller can delay it.
    fn serve(&mut self, id: AnswerId, fetch: Fetch, may_wait: bool) -> Option<Fetch> {
        if let Err(error) = self.check_fetch(&fetch) {
            let response = self.fetch_response(&fetch, error, Position::Valid);
            self.answer(id, Response::Fetch(response));
            return None;
        }
        let position = self.position_of(fetch.tip);
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let end = self.log.end();
        let has_records = position == Position::Valid && fetch.tip.offset < end;
        let has_room = leader.parked.len() < MAX_PARKED;
        let has_data = leader.has_data(&fetch, end) || position != Position::Valid;
        if may_wait && has_room && !has_data {
            return Some(fetch);
        }
        let response = self.fetch_response(&fetch, ErrorCode::NONE, position);
        self.outputs.push_back(Output::Answer(Answer {
            id,
            response: Response::Fetch(response),
            read: has_records.then_some(Read::Log {
                from: fetch.tip.offset,
                max_bytes: fetch.max_bytes,
            }),
        }));
        None
    }

    /// Compares a fetching replica's log with the local log. `tip` is the end of the replica's log.
    /// The result says whether the replica can continue fetching, has diverged, or needs a
    /// snapshot.
    fn position_of(&self, tip: OffsetAndEpoch) -> Position {
        // An empty replica catches up faster from a snapshot than from the log.
        let snapshot = self.log.latest_snapshot();
        match snapshot.filter(|id| *id != OffsetAndEpoch::BOOTSTRAP) {
            Some(id) if tip.offset == Offset(0) => Position::Snapshot(id),
            _ => self.log.locate(tip),
        }
    }

    /// Reports a voter that has lost records which the high watermark may have counted.
    fn check_for_regression(&mut self, fetch: &Fetch) {
        if let Role::Leader(leader) = &self.role
            && leader.is_voter(fetch.replica)
            && let Some(acknowledged) = leader.voters[&fetch.replica.id].end
            && fetch.tip.offset < acknowledged
        {
            self.diagnose(Diagnostic::VoterLogRegressed {
                voter: fetch.replica.id,
                acknowledged,
                end: fetch.tip.offset,
            });
        }
    }

    /// Updates a replica's progress from its Fetch.
    fn update_replica_state(&mut self, fetch: &Fetch, now: Now) {
        let local = self.settings.replica();
        let next_check = self.next_quorum_check(now);
        let end = self.log.end();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if fetch.replica.id.known().is_none() {
            // A client, not a replica.
            return;
        }
        leader.update_check_quorum(fetch.replica, local, next_check);
        let has_grown = leader.fetched(fetch.replica, fetch.tip.offset, end, now);
        if has_grown {
            self.publish_high_watermark();
        }
    }

    /// Publishes the leader's high watermark and completes a committed voter change.
    pub(super) fn publish_high_watermark(&mut self) {
        if let Role::Leader(leader) = &self.role
            && let Some(offset) = leader.high_watermark
        {
            self.commit(offset);
            self.failed_leaders = 0;
            self.complete_committed_change();
        }
    }

    /// Completes the delayed fetches that have data or have expired.
    pub(super) fn wake_parked(&mut self, now: Now) {
        let end = self.log.end();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let mut all = std::mem::take(&mut leader.parked);
        let is_due =
            |parked: &mut Parked| leader.has_data(&parked.fetch, end) || now.is_past(parked.until);
        let due: Vec<Parked> = all.extract_if(.., is_due).collect();
        leader.parked = all;
        for parked in due {
            self.serve(parked.id, parked.fetch, false);
        }
    }
}

impl Fetch {
    /// Extracts the parameters of a Fetch request. Returns `None` unless the metadata partition is
    /// the only partition in the request.
    fn of(inbound: &Inbound, request: &FetchRequest) -> Option<Self> {
        let [topic] = request.topics.as_slice() else {
            return None;
        };
        let [partition] = topic.partitions.as_slice() else {
            return None;
        };
        if topic.topic_id != METADATA_TOPIC_ID || partition.partition != 0 {
            return None;
        }
        // Version 15 moved the replica id into `replica_state`.
        let replica = match BrokerId(request.replica_state.replica_id).known() {
            Some(id) => id,
            None => BrokerId(request.replica_id),
        };
        Some(Self {
            listener: inbound.listener.clone(),
            version: inbound.version,
            replica: ReplicaKey::new(replica, partition.replica_directory_id),
            epoch: LeaderEpoch(partition.current_leader_epoch),
            tip: OffsetAndEpoch {
                epoch: LeaderEpoch(partition.last_fetched_epoch),
                offset: Offset(partition.fetch_offset),
            },
            max_bytes: MAX_FETCH_BYTES.min(u32::try_from(request.max_bytes).unwrap_or(0)),
            high_watermark: Offset(partition.high_watermark),
        })
    }
}
