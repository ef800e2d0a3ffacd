//! What a leader's answers do to the replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_log::LogError;
use klamm_metadata::Place;
use klamm_protocol::messages::fetch::{FetchPartition, FetchResponse, PartitionData};
use klamm_protocol::{EpochEnd, ErrorCode, LeaderEpoch, Offset, PartitionIndex};
use klamm_replica::{Fetch, FetchAnswer, Fetched, FetchedError, LeaderOffsets};
use tokio::time::Instant;

use super::super::Shared;
use super::super::hosted::{Hosted, Moment};
use super::link::{FetchError, Link};
use super::{Fetcher, Revised};

/// A partition that was asked for, and what for.
#[derive(Clone, Debug)]
pub(super) struct Asked {
    pub(super) hosted: Arc<Hosted>,
    pub(super) fetch: Fetch,
}

/// What has changed of what is asked.
#[derive(Debug, Default)]
pub(super) struct News {
    /// The partitions for which another thing is asked, or nothing any more.
    pub(super) places: Vec<Place>,
    /// When a partition that is left alone is due.
    pub(super) due: Option<Instant>,
}

impl Asked {
    /// Whether both are about the same replica in the same leader epoch.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let epochs = (self.fetch.leader_epoch, other.fetch.leader_epoch);
        epochs.0 == epochs.1 && Arc::ptr_eq(&self.hosted, &other.hosted)
    }

    /// As the request has it.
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
    /// Brings `asked`, what all partitions want, up to date.
    pub(super) fn refresh(&self, shared: &Shared, asked: &mut BTreeMap<Place, Asked>) -> News {
        let (news, due) = self.following().take_news(Instant::now());
        let moment = shared.moment();
        let mut places = Vec::with_capacity(news.len());
        for Revised { place, hosted, .. } in news {
            let fetch = hosted.and_then(|hosted| self.wish(shared, &moment, hosted));
            match fetch {
                Some(fetch) => asked.insert(place, fetch),
                None => asked.remove(&place),
            };
            places.push(place);
        }
        News { places, due }
    }

    /// What is to be asked of this leader for a replica, if anything is.
    pub(super) fn wish(
        &self,
        shared: &Shared,
        moment: &Moment,
        hosted: Arc<Hosted>,
    ) -> Option<Asked> {
        let fetch = shared.with(&hosted, moment, |state| Ok(state.replica.next_fetch()));
        let fetch = fetch.ok()??;
        (fetch.leader == self.leader).then_some(Asked { hosted, fetch })
    }

    /// Takes an answer, and asks for the ends of the leader's log where that does not go with the
    /// replica's.
    pub(super) async fn take(
        &self,
        shared: &Shared,
        link: &Link,
        asked: &BTreeMap<Place, Asked>,
        response: FetchResponse,
    ) -> Result<(), FetchError> {
        let mut unasked = Unasked {
            fetcher: self,
            shared,
            asked: self.apply(shared, asked, response),
        };
        while let Some(asked) = unasked.asked.last() {
            let offsets = link.ends(shared, asked).await?;
            self.offsets(shared, asked, offsets);
            unasked.asked.pop();
        }
        Ok(())
    }

    /// Takes an answer: those whose offsets the leader has to be asked for.
    fn apply(
        &self,
        shared: &Shared,
        asked: &BTreeMap<Place, Asked>,
        response: FetchResponse,
    ) -> Vec<Asked> {
        let moment = shared.moment();
        let mut out_of_range = Vec::new();
        for topic in response.responses {
            for partition in topic.partitions {
                let place = Place {
                    topic: topic.topic_id,
                    index: PartitionIndex(partition.partition_index),
                };
                let Some(asked) = asked.get(&place) else {
                    continue;
                };
                match self.take_one(shared, &moment, asked, partition) {
                    Taken::Good => self.succeeded(place),
                    Taken::AskOffsets => out_of_range.push(asked.clone()),
                    Taken::Later => self.failed(place, shared.settings.fetch.backoff),
                }
            }
        }
        out_of_range
    }

    fn take_one(
        &self,
        shared: &Shared,
        moment: &Moment,
        asked: &Asked,
        answer: PartitionData,
    ) -> Taken {
        let Asked { hosted, fetch } = asked;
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
        let taken = shared.with(hosted, moment, |state| {
            let fetched = match state.replica.fetched(fetch, answer) {
                Ok(fetched) => fetched,
                Err(error) => return Ok(Err(Trouble::Records(error))),
            };
            state.carry_out(moment, hosted)?;
            match fetched {
                Fetched::Append(replication) => match state.replicate(replication, moment)? {
                    Ok(()) => Ok(Ok(Fetched::NoRecords)),
                    Err(error) => Ok(Err(Trouble::Log(error))),
                },
                other => Ok(Ok(other)),
            }
        });
        let name = hosted.name.name();
        let leader = self.leader;
        match taken {
            // It is offline or gone, which has been told.
            Err(_) => Taken::Later,
            Ok(Ok(Fetched::Retry(error))) => {
                tracing::debug!(partition = %name, %leader, %error, "fetching again");
                Taken::Later
            }
            Ok(Ok(Fetched::AskOffsets)) => Taken::AskOffsets,
            Ok(Ok(Fetched::Cut {
                below_high_watermark: true,
            })) => {
                tracing::error!(
                    partition = %name, %leader,
                    "truncated below the high watermark: an unclean leader election lost \
                     committed records"
                );
                Taken::Good
            }
            Ok(Ok(_)) => Taken::Good,
            Ok(Err(Trouble::Records(error))) => {
                tracing::error!(partition = %name, %leader, %error, "rejected the leader's fetch response");
                Taken::Later
            }
            Ok(Err(Trouble::Log(error))) => {
                tracing::error!(partition = %name, %leader, %error, "failed to append fetched records");
                Taken::Later
            }
        }
    }

    /// Where the leader's log begins and ends, or why it does not say.
    fn offsets(&self, shared: &Shared, asked: &Asked, offsets: Result<LeaderOffsets, ErrorCode>) {
        let moment = shared.moment();
        let place = asked.hosted.place;
        // What cannot be used has been told.
        let _ = shared.with(&asked.hosted, &moment, |state| {
            state.replica.leader_offsets(&asked.fetch, offsets);
            Ok(())
        });
        match offsets {
            Ok(LeaderOffsets { start, end }) => {
                let name = asked.hosted.name.name();
                tracing::warn!(
                    partition = %name, offset = %asked.fetch.offset, %start, %end,
                    "fetch offset is out of range on the leader"
                );
                self.succeeded(place);
            }
            Err(_) => self.failed(place, shared.settings.fetch.backoff),
        }
    }
}

/// Those whose offsets the leader has yet to be asked for. Where it cannot be they fetch again, for
/// until then they do not.
struct Unasked<'a> {
    fetcher: &'a Fetcher,
    shared: &'a Shared,
    asked: Vec<Asked>,
}

impl Drop for Unasked<'_> {
    fn drop(&mut self) {
        for asked in &self.asked {
            let unknown = Err(ErrorCode::NETWORK_EXCEPTION);
            self.fetcher.offsets(self.shared, asked, unknown);
        }
    }
}

/// What came of a partition's answer.
enum Taken {
    Good,
    AskOffsets,
    Later,
}

/// Why the leader's records are not taken.
enum Trouble {
    Records(FetchedError),
    Log(LogError),
}
