//! The lag of one replica: when it begins, and how the next sample of offsets changes it.
//!
//! A follower lags if it is outside the ISR, or if its log end offset differs from its leader's.
//!
//! An old leader that cannot reach the new one keeps its uncommitted records, so its log can look
//! complete. A high watermark below the log end of a full ISR therefore counts as lag too, of an
//! unknown follower.
//!
//! The metadata alone shows that a follower is outside the ISR. Such a follower is therefore
//! tracked even if this client cannot reach the leader, as when a firewall blocks all of the
//! leader's ports.

use std::time::Duration;

use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, SmallString};

use super::sample::{OffsetSample, readable_log_end};
use crate::{BrokerStatus, Cluster, Partition, PartitionId, View};

/// In how many samples a replica must have the leader's whole log before it belongs in the ISR.
const MIN_CAUGHT_UP_SAMPLES: usize = 3;

/// A leader, and its follower if that is known.
pub(super) type Link = (BrokerId, Option<BrokerId>);

/// A replica that must advance or join the ISR if its follower fetches from the leader.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReplicaLag {
    /// The partition.
    pub partition: PartitionId,
    /// Its leader.
    pub leader: BrokerId,
    /// The follower, or `None` if only the high watermark shows the lag.
    pub follower: Option<BrokerId>,
    /// Whether the follower is in the ISR.
    pub is_in_sync: bool,
    /// Whether the ISR had no follower at the first sample.
    pub is_leader_alone: bool,
    /// The follower's log end offset, or the high watermark if the follower is unknown.
    pub(super) offset: Result<i64, ErrorCode>,
    /// The leader's log end offset, or `None` if this client cannot reach the leader.
    pub(super) leader_end: Option<i64>,
    /// The offset that the follower must reach: the leader's log end in the first sample, or zero
    /// if that is unknown or of an earlier epoch.
    pub(super) target: i64,
    /// The leader epoch in the first sample.
    epoch: Option<LeaderEpoch>,
    pub(super) progress: Progress,
    pub(super) explanation: Option<LagExplanation>,
    /// Whether the follower received records of another partition from the same leader meanwhile.
    pub(super) link_carries_others: bool,
}

/// What a lagging replica has done since the first sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The offset has not changed yet.
    Unchanged,
    /// The offset has not changed for this long, and no further sample is needed.
    Stalled(Duration),
    /// An in-sync replica advances, but has not reached its target.
    Advancing,
    /// A replica outside the ISR has advanced to its target, and should join any moment.
    Joining { caught_up_samples: usize },
    /// The replica has kept up with its leader for the whole stall window, and has not joined.
    LeftOut,
}

/// A harmless explanation for a replica that does not advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LagExplanation {
    /// Kafka copies a throttled replica in bursts, with pauses of ten seconds or more.
    Throttled,
    /// The throttles could not be read.
    MayBeThrottled,
    /// The replica may be rebuilding its state from remote storage.
    Tiered,
    /// The leader is unreachable, and a reassignment is adding the replica or could not be ruled
    /// out.
    MayBeAdded,
    /// The replica is throttled, but all followers have left its ISR. A leader that serves no
    /// follower causes that too.
    ThrottledOrCutOff,
}

impl ReplicaLag {
    /// Returns the lag of `follower` in `sample`, if it has any. Without a `follower`, tests the
    /// partition's high watermark.
    pub(super) fn find(
        view: &View,
        name: &SmallString,
        partition: &Partition,
        follower: Option<BrokerId>,
        sample: &impl OffsetSample,
    ) -> Option<Self> {
        let leader = partition.leader.filter(|&id| Some(id) != follower)?;
        let is_in_sync = follower.is_none_or(|id| partition.reported_isr.contains(&id));

        // Any other leader that does not respond has a fault of its own, which explains the lag.
        let is_leader_unreachable = view.status(leader) == Some(BrokerStatus::Unreachable);
        let leader_log = if is_leader_unreachable && !is_in_sync {
            None
        } else {
            Some(sample.log_end(name, partition.index, leader)?.ok()?)
        };
        let leader_end = leader_log.map(|(end, _)| end);

        let offset = match follower {
            Some(id) => lagging_log_end(view, name, partition, id, leader_end, sample)?,
            None => pending_high_watermark(view, name, partition, sample)?,
        };

        Some(Self {
            partition: (name.clone(), partition.index),
            leader,
            follower,
            is_in_sync,
            is_leader_alone: partition.reported_isr == [leader],
            offset,
            leader_end,
            target: leader_end.unwrap_or(0),
            epoch: leader_log.and_then(|(_, epoch)| epoch),
            progress: Progress::Unchanged,
            explanation: None,
            link_carries_others: false,
        })
    }

    /// Adopts the offsets of `latest`, and returns whether the replica must still be tracked.
    pub(super) fn advance(&mut self, latest: &Self) -> bool {
        let has_never_moved = !self.has_moved() && latest.offset == self.offset;
        self.offset = latest.offset;
        self.leader_end = latest.leader_end;

        // Without the leader's offset, nothing shows whether a replica that moves should have
        // joined the ISR.
        let Some(leader_end) = self.leader_end else {
            return has_never_moved;
        };

        // The leader may have truncated its log, so that no follower will reach the old target.
        if latest.epoch != self.epoch || leader_end < self.target {
            self.target = 0;
        }

        if has_never_moved {
            return true;
        }

        // The follower fetches, so this replica can no longer count as stalled.
        let end = self.offset.unwrap_or(0);
        self.progress = match self.progress {
            Progress::Joining { caught_up_samples } => Progress::Joining {
                caught_up_samples: caught_up_samples + usize::from(end >= leader_end),
            },
            Progress::LeftOut => Progress::LeftOut,
            _ if self.is_in_sync => Progress::Advancing,
            _ => Progress::Joining {
                caught_up_samples: 0,
            },
        };

        // An in-sync replica that stays behind its target shows that its broker is slow.
        if self.progress == Progress::Advancing {
            return self.is_behind();
        }

        // A replica outside the ISR may take any time to catch up. Once it has, the leader must
        // add it to the ISR.
        end >= self.target
    }

    /// Records that the replica has had all of its `time_limit`.
    pub(super) fn time_out(&mut self, time_limit: Duration) {
        match self.progress {
            Progress::Unchanged => self.progress = Progress::Stalled(time_limit),
            Progress::Joining { caught_up_samples }
                if caught_up_samples >= MIN_CAUGHT_UP_SAMPLES =>
            {
                self.progress = Progress::LeftOut;
            }
            _ => {}
        }
    }

    /// Turns the lag of a high watermark into that of a `follower` which has left the ISR.
    pub(super) fn assigned_to(&self, follower: BrokerId) -> Self {
        Self {
            follower: Some(follower),
            is_in_sync: false,
            offset: self.leader_end.map_or(self.offset, Ok),
            ..self.clone()
        }
    }

    pub(super) fn locate<'a>(&self, cluster: &'a Cluster) -> Option<&'a Partition> {
        let (name, index) = &self.partition;
        cluster.partition(name, *index)
    }

    /// Returns the leader and the follower.
    pub fn link(&self) -> Link {
        (self.leader, self.follower)
    }

    /// Iterates over the leader and, if it is known, the follower.
    pub fn ends(&self) -> impl Iterator<Item = BrokerId> + use<> {
        [self.leader].into_iter().chain(self.follower)
    }

    /// Whether this client cannot reach the leader, so that only the follower was sampled.
    pub fn has_unreachable_leader(&self) -> bool {
        self.leader_end.is_none()
    }

    /// Whether the follower is known, and its log is or may be shorter than its leader's.
    pub fn may_lack_records(&self) -> bool {
        let may_be_shorter = |end| self.leader_end.is_none_or(|leader_end| end < leader_end);
        self.follower.is_some() && self.offset.is_ok_and(may_be_shorter)
    }

    pub(super) fn has_hung_end(&self, view: &View) -> bool {
        self.ends().any(|id| view.hang(id).is_some())
    }

    /// Whether the offset has changed since the first sample.
    pub(super) fn has_moved(&self) -> bool {
        !matches!(self.progress, Progress::Unchanged | Progress::Stalled(_))
    }

    /// Whether a known, in-sync follower has not reached its target.
    pub(super) fn is_behind(&self) -> bool {
        self.is_in_sync && self.follower.is_some() && self.offset.unwrap_or(0) < self.target
    }

    /// Whether the follower returned an error instead of its offset.
    pub(super) fn is_unreadable(&self) -> bool {
        self.follower.is_some() && self.offset.is_err()
    }

    /// Whether the replica has had its time, so that no further sample is needed.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self.progress, Progress::Stalled(_) | Progress::LeftOut)
    }

    /// Whether the replica is evidence of a stalled link: its offset is known, it has not changed
    /// within the time limit, and nothing harmless explains that.
    pub(super) fn is_stalled(&self) -> bool {
        matches!(self.progress, Progress::Stalled(_))
            && self.explanation.is_none()
            && !self.is_unreadable()
    }

    /// Whether the replica would be stalled but for an explanation that is not proven.
    pub(super) fn may_be_stalled(&self) -> bool {
        let is_unproven = |explanation| explanation != LagExplanation::Throttled;
        matches!(self.progress, Progress::Stalled(_)) && self.explanation.is_some_and(is_unproven)
    }
}

/// Returns the log end offset of `follower`, or the error instead of it, if that replica lags.
fn lagging_log_end(
    view: &View,
    name: &SmallString,
    partition: &Partition,
    follower: BrokerId,
    leader_end: Option<i64>,
    sample: &impl OffsetSample,
) -> Option<Result<i64, ErrorCode>> {
    // The fault of the broker or its disk is known, and needs no second wait.
    if !view.is_usable(follower) || partition.offline.contains(&follower) {
        return None;
    }

    let result = sample.log_end(name, partition.index, follower)?;
    let end = result.map(|(end, _)| end);

    let is_lagging = if partition.reported_isr.contains(&follower) {
        // A longer log counts too, because a follower that fetches would truncate it.
        Some(end.unwrap_or(0)) != leader_end
    } else {
        end.is_ok()
    };
    is_lagging.then_some(end)
}

/// Returns the partition's high watermark, if it must rise.
fn pending_high_watermark(
    view: &View,
    name: &SmallString,
    partition: &Partition,
    sample: &impl OffsetSample,
) -> Option<Result<i64, ErrorCode>> {
    let result = sample.high_watermark(name, partition.index, partition.leader?)?;

    let mut longest_log = 0;
    for &id in &partition.replicas {
        // The high watermark does not rise while the ISR is below its minimum, which is unknown.
        if !partition.reported_isr.contains(&id) {
            return None;
        }

        match view.status(id)? {
            BrokerStatus::Responding => {
                let end = readable_log_end(sample, name, partition.index, id)?;
                longest_log = longest_log.max(end);
            }
            BrokerStatus::Unreachable => {}
            // A member of the ISR that is known to have failed explains the high watermark.
            _ => return None,
        }
    }

    match result {
        Ok((high_watermark, _)) if high_watermark < longest_log => Some(Ok(high_watermark)),
        // The high watermark is below the offset at which the leader's epoch began.
        Err(code) if code == ErrorCode::OFFSET_NOT_AVAILABLE => Some(Err(code)),
        _ => None,
    }
}
