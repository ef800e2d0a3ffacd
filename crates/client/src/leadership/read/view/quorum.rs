//! Reads the controller quorum, and confirms that its caught-up replicas are still running.

use std::time::Duration;

use klamm_plan::Quorum;
use klamm_protocol::{BrokerId, ErrorCode};
use tokio::time::Instant;

use super::Brokers;
use crate::leadership::Poller;
use crate::leadership::clock::ClusterClock;
use crate::{Admin, ClientError, QuorumDescription, QuorumReplica};

/// How long a replica has to catch up again. This exceeds the two seconds for which a stopped
/// replica still counts as caught up.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a voter has to send its first fetch to a new leader.
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Like [`confirm_quorum`], but for the voters alone. Returns `None` if the brokers do not support
/// DescribeQuorum, as in ZooKeeper mode.
pub(crate) async fn confirm_voters(admin: &Admin) -> Result<Option<Quorum>, ClientError> {
    let Some(earlier) = describe(admin).await.transpose()? else {
        return Ok(None);
    };
    let confirmed = confirm(admin, earlier, CONFIRM_TIMEOUT, |_| false).await?;
    Ok(Some(Quorum::from(&confirmed)))
}

/// Describes the quorum once each caught-up replica has caught up again, or no longer counts as
/// caught up.
///
/// One response is not enough, because a replica that has stopped or lost records still counts as
/// caught up for two seconds. A rolling restart would then stop a second voter.
pub async fn confirm_quorum(admin: &Admin) -> Result<QuorumDescription, ClientError> {
    confirm(
        admin,
        admin.describe_quorum().await?,
        CONFIRM_TIMEOUT,
        |_| true,
    )
    .await
}

/// Confirms the voters, and the observers for which `is_watched` returns true, since `quorum`.
pub(super) async fn confirm(
    admin: &Admin,
    mut quorum: QuorumDescription,
    timeout: Duration,
    is_watched: impl Fn(&QuorumReplica) -> bool,
) -> Result<QuorumDescription, ClientError> {
    let started = Instant::now();
    let timeout = timeout.max(CONFIRM_TIMEOUT);
    let mut poller = Poller::new(timeout);
    let mut watch = QuorumWatch::default();

    loop {
        let since = watch.start_ms(&quorum);
        let is_undecided = |replica: &QuorumReplica| {
            if quorum.is_caught_up(replica) {
                return replica.last_caught_up_ms < since;
            }

            // A busy replica that fetched recently may only be late.
            match fetch_age(&quorum, replica) {
                Some(age) => age < timeout,
                None => started.elapsed() < FIRST_FETCH_TIMEOUT,
            }
        };

        let observers = quorum
            .observers
            .iter()
            .filter(|replica| is_watched(replica));
        let is_confirmed = !quorum.voters.iter().chain(observers).any(is_undecided);
        if is_confirmed || !poller.tick().await {
            return Ok(quorum);
        }

        quorum = admin.describe_quorum().await?;
    }
}

/// The time at which a watch of the quorum began, on the quorum leader's clock.
#[derive(Default)]
pub(super) struct QuorumWatch {
    first: Option<QuorumTime>,
}

#[derive(Clone, Copy)]
struct QuorumTime {
    leader_epoch: i32,
    time_ms: Option<i64>,
}

impl QuorumWatch {
    /// Returns the start of the watch, given the latest state of the quorum. The watch begins again
    /// with each new leader, because that has another clock.
    pub(super) fn start_ms(&mut self, latest: &QuorumDescription) -> Option<i64> {
        if let Some(first) = self.first
            && first.leader_epoch == latest.leader_epoch
        {
            return first.time_ms;
        }

        let time_ms = latest.time_ms();
        self.first = Some(QuorumTime {
            leader_epoch: latest.leader_epoch,
            time_ms,
        });
        time_ms
    }
}

/// Describes the quorum, and sets the [`ClusterClock`]. Returns `None` if the brokers do not support
/// the request.
pub(super) async fn describe(admin: &Admin) -> Option<Result<QuorumDescription, ClientError>> {
    match admin.describe_quorum().await {
        Err(ClientError::Unsupported { .. }) => None,
        Err(error) => Some(Err(error)),
        Ok(quorum) => {
            if let Some(time_ms) = quorum.time_ms() {
                ClusterClock::of(admin).set(time_ms);
            }
            Some(Ok(quorum))
        }
    }
}

/// Like [`describe`], but tries all `brokers` after a timeout.
pub(super) async fn describe_through_any(
    brokers: &Brokers<'_>,
) -> Option<Result<QuorumDescription, ClientError>> {
    let forwarder = brokers.forwarder();
    let started = Instant::now();
    let first = describe(&forwarder).await;

    // Even if a second broker has responded, the next request may not be so lucky.
    let has_timed_out = started.elapsed() >= brokers.timeout;
    if has_timed_out && brokers.find_forwarders().await {
        return describe(&forwarder).await;
    }
    first
}

/// Whether a forwarded request got no response from a controller.
pub(super) fn is_timeout(error: &ClientError) -> bool {
    matches!(error, ClientError::GaveUp { .. })
        || error.code() == Some(ErrorCode::REQUEST_TIMED_OUT)
}

/// Whether a node has stopped following the metadata log, or has not fetched it up to `committed`.
/// The converse proves nothing, because a hung broker fetches records without applying them.
pub(super) fn is_lagging(quorum: &QuorumDescription, id: BrokerId, committed: Option<i64>) -> bool {
    // One response cannot show why a broker is missing. `observers::find_missing` decides that.
    let Some(replica) = find_replica(quorum, id) else {
        return false;
    };

    replica.log_end_offset < committed || !quorum.is_caught_up(replica)
}

/// Returns a node's latest replica. It has two after its metadata directory was replaced.
pub(crate) fn find_replica(quorum: &QuorumDescription, id: BrokerId) -> Option<&QuorumReplica> {
    let replicas = quorum.replicas().filter(|replica| replica.id == id);
    replicas.max_by_key(|replica| replica.last_fetch_ms)
}

/// Returns the time since the replica last fetched from the current leader, if it ever did.
pub fn fetch_age(quorum: &QuorumDescription, replica: &QuorumReplica) -> Option<Duration> {
    let age = quorum.time_ms()?.saturating_sub(replica.last_fetch_ms?);
    Some(Duration::from_millis(age.max(0).unsigned_abs()))
}

impl From<&QuorumDescription> for Quorum {
    fn from(description: &QuorumDescription) -> Self {
        let mut quorum = Self::default();
        quorum.leader = Some((description.leader, description.leader_epoch));
        for voter in &description.voters {
            quorum.voters.insert(voter.id);
            if description.is_caught_up(voter) {
                quorum.caught_up.insert(voter.id);
            }
        }
        quorum
            .observers
            .extend(description.observers.iter().map(|observer| observer.id));
        quorum
    }
}
