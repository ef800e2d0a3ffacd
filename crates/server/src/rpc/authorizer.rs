//! ACL checks for the request handlers of brokers and controllers, and the log of denials.

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use klamm_metadata::{Action, AuthorizerConfig, CLUSTER_NAME, Image, Operation, ResourceType};

use super::Client;
use crate::os::Clock;

/// The time window for rate-limiting the log of authorization denials. In each window, a distinct
/// denial is logged only once, and at most `MAX_LINES` denials are logged.
const LOG_WINDOW: Duration = Duration::from_secs(10);
const MAX_LINES: usize = 100;

/// A node's StandardAuthorizer. The ACLs themselves are in the metadata image.
#[derive(Debug)]
pub(crate) struct Authorizer {
    config: AuthorizerConfig,
    clock: Clock,
    denials: Mutex<DenialLimiter>,
}

impl Authorizer {
    pub(crate) fn new(config: AuthorizerConfig) -> Self {
        Self {
            config,
            clock: Clock::start(),
            denials: Mutex::default(),
        }
    }

    /// Whether the client may be served before the ACLs are loaded, which requires a super user.
    /// Logs a rejection.
    pub(crate) fn admits_while_loading(&self, client: &Client) -> bool {
        if self.config.super_users.contains(&client.principal) {
            return true;
        }
        let mut denials = self.denials.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(suppressed) = denials.admit(&client.principal, self.clock.elapsed()) {
            tracing::warn!(
                principal = client.principal,
                host = %client.host,
                suppressed,
                "request rejected because the ACLs are not loaded yet; if this principal belongs \
                 to a controller, add it to super.users"
            );
        }
        false
    }

    fn log_denial(&self, client: &Client, operation: Operation, kind: ResourceType, name: &str) {
        let denial = (&client.principal, client.host, operation, kind, name);
        let mut denials = self.denials.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(suppressed) = denials.admit(denial, self.clock.elapsed()) {
            tracing::info!(
                principal = client.principal,
                host = %client.host,
                ?operation,
                resource_type = ?kind,
                // The client chooses the name, which can be 32 KiB long.
                resource = format!("{name:.256}"),
                suppressed,
                "authorization denied"
            );
        }
    }
}

/// The permissions of one client under the ACLs of the metadata image `I`.
#[derive(Debug)]
pub(crate) enum Access<'a, I = Arc<Image>> {
    /// The node has no authorizer, so everything is allowed.
    Unrestricted,
    Enforced(&'a Authorizer, &'a Client, I),
}

impl<'a, I: Deref<Target = Image>> Access<'a, I> {
    /// Creates the permission checker for `client`. The `image` closure supplies the metadata with
    /// the ACLs, and is called only if there is an authorizer.
    pub(crate) fn new(
        authorizer: Option<&'a Authorizer>,
        client: &'a Client,
        image: impl FnOnce() -> I,
    ) -> Self {
        match authorizer {
            None => Self::Unrestricted,
            Some(authorizer) => Self::Enforced(authorizer, client, image()),
        }
    }

    pub(crate) fn is_enforced(&self) -> bool {
        matches!(self, Self::Enforced(..))
    }

    /// Whether the client may perform an operation on a resource. Logs a denial.
    pub(crate) fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let is_allowed = self.allows_quietly(operation, kind, name);
        if !is_allowed && let Self::Enforced(authorizer, client, _) = self {
            authorizer.log_denial(client, operation, kind, name);
        }
        is_allowed
    }

    /// Like [`Self::allows`], but does not log a denial. Use this when a denial does not fail the
    /// request, because the caller is filtering a listing or has a fallback.
    pub(crate) fn allows_quietly(
        &self,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> bool {
        let Self::Enforced(authorizer, client, image) = self else {
            return true;
        };
        let action = Action {
            principal: &client.principal,
            host: client.host,
            operation,
            resource_type: kind,
            resource_name: name,
        };
        image.acls().allow(&action, &authorizer.config)
    }

    pub(crate) fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub(crate) fn allows_on_cluster_quietly(&self, operation: Operation) -> bool {
        self.allows_quietly(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the client may write to some topic, existing or not (KIP-679).
    pub(crate) fn may_write_any_topic(&self) -> bool {
        let Self::Enforced(authorizer, client, image) = self else {
            return true;
        };
        let acls = image.acls();
        acls.allow_write_to_any_topic(&client.principal, client.host, &authorizer.config)
    }

    /// The bit field of the operations that the client may perform on a resource (KIP-430).
    pub(crate) fn operations(&self, kind: ResourceType, name: &str) -> i32 {
        let supported = supported_operations(kind).iter();
        supported
            .filter(|operation| self.allows_quietly(**operation, kind, name))
            .fold(0, |bits, operation| bits | 1 << operation.to_wire())
    }

    /// Computes the `ClusterAuthorizedOperations` bit field of a response. No bit is set if the
    /// client lacks DESCRIBE permission on the cluster. Returns `i32::MIN` if the field was not
    /// requested.
    pub(crate) fn cluster_operations(&self, is_requested: bool) -> i32 {
        if !is_requested {
            i32::MIN
        } else if self.allows_on_cluster(Operation::Describe) {
            self.operations(ResourceType::Cluster, CLUSTER_NAME)
        } else {
            0
        }
    }
}

fn supported_operations(kind: ResourceType) -> &'static [Operation] {
    use Operation::*;
    match kind {
        ResourceType::Topic => &[
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            DescribeConfigs,
            AlterConfigs,
        ],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    }
}

/// Limits the total rate of logged denials, because one request can name thousands of resources.
#[derive(Debug, Default)]
struct DenialLimiter {
    window_end: Duration,
    /// The hashes of the authorization denials already logged in the current rate limit window.
    logged: HashSet<u64>,
    suppressed: u64,
}

impl DenialLimiter {
    /// Decides whether to log an authorization denial. Returns `None` if it must not be logged, or
    /// else the number of denials that were suppressed since the last logged one.
    fn admit(&mut self, denial: impl Hash, now: Duration) -> Option<u64> {
        if now >= self.window_end {
            self.window_end = now + LOG_WINDOW;
            self.logged.clear();
        }
        let hash = self.logged.hasher().hash_one(denial);
        if self.logged.len() < MAX_LINES && self.logged.insert(hash) {
            return Some(std::mem::take(&mut self.suppressed));
        }
        self.suppressed += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorization_denial_logs_are_deduplicated_and_rate_limited() {
        let mut limiter = DenialLimiter::default();
        let first = ["a", "b", "a", "b", "c"].map(|name| limiter.admit(name, Duration::ZERO));
        assert_eq!(first, [Some(0), Some(0), None, None, Some(2)]);
        let flood = (0..MAX_LINES + 7).filter_map(|name| limiter.admit(name, LOG_WINDOW));
        assert_eq!(flood.count(), MAX_LINES);
        assert_eq!(limiter.admit("a", LOG_WINDOW * 2), Some(7));
    }

    #[test]
    fn access_check_without_an_authorizer_does_not_read_the_metadata_image() {
        let client = Client::anonymous([127, 0, 0, 1].into());
        let access: Access<'_> = Access::new(None, &client, || {
            panic!("the metadata image must not be read without an authorizer")
        });
        assert!(access.allows(Operation::Write, ResourceType::Topic, "orders"));
    }
}
