//! Request authorization.

use super::{Acls, Action, AuthorizerConfig};

/// Authorizes actions using the cluster's ACLs and the node's configuration.
#[derive(Clone, Copy, Debug)]
pub struct Authorizer<'a> {
    acls: &'a Acls,
    config: Option<&'a AuthorizerConfig>,
}

impl<'a> Authorizer<'a> {
    /// Creates an authorizer. Without a `config`, every action is allowed.
    pub fn new(acls: &'a Acls, config: Option<&'a AuthorizerConfig>) -> Self {
        Self { acls, config }
    }

    /// Whether an authorizer is configured. The ACL APIs require one.
    pub fn is_enabled(&self) -> bool {
        self.config.is_some()
    }

    /// Whether an action is allowed.
    pub fn allows(&self, action: &Action<'_>) -> bool {
        self.config
            .is_none_or(|config| self.acls.allow(action, config))
    }
}
