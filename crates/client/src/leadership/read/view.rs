//! Reads the verified view. One broker's Metadata response may be stale or incomplete, and lists a
//! failed broker until it is fenced, so the view asks every broker for its state.
//!
//! Each step sends its requests to all brokers concurrently. The steps themselves are sequential,
//! because a broker serves a connection in order: a forwarded request that waits for a controller
//! would make the broker look hung.
//!
//! A stale broker receives neither `ListOffsets` nor `DescribeLogDirs`, which would block a request
//! handler on a hung disk. If such a request times out, a waiting check or roll waits for the late
//! response instead of retrying at once.

mod brokers;
mod certificates;
mod evidence;
mod forgotten;
mod identity;
mod liveness;
mod log_dirs;
mod metadata;
mod min_isr;
mod observers;
mod platform;
mod poller;
mod quorum;
mod readiness;
mod refresh;
mod replication;
mod round;
mod scope;
mod settings;
mod sizes;
mod starting;
mod unserved;

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, Controllers, Quorum, Reassignment, Unverified, View};
use tokio::time::Instant;

pub(crate) use brokers::{Brokers, evidence_timeout, forwarder, pinned};
pub(crate) use identity::{Identity, identify};
pub(crate) use liveness::{failure_reason, list_brokers};
pub(crate) use log_dirs::describe_log_dirs;
pub use metadata::observe_merged;
pub use min_isr::read_min_isr;
pub(crate) use min_isr::{caps_min_isr, lowest_min_isrs, read_permitted_min_isrs};
pub use platform::PlatformError;
pub use poller::ViewPoller;
pub use quorum::{confirm_quorum, fetch_age};
pub(crate) use quorum::{confirm_voters, find_replica};
pub(crate) use readiness::read_readiness;
pub(crate) use refresh::{Coverage, Focus, Reading, Refresher};
pub(crate) use replication::compare_followers;
pub(crate) use replication::wait_for_followers;
pub(crate) use scope::{Scope, partitions_where};
pub(crate) use settings::MIN_ISR;
pub(crate) use sizes::Sizes;
pub(crate) use starting::{find_starting, retry_find_starting};

use self::metadata::MetadataReader;
use crate::leadership::read::metadata::require_complete;
use crate::leadership::{LeadershipError, boxed};
use crate::{Admin, BrokerId, ClientError, QuorumDescription, QuorumReplica};

/// Half of the time after which the voters replace a failed leader by default.
const MIN_FAILOVER_TIME: Duration = Duration::from_secs(1);

/// Selects the evidence that [`read_view`] collects in addition to every broker's metadata.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ViewOptions {
    /// Whether to read the log directories, which reveal failed disks and hidden partitions. The
    /// default is true.
    pub log_dirs: bool,
    /// Whether to compare the replicas' end offsets, which reveal lag, stalled links, and hung or
    /// slow brokers that still respond. The default is true.
    pub replication: bool,
    /// Whether the view is for a health check. It then has the min ISRs and the confirmed quorum,
    /// and records a missing controller or an unreadable topic instead of failing. The default is
    /// false.
    pub health: bool,
    /// Whether to read the topics' min ISRs and throttled replicas where they matter. If not, the
    /// view assumes each broker's default min ISR, and that a broker's throttle rate applies to all
    /// its replicas. The default is true.
    ///
    /// Turn this off for scheduled reads in ZooKeeper mode. While ZooKeeper is down, each request
    /// for a topic's configuration blocks one of a broker's request handlers.
    pub topic_configs: bool,
    /// Whether the caller may change the cluster. The read then fails with a [`PlatformError`] if
    /// the brokers lack an API for that, or if a topic has Confluent's observers. Otherwise, a view
    /// for a health check also tolerates a denied list of reassignments. The default is true.
    pub for_changes: bool,
    /// Whether [`Self::topic_configs`] also applies in ZooKeeper mode.
    pub(crate) zookeeper_topic_configs: bool,
    /// Whether a broker lists its replicas only if one of its log directories has failed. The other
    /// brokers keep the hidden partitions of the previous view, and get no log directories.
    pub(crate) only_failed_log_dirs: bool,
    /// Whether to omit the reassignments, and tolerate unreadable topics.
    pub(crate) is_unprivileged: bool,
    /// Whether a replica that joins or rejoins the ISR during the read still counts as out of sync.
    pub(crate) is_polled: bool,
}

impl ViewOptions {
    /// Only every broker's metadata, and the running reassignments.
    pub const METADATA: Self = Self {
        log_dirs: false,
        replication: false,
        health: false,
        topic_configs: true,
        for_changes: true,
        zookeeper_topic_configs: true,
        only_failed_log_dirs: false,
        is_unprivileged: false,
        is_polled: false,
    };

    /// All evidence, for a health check.
    pub const HEALTH: Self = Self {
        log_dirs: true,
        replication: true,
        health: true,
        ..Self::METADATA
    };

    /// Only the evidence that needs no permission.
    pub fn unprivileged(replication: bool) -> Self {
        Self {
            replication,
            for_changes: false,
            zookeeper_topic_configs: false,
            is_unprivileged: true,
            ..Self::METADATA
        }
    }

    fn reads_topic_configs(self, view: &View) -> bool {
        self.topic_configs && (self.zookeeper_topic_configs || !view.uses_zookeeper)
    }
}

impl Default for ViewOptions {
    fn default() -> Self {
        Self {
            log_dirs: true,
            replication: true,
            ..Self::METADATA
        }
    }
}

/// Reads all topics that the user may describe, the running reassignments, and the evidence about
/// each broker. Requires DESCRIBE on the cluster. Fails with a [`PlatformError`] on a platform that
/// the view would misrepresent.
///
/// A broker counts as faulty only after a sixth of the client's API timeout, and by default at
/// least five seconds. Afterwards, `admin` prefers the brokers with current metadata for requests
/// that any broker can serve.
pub async fn read_view(admin: &Admin, options: ViewOptions) -> Result<View, LeadershipError> {
    Query::from(options).read(admin).await
}

/// The options of a read, and the topics that its verdict is about.
#[derive(Clone, Copy)]
pub(crate) struct Query<'a> {
    pub(crate) options: ViewOptions,
    pub(crate) is_checked: &'a (dyn Fn(&str) -> bool + Sync),
}

impl From<ViewOptions> for Query<'_> {
    fn from(options: ViewOptions) -> Self {
        Self {
            options,
            is_checked: &|_| true,
        }
    }
}

impl Query<'_> {
    pub(crate) async fn read(self, admin: &Admin) -> Result<View, LeadershipError> {
        read_scope(admin, self, &Scope::Everything, None, &BTreeSet::new()).await
    }
}

/// Like [`read_view`], but the stalled links of `previous` need no second wait.
pub(crate) async fn reread_view(
    admin: &Admin,
    options: ViewOptions,
    previous: &View,
) -> Result<View, LeadershipError> {
    let retested = previous.brokers.keys().copied().collect();
    read_scope(
        admin,
        options.into(),
        &Scope::Everything,
        Some(previous),
        &retested,
    )
    .await
}

/// Tests the brokers again, and reads the metadata in `scope`. The faulty brokers of `previous`
/// keep their status.
pub(crate) async fn reread_brokers(
    admin: &Admin,
    scope: &Scope,
    previous: &View,
) -> Result<View, LeadershipError> {
    let query = ViewOptions::unprivileged(false).into();
    read_scope(admin, query, scope, Some(previous), &BTreeSet::new()).await
}

/// The evidence in `previous` is kept, except that about the `retested` brokers.
async fn read_scope(
    admin: &Admin,
    query: Query<'_>,
    scope: &Scope,
    previous: Option<&View>,
    retested: &BTreeSet<BrokerId>,
) -> Result<View, LeadershipError> {
    let read = ViewRead {
        admin,
        query,
        scope,
        previous,
        retested,
    };

    if let Attempt::Current(view) = read.attempt().await? {
        return Ok(view);
    }

    let (Attempt::Current(view) | Attempt::Outdated(view)) = read.attempt().await?;
    Ok(view)
}

/// The arguments of [`read_scope`].
#[derive(Clone, Copy)]
struct ViewRead<'a> {
    admin: &'a Admin,
    query: Query<'a>,
    scope: &'a Scope,
    previous: Option<&'a View>,
    retested: &'a BTreeSet<BrokerId>,
}

enum Attempt {
    Current(View),
    /// A broker or the active controller has failed during the last requests, and the view lacks
    /// that failure.
    Outdated(View),
}

impl<'a> ViewRead<'a> {
    async fn attempt(self) -> Result<Attempt, LeadershipError> {
        let admin = self.admin;
        let options = self.query.options;

        // Boxing keeps these large futures out of those of all callers.
        let (view, mut reader) = boxed(self.read_metadata()).await?;
        if self.previous.is_none() {
            platform::require_supported(admin, &view, self.query).await?;
        }
        let mut view = boxed(self.add_evidence(view, &mut reader)).await?;

        if options.is_unprivileged {
            require_current(&mut view, &reader)?;
            if options.log_dirs {
                let brokers = Brokers::responding(admin, &view);
                boxed(log_dirs::read(&brokers, &mut view, None)).await;
            }
            return Ok(Attempt::Current(view));
        }

        let quorum_epoch = reader.description().map(|quorum| quorum.leader_epoch);
        let started = Instant::now();

        // A health check reports unreadable topics and stale metadata as findings.
        if view.cluster.id.is_empty() || !options.health {
            require_complete(&view.cluster)?;
        }
        if !options.health {
            require_current(&mut view, &reader)?;
        }

        if options.health && reader.description().is_some() {
            find_starting(admin, &mut view).await;
        }
        let mut has_lost_broker = false;
        if options.log_dirs {
            let previous = self.previous.filter(|_| options.only_failed_log_dirs);
            let brokers = Brokers::responding(admin, &view);
            has_lost_broker = log_dirs::read(&brokers, &mut view, previous).await;
        }
        if options.health {
            self.add_health_evidence(&mut view, reader).await?;
        } else {
            read_reassignments(admin, &mut view).await?;
        }

        // A request may have waited for a failed node, before another one served it.
        let may_span_failure = started.elapsed() > MIN_FAILOVER_TIME
            && !matches!(view.controllers, Controllers::Unavailable(_));
        if has_lost_broker
            || (may_span_failure && has_node_failed(admin, &view, quorum_epoch).await)
        {
            return Ok(Attempt::Outdated(view));
        }

        Ok(Attempt::Current(view))
    }

    /// Iterates over the brokers whose earlier evidence is kept.
    fn known_brokers(self) -> impl Iterator<Item = (BrokerId, &'a BrokerState)> {
        self.previous
            .into_iter()
            .flat_map(|view| &view.brokers)
            .map(|(&id, broker)| (id, broker))
            .filter(move |(id, _)| !self.retested.contains(id))
    }

    /// Reads the metadata, and finds the brokers that are stale or do not respond.
    async fn read_metadata(self) -> Result<(View, MetadataReader<'a>), ClientError> {
        let mut reader = MetadataReader::new(self.admin, self.scope.topics());

        for (id, broker) in self.known_brokers() {
            // A proxy may have refused the connection, and another attempt costs no timeout.
            let is_retried = broker.is_refusing && broker.is_unconfirmed;
            if !broker.status.is_usable() && !is_retried {
                let mut fault = BrokerState::new(broker.status, &broker.reason);
                fault.is_unconfirmed = broker.is_unconfirmed;
                fault.serves_no_follower = broker.serves_no_follower;
                reader.faults.insert(id, fault);
            }

            if broker.status == BrokerStatus::Unreachable {
                reader.unreachable.insert(id);
            }
        }

        let view = reader.read().await?;
        Ok((view, reader))
    }

    /// Adds the certificates, the min ISRs, the quorum and the reassignments.
    async fn add_health_evidence(
        self,
        view: &mut View,
        reader: MetadataReader<'_>,
    ) -> Result<(), ClientError> {
        let brokers = Brokers::including_stale(self.admin, view);
        certificates::record(&brokers, view);
        min_isr::read(&brokers, view, self.query).await?;

        match read_controllers(&brokers, reader, view, self.previous.is_none()).await {
            Ok(()) => {}
            Err(error @ (ClientError::NotAuthorized { .. } | ClientError::Unsupported { .. })) => {
                // A reorder could otherwise replace a running reassignment.
                if self.query.options.for_changes {
                    return Err(error);
                }

                let subject = "that no reassignment is running";
                view.unverified.push(Unverified::new(None, subject, error));
            }
            Err(error) => view.controllers = Controllers::Unavailable(error.to_string()),
        }
        Ok(())
    }
}

/// Whether the active controller or a broker has failed since the read of `view` and `quorum_epoch`.
async fn has_node_failed(admin: &Admin, view: &View, quorum_epoch: Option<i32>) -> bool {
    if let Some(epoch) = quorum_epoch
        && let Ok(latest) = forwarder(admin).describe_quorum().await
    {
        let has_failed_over = latest.leader_epoch > epoch;
        return has_failed_over || has_silent_broker(view, &latest, evidence_timeout(admin));
    }

    // Without the quorum, each broker must respond again, and still list the others. Repeating every
    // slow read instead would double the load on a large cluster in ZooKeeper mode.
    let is_responding = |id| view.status(id) == Some(BrokerStatus::Responding);
    let brokers = Brokers::of(admin, &view.cluster, is_responding);
    let requests = brokers.spawn(|_, broker| async move { list_brokers(&broker).await });

    requests
        .join_all()
        .await
        .iter()
        .any(|(_, listing)| match listing {
            Ok(cluster) => brokers
                .addresses
                .keys()
                .any(|id| !cluster.brokers.contains_key(id)),
            Err(_) => true,
        })
}

/// Whether a broker that responds in `view` has not fetched the metadata log for `timeout`.
fn has_silent_broker(view: &View, latest: &QuorumDescription, timeout: Duration) -> bool {
    view.brokers
        .iter()
        .filter(|(_, broker)| broker.status == BrokerStatus::Responding)
        .filter_map(|(&id, _)| quorum::fetch_age(latest, find_replica(latest, id)?))
        .any(|age| age >= timeout)
}

/// Fails if the metadata is known to be stale, and records it if that could not be tested.
fn require_current(view: &mut View, reader: &MetadataReader<'_>) -> Result<(), LeadershipError> {
    if !view.has_current_metadata() {
        let cause = "every broker that responded has stale metadata";
        return Err(LeadershipError::unreadable("the current metadata", cause));
    }

    if let Some(Err(error)) = &reader.quorum {
        let subject = "that the brokers keep up with the metadata log";
        view.unverified.push(Unverified::new(None, subject, error));
    }
    Ok(())
}

/// Confirms that the voters and the brokers still follow the metadata log. A broker that was cut
/// off a moment ago is not stale yet, but would miss the next election.
async fn read_controllers(
    brokers: &Brokers<'_>,
    reader: MetadataReader<'_>,
    view: &mut View,
    is_first_view: bool,
) -> Result<(), ClientError> {
    match reader.quorum {
        None => {}
        Some(Err(error @ ClientError::NotAuthorized { .. })) => {
            let subject = "the controller quorum";
            view.unverified.push(Unverified::new(None, subject, error));
            view.controllers = Controllers::Denied(identity::dedicated_brokers(brokers).await);
        }
        Some(Err(error)) => return Err(error),
        Some(Ok(earlier)) => {
            // The requests may reach only brokers that wait for a former controller.
            let first = record_quorum(brokers, earlier.clone(), view, is_first_view).await;
            if first.as_ref().is_err_and(quorum::is_timeout) && brokers.find_forwarders().await {
                return record_quorum(brokers, earlier, view, is_first_view).await;
            }
            return first;
        }
    }

    read_reassignments(&brokers.forwarder(), view).await
}

/// Records the confirmed quorum in `view`, the brokers that do not follow its leader, and the
/// reassignments.
async fn record_quorum(
    brokers: &Brokers<'_>,
    mut earlier: QuorumDescription,
    view: &mut View,
    is_first_view: bool,
) -> Result<(), ClientError> {
    let admin = &brokers.forwarder();
    let timeout = brokers.timeout;

    let expected = observers::expected(admin, view);
    let mut missing = observers::find_missing(admin, &mut earlier, expected, timeout).await?;

    let is_usable = |replica: &QuorumReplica| view.is_usable(replica.id);
    let latest = quorum::confirm(admin, earlier, timeout, is_usable).await?;
    let mut confirmed = Quorum::from(&latest);

    // If the controller serves another broker, the missing ones are at fault, unless it has
    // forgotten them.
    let serves_broker = confirmed
        .observers
        .iter()
        .any(|&id| view.status(id).is_some_and(BrokerStatus::responds));
    if serves_broker || missing.is_empty() {
        confirmed.unknown_brokers =
            boxed(forgotten::find(admin, view, &latest, is_first_view)).await;
    } else {
        confirmed.unknown_brokers.clone_from(&missing);
    }
    missing.retain(|id| !confirmed.unknown_brokers.contains(id));

    for (&id, broker) in &mut view.brokers {
        let has_stopped = missing.contains(&id) || quorum::is_lagging(&latest, id, None);
        if broker.status.is_usable() && has_stopped {
            broker.status = BrokerStatus::Stale;
            broker.reason = "it has stopped following the metadata log".to_owned();
        }
    }

    view.controllers = Controllers::Quorum(confirmed);
    read_reassignments(admin, view).await
}

/// Records the running reassignments in `view`. This must follow the read of the metadata, so that
/// a reassignment that starts in between is not missed.
pub(crate) async fn read_reassignments(admin: &Admin, view: &mut View) -> Result<(), ClientError> {
    let listed = admin
        .list_partition_reassignments(None, Default::default())
        .await?;

    for (id, running) in listed {
        if let Some(partition) = view.cluster.partition_mut(&id.topic, id.partition.0) {
            partition.reassigning = true;
        }

        let mut reassignment = Reassignment::default();
        reassignment.adding = running.adding;
        reassignment.removing = running.removing;
        view.reassignments
            .insert((id.topic, id.partition.0), reassignment);
    }
    Ok(())
}
