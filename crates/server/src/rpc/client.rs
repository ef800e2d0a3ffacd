//! Client identity and ACL checks.

use std::net::IpAddr;

use klamm_metadata::{Action, Authorizer, AuthorizerConfig, Image, Operation, ResourceType};

/// The principal of an unauthenticated client.
const ANONYMOUS: &str = "User:ANONYMOUS";

/// The identity that a request is authorized for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    /// The client's principal, such as `User:alice`.
    pub(crate) principal: String,
    pub(crate) host: IpAddr,
    /// Whether the client authenticated with a delegation token.
    pub(crate) by_token: bool,
}

impl Client {
    /// A client of a listener without authentication.
    pub(crate) fn anonymous(host: IpAddr) -> Self {
        Self {
            principal: ANONYMOUS.into(),
            host,
            by_token: false,
        }
    }
}

/// Whether the ACLs allow an operation. Without an authorizer, everything is allowed.
pub(crate) fn allows(
    image: &Image,
    authorizer: Option<&AuthorizerConfig>,
    client: &Client,
    operation: Operation,
    kind: ResourceType,
    name: &str,
) -> bool {
    let action = Action {
        principal: &client.principal,
        host: client.host,
        operation,
        resource_type: kind,
        resource_name: name,
    };
    Authorizer::new(image.acls(), authorizer).allows(&action)
}

/// The operations that apply to the cluster resource.
const CLUSTER_OPERATIONS: [Operation; 7] = [
    Operation::Create,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
    Operation::Alter,
    Operation::Describe,
];

/// The bit field of authorized cluster operations, or `i32::MIN` if the client did not request it.
pub(crate) fn cluster_operations(wanted: bool, is_allowed: impl Fn(Operation) -> bool) -> i32 {
    if !wanted {
        return i32::MIN;
    }
    let allowed = CLUSTER_OPERATIONS
        .into_iter()
        .filter(|operation| is_allowed(*operation));
    allowed.fold(0, |bits, operation| bits | 1 << operation.to_wire())
}
