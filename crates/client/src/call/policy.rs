//! The interface through which a caller that knows more about the cluster steers a client's calls.

use std::any::Any;

use klamm_net::ServerAddress;
use klamm_protocol::ApiKey;
use tokio::time::Instant;

use crate::metadata::Cluster;

/// Decides which server a client tries first, and how patient it is. A client without a policy
/// treats all servers alike, and retries as Kafka's admin client does.
pub(crate) trait CallPolicy: Any + Send + Sync {
    /// Whether `server` is tried before the others when a route leaves a choice.
    fn prefers(&self, server: &ServerAddress) -> bool;

    /// Orders the servers for a request that they would forward to the controller, best first.
    fn sort_forwarders(&self, servers: &mut [ServerAddress], cluster: Option<&Cluster>);

    /// Whether timeouts are extended while a large response is arriving.
    fn extends_timeouts(&self) -> bool;

    /// If this returns a tracker, a change is never repeated once it may have reached the
    /// controller. Its response is then awaited for
    /// [`reorder_timeout`](crate::ClientConfig::reorder_timeout), even beyond the call's deadline.
    fn attempt_tracker(&self) -> Option<&dyn AttemptTracker>;
}

/// Observes the attempts of changes that are sent only once.
pub(crate) trait AttemptTracker: Sync {
    /// Records the start of an attempt, and returns its time. A cancelled attempt never ends.
    fn begin(&self, api: ApiKey) -> Instant;

    /// Records the end of the attempt that began at `sent_at`.
    fn end(&self, api: ApiKey, sent_at: Instant, is_outcome_unknown: bool);
}
