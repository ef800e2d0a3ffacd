//! Keeps the requests for topic configs from blocking request handlers while ZooKeeper is down.

use std::collections::BTreeMap;

use super::LogError;
use crate::leadership::read::view::evidence_timeout;
use crate::leadership::session::with_own_pool;
use crate::{Admin, AlterReassignmentsOptions, ClientError};

/// When a comparison reads the configs of a topic. While ZooKeeper is down, each such request
/// blocks one of the broker's request handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicConfigs {
    /// For a check that is scheduled.
    Never,
    /// Only for a later log start, and once ZooKeeper has responded. An election may be scheduled.
    AfterProbe,
    /// Unless the probe of ZooKeeper fails. The user need not be allowed to send that probe.
    Always,
}

impl TopicConfigs {
    /// Fails if the topic configs must not be requested now.
    pub(crate) async fn permit(self, admin: &Admin) -> Result<(), LogError> {
        let unread = "it starts later than its leaders, and the topic configs were not read";
        let probed = match self {
            Self::Never => return Err(LogError::Denied(unread.to_owned())),
            Self::AfterProbe => probe_zookeeper(admin).await,
            Self::Always => require_zookeeper(admin).await,
        };
        probed.map_err(|error| {
            let what = format_args!("{unread}, because a test of ZooKeeper has failed");
            LogError::new(what, &error)
        })
    }
}

/// Fails if the cluster uses ZooKeeper, the user may probe it, and it does not respond.
async fn require_zookeeper(admin: &Admin) -> Result<(), ClientError> {
    if !admin.client.pool().has_zookeeper_broker() {
        return Ok(());
    }

    match probe_zookeeper(admin).await {
        Err(ClientError::NotAuthorized { .. } | ClientError::Unsupported { .. }) => Ok(()),
        result => result,
    }
}

/// Fails unless ZooKeeper responds. The controller serves a reassignment of no partitions on its
/// event thread, so that this request waits for ZooKeeper without holding a request handler.
async fn probe_zookeeper(admin: &Admin) -> Result<(), ClientError> {
    // Responses are ordered, so a request that waits must not share the command's connections.
    let separate = Admin {
        client: with_own_pool(&admin.client),
    };
    let options = AlterReassignmentsOptions {
        timeout: Some(evidence_timeout(admin)),
        allow_replication_factor_change: true,
    };

    let nothing = BTreeMap::new();
    let result = separate.alter_partition_reassignments(&nothing, options);
    result.await.map(drop)
}
