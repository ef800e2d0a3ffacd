//! Applies a leader's Fetch responses to the follower replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_log::LogError;
use klamm_metadata::Place;
use klamm_protocol::messages::fetch::{FetchPartition, FetchResponse, PartitionData};
use klamm_protocol::{EpochEnd, ErrorCode, LeaderEpoch, Offset, PartitionIndex};
use klamm_replica::{Fetch, FetchAnswer, Fetched, FetchedError, LeaderOffsets};
use tokio::time::Instant;

use super::super::Shared;
use super::super::hosted::{HostedReplica, ReplicaContext};
use super::link::{FetchError, Link};
use super::{Fetcher, Revised};

/// A partition and its requested fetch position.
#[derive(Clone, Debug)]
pub(super) struct Requested {
    pub(super) hosted: Arc<HostedReplica>,
    pub(super) fetch: Fetch,
}

/// Changes to the set of fetch positions.
#[derive(Debug, Default)]
pub(super) struct PositionChanges {
    /// Partitions whose position changed or that were removed.
    pub(super) places: Vec<Place>,
    /// The earliest time at which a failed partition may be fetched again.
    pub(super) due: Option<Instant>,
}

impl Requested {
    /// Whether both fetch positions belong to the same replica and leader epoch.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let epochs = (self.fetch.leader_epoch, other.fetch.leader_epoch);
        epochs.0 == epochs.1 && Arc::ptr_eq(&self.hosted, &other.hosted)
    }

    /// Converts to the Fetch request's representation.
    pub(super) fn to_wire(&self, max_bytes: i32) -> FetchPartition {
        let Fetch {
            leader_epoch,
            offset,
            last_fetched_epoch,
            log_start,
            ..
        } = self.fetch;
        FetchPartition {
            partition: self.hosted.place.index.0,
            current_leader_epoch: leader_epoch.0,
            fetch_offset: offset.0,
            last_fetched_epoch: last_fetched_epoch.map_or(-1, |epoch| epoch.0),
            log_start_offset: log_start.0,
            partition_max_bytes: max_bytes,
            ..FetchPartition::default()
        }
    }
}

impl Fetcher {
    /// Updates the fetch positions of the changed partitions.
    pub(super) fn refresh(
        &self,
        shared: &Shared,
        requested: &mut BTreeMap<Place, Requested>,
    ) -> PositionChanges {
        let (dirty, due) = self.following().take_dirty(Instant::now());
        let context = shared.context();
        let mut places = Vec::with_capacity(dirty.len());
        for Revised { place, hosted, .. } in dirty {
            let fetch = hosted.and_then(|hosted| self.position(shared, &context, hosted));
            match fetch {
                Some(fetch) => requested.insert(place, fetch),
                None => requested.remove(&place),
            };
            places.push(place);
        }
        PositionChanges { places, due }
    }

    /// Returns the position at which a follower replica should fetch next. Returns `None` if the
    /// replica is not currently fetching from this fetcher's leader.
    pub(super) fn position(
        &self,
        shared: &Shared,
        context: &ReplicaContext,
        hosted: Arc<HostedReplica>,
    ) -> Option<Requested> {
        let fetch = shared.with(&hosted, context, |state| Ok(state.replica.next_fetch()));
        let fetch = fetch.ok()??;
        (fetch.leader == self.leader).then_some(Requested { hosted, fetch })
    }

    /// Applies a Fetch response to the follower replicas. Then, for each partition that got
    /// OFFSET_OUT_OF_RANGE, requests the leader's log start and end offsets with ListOffsets.
    pub(super) async fn take(
        &self,
        shared: &Shared,
        link: &Link,
        requested: &BTreeMap<Place, Requested>,
        response: FetchResponse,
    ) -> Result<(), FetchError> {
        // A follower keeps fetching with a stalled disk until it has something to append.
        if shared.disk_stall.is_active() && has_records(&response) {
            shared.disk_stall.wait().await;
        }
        let mut pending_offsets = PendingOffsets {
            fetcher: self,
            shared,
            requested: self.apply(shared, requested, response),
        };
        while let Some(requested) = pending_offsets.requested.last() {
            let offsets = link.ends(shared, requested).await?;
            self.offsets(shared, requested, offsets);
            pending_offsets.requested.pop();
        }
        Ok(())
    }

    /// Applies a Fetch response to the follower replicas. Returns the partitions that were out of
    /// range and need the leader's log start and end offsets.
    fn apply(
        &self,
        shared: &Shared,
        requested: &BTreeMap<Place, Requested>,
        response: FetchResponse,
    ) -> Vec<Requested> {
        let context = shared.context();
        let mut out_of_range = Vec::new();
        for topic in response.responses {
            for partition in topic.partitions {
                let place = Place {
                    topic: topic.topic_id,
                    index: PartitionIndex(partition.partition_index),
                };
                let Some(requested) = requested.get(&place) else {
                    continue;
                };
                match self.apply_partition(shared, &context, requested, partition) {
                    ApplyOutcome::Good => self.succeeded(place),
                    ApplyOutcome::AskOffsets => out_of_range.push(requested.clone()),
                    ApplyOutcome::Later => self.failed(place, shared.settings.fetch.backoff),
                }
            }
        }
        out_of_range
    }

    fn apply_partition(
        &self,
        shared: &Shared,
        context: &ReplicaContext,
        requested: &Requested,
        answer: PartitionData,
    ) -> ApplyOutcome {
        let Requested { hosted, fetch } = requested;
        let answer = FetchAnswer {
            error: ErrorCode(answer.error_code),
            diverging: (answer.diverging_epoch.epoch >= 0).then_some(EpochEnd {
                epoch: LeaderEpoch(answer.diverging_epoch.epoch),
                end: Offset(answer.diverging_epoch.end_offset),
            }),
            high_watermark: Offset(answer.high_watermark),
            log_start: Offset(answer.log_start_offset),
            records: answer.records.unwrap_or_default(),
        };
        let taken = shared.with(hosted, context, |state| {
            let fetched = match state.replica.fetched(fetch, answer) {
                Ok(fetched) => fetched,
                Err(error) => return Ok(Err(ApplyError::Records(error))),
            };
            state.drain_outputs(context, hosted)?;
            match fetched {
                Fetched::Append(replication) => match state.replicate(replication, context)? {
                    Ok(()) => Ok(Ok(Fetched::NoRecords)),
                    Err(error) => Ok(Err(ApplyError::Log(error))),
                },
                other => Ok(Ok(other)),
            }
        });
        let name = hosted.name.name();
        let leader = self.leader;
        match taken {
            // The replica is offline or removed; that is logged elsewhere.
            Err(_) => ApplyOutcome::Later,
            Ok(Ok(Fetched::Retry(error))) => {
                tracing::debug!(partition = %name, %leader, %error, "retrying fetch");
                ApplyOutcome::Later
            }
            Ok(Ok(Fetched::AskOffsets)) => ApplyOutcome::AskOffsets,
            Ok(Ok(Fetched::Cut {
                below_high_watermark: true,
            })) => {
                tracing::error!(
                    partition = %name, %leader,
                    "truncated below the high watermark: an unclean leader election lost \
                     committed records"
                );
                ApplyOutcome::Good
            }
            Ok(Ok(_)) => ApplyOutcome::Good,
            Ok(Err(ApplyError::Records(error))) => {
                tracing::error!(partition = %name, %leader, %error, "rejected the leader's fetch response");
                ApplyOutcome::Later
            }
            Ok(Err(ApplyError::Log(error))) => {
                tracing::error!(partition = %name, %leader, %error, "failed to append fetched records");
                ApplyOutcome::Later
            }
        }
    }

    /// Passes the leader's log start and end offsets, or the lookup error, to the replica.
    fn offsets(
        &self,
        shared: &Shared,
        requested: &Requested,
        offsets: Result<LeaderOffsets, ErrorCode>,
    ) {
        let Requested { hosted, fetch } = requested;
        let next = shared.with(hosted, &shared.context(), |state| {
            state.replica.leader_offsets(fetch, offsets);
            Ok(state.replica.next_fetch())
        });
        // An empty follower fetches below its log start offset on purpose, to learn these offsets.
        if let Ok(LeaderOffsets { start, end }) = offsets
            && fetch.offset >= fetch.log_start
        {
            tracing::warn!(
                partition = %hosted.name.name(), offset = %fetch.offset, %start, %end,
                "fetch offset is out of range on the leader"
            );
        }
        match offsets.is_ok() && next.is_ok_and(|next| next != Some(*fetch)) {
            true => self.succeeded(hosted.place),
            // The same request would fail again.
            false => self.failed(hosted.place, shared.settings.fetch.backoff),
        }
    }
}

fn has_records(response: &FetchResponse) -> bool {
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    partitions
        .flat_map(|partition| &partition.records)
        .any(|records| !records.is_empty())
}

/// Tracks the ListOffsets lookups for partitions that got OFFSET_OUT_OF_RANGE. Such a partition is
/// not fetched until the leader returns its log start and end offsets. Dropping this guard fails
/// the unfinished lookups, so that fetching resumes.
struct PendingOffsets<'a> {
    fetcher: &'a Fetcher,
    shared: &'a Shared,
    requested: Vec<Requested>,
}

impl Drop for PendingOffsets<'_> {
    fn drop(&mut self) {
        for requested in &self.requested {
            let unknown = Err(ErrorCode::NETWORK_EXCEPTION);
            self.fetcher.offsets(self.shared, requested, unknown);
        }
    }
}

/// The result of applying one partition's response.
enum ApplyOutcome {
    Good,
    AskOffsets,
    Later,
}

/// Why fetched records were not appended.
enum ApplyError {
    Records(FetchedError),
    Log(LogError),
}
