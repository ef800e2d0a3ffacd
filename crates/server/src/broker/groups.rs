//! Runs the group coordinators of the `__consumer_offsets` partitions that this broker leads.

use std::sync::Arc;

use klamm_group::{GroupCall, GroupCoordinator, GroupSettings, Request};
use klamm_protocol::{LeaderEpoch, PartitionIndex};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Published;
use super::coordinator::{Driver, Host, Shard};
use super::replicas::Replicas;
use crate::os::random_id;
use crate::settings::BrokerSettings;

/// A handle to this broker's group coordinators.
pub(crate) type Groups = Host<GroupCoordinator>;

/// Starts hosting group coordinators. Must be called on the broker's runtime.
pub(crate) fn start_groups(
    settings: &BrokerSettings,
    replicas: Replicas,
    published: watch::Receiver<Published>,
) -> Groups {
    let driver = GroupDriver(Arc::new(settings.groups.clone()));
    Host::start(
        settings.coordinators.group_host,
        replicas,
        published,
        driver,
    )
}

struct GroupDriver(Arc<GroupSettings>);

impl Driver<GroupCoordinator> for GroupDriver {
    fn create(&self, _: PartitionIndex, _: LeaderEpoch) -> GroupCoordinator {
        let seed = u128::from_be_bytes(*random_id().as_bytes());
        GroupCoordinator::new(Arc::clone(&self.0), seed)
    }

    /// Heartbeats and LeaveGroup are exempt, so that stable groups keep their live members.
    fn needs_commit(&self, call: &Arc<GroupCall>) -> bool {
        matches!(
            call.request,
            Request::JoinGroup(_)
                | Request::SyncGroup(_)
                | Request::OffsetCommit(_)
                | Request::TxnOffsetCommit(_)
                | Request::OffsetDelete(_)
                | Request::DeleteGroup(_)
        )
    }

    fn perform(&self, effect: !, _: &Shard<GroupCoordinator>, _: &mut JoinSet<()>) {
        effect
    }
}
