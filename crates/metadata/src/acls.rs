//! Access control lists, evaluated by the rules of Apache Kafka's `StandardAuthorizer`.
//!
//! Hosts are compared as IP addresses, so all spellings of an IPv6 address are equivalent.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::Uuid;
use klamm_protocol::data::metadata::{AccessControlEntryRecord, RemoveAccessControlEntryRecord};

use crate::{ApplyError, Record};

mod authorizer;
mod filter;
#[cfg(test)]
mod tests;

pub use authorizer::Authorizer;
pub use filter::{AclFilter, UnknownFilter, WireFilter};

macro_rules! codes {
    (
        $(#[$doc:meta])*
        $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $code:literal,)+ }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $code,)+
        }

        impl $name {
            /// Parses a wire code; `None` if it is unknown.
            pub fn from_wire(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)+
                    _ => None,
                }
            }

            /// Returns the numeric code that represents this value in the Kafka protocol.
            pub fn to_wire(self) -> i8 {
                self as i8
            }
        }
    };
}

codes! {
    /// The kind of a resource that ACLs protect.
    ResourceType {
        /// A topic.
        Topic = 2,
        /// A group.
        Group = 3,
        /// The cluster.
        Cluster = 4,
        /// A transactional id.
        TransactionalId = 5,
        /// A delegation token.
        DelegationToken = 6,
        /// A user, for managing delegation tokens on that user's behalf.
        User = 7,
    }
}

codes! {
    /// How an ACL's resource name is compared.
    PatternType {
        /// Matches the exact name; `*` matches every name.
        Literal = 3,
        /// Matches every name with the prefix.
        Prefixed = 4,
    }
}

codes! {
    /// An operation on a resource.
    Operation {
        /// A wildcard that makes an ACL apply to every operation. It appears only in ACLs: an
        /// authorization check always asks about a specific operation.
        All = 2,
        /// Read from a resource, such as fetching from a topic.
        Read = 3,
        /// Write to a resource, such as producing to a topic.
        Write = 4,
        /// Create a resource, such as a topic.
        Create = 5,
        /// Delete a resource or its records.
        Delete = 6,
        /// Change a resource, such as adding partitions to a topic.
        Alter = 7,
        /// Read a resource's metadata.
        Describe = 8,
        /// Send inter-broker requests.
        ClusterAction = 9,
        /// Read configs.
        DescribeConfigs = 10,
        /// Change configs.
        AlterConfigs = 11,
        /// Write with a producer id.
        IdempotentWrite = 12,
        /// Create a delegation token for another user.
        CreateTokens = 13,
        /// Describe another user's delegation tokens.
        DescribeTokens = 14,
        /// Take part in two-phase commit.
        TwoPhaseCommit = 15,
    }
}

codes! {
    /// The effect of a matching ACL: allow or deny.
    Permission {
        /// Denies access, overriding any ACL that allows it.
        Deny = 2,
        /// Allows access, unless another ACL denies it.
        Allow = 3,
    }
}

/// The name of the cluster as a resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";

const WILDCARD: &str = "*";
const WILDCARD_PRINCIPAL: &str = "User:*";

/// An access control entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// The resource's name, a prefix of it, or `*`.
    pub resource_name: Box<str>,
    /// How the resource name is matched: literally or as a prefix.
    pub pattern: PatternType,
    /// The principal, such as `User:alice`. `User:*` matches all users.
    pub principal: Box<str>,
    /// The client's IP address, a CIDR range such as `10.0.0.0/8`, or `*`.
    pub host: Box<str>,
    /// The operation that is allowed or denied.
    pub operation: Operation,
    /// The ACL's effect on the operation: allow or deny.
    pub permission: Permission,
}

/// An action to authorize.
#[derive(Clone, Copy, Debug)]
pub struct Action<'a> {
    /// The client's principal, such as `User:alice`.
    pub principal: &'a str,
    /// The client's address.
    pub host: IpAddr,
    /// The requested operation.
    pub operation: Operation,
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// The resource's name.
    pub resource_name: &'a str,
}

/// The node's authorizer settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`: principals that may do everything.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`: whether to allow access to resources without ACLs.
    pub allow_everyone_if_no_acl_found: bool,
}

/// The ACLs of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_id: BTreeMap<Uuid, Acl>,
    by_pattern: BTreeMap<(ResourceType, PatternType, Box<str>), BTreeSet<Uuid>>,
}

impl Acls {
    /// The ACL with this id.
    pub fn by_id(&self, id: Uuid) -> Option<&Acl> {
        self.by_id.get(&id)
    }

    /// Every ACL with its id, in the order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Acl)> {
        self.by_id.iter().map(|(id, acl)| (*id, acl))
    }

    /// The ACLs that have exactly this resource pattern.
    pub fn with_pattern(
        &self,
        kind: ResourceType,
        pattern: PatternType,
        name: &str,
    ) -> impl Iterator<Item = (Uuid, &Acl)> + use<'_> {
        let ids = self.by_pattern.get(&(kind, pattern, Box::from(name)));
        ids.into_iter()
            .flatten()
            .filter_map(|id| Some((*id, self.by_id.get(id)?)))
    }

    /// Whether an action is allowed. Super users are always allowed, and deny ACLs override allow
    /// ACLs. For a resource without ACLs, `allow.everyone.if.no.acl.found` decides.
    pub fn allow(&self, action: &Action<'_>, config: &AuthorizerConfig) -> bool {
        if config.super_users.contains(action.principal) {
            return true;
        }
        let mut has_resource_acl = false;
        let mut allowed = false;
        for (_, acl) in self.about(action.resource_type, action.resource_name) {
            has_resource_acl = true;
            if acl.matches(action) {
                match acl.permission {
                    Permission::Deny => return false,
                    Permission::Allow => allowed = true,
                }
            }
        }
        allowed || !has_resource_acl && config.allow_everyone_if_no_acl_found
    }

    /// Whether the client may write to at least one topic. The topic need not exist. Such a client
    /// may obtain a producer id (KIP-679).
    pub fn allow_write_to_any_topic(
        &self,
        principal: &str,
        host: IpAddr,
        config: &AuthorizerConfig,
    ) -> bool {
        // No topic has the empty name, so it stands for the topics without ACLs of their own.
        let action = Action {
            principal,
            host,
            operation: Operation::Write,
            resource_type: ResourceType::Topic,
            resource_name: "",
        };
        let applies = |acl: &Acl, permission| {
            acl.resource_type == ResourceType::Topic
                && acl.permission == permission
                && acl.matches(&action)
        };
        // Denying a single name does not cancel an allowed prefix.
        let is_cancelled = |allow: &Acl| {
            let mut overlapping = self.about(ResourceType::Topic, &allow.resource_name);
            overlapping.any(|(_, deny)| {
                applies(deny, Permission::Deny)
                    && (allow.pattern == PatternType::Literal
                        || deny.pattern == PatternType::Prefixed
                        || &*deny.resource_name == WILDCARD)
            })
        };
        let mut acls = self.by_id.values();
        self.allow(&action, config)
            || acls.any(|acl| applies(acl, Permission::Allow) && !is_cancelled(acl))
    }

    /// The ACLs whose pattern matches a resource.
    fn about(&self, kind: ResourceType, name: &str) -> impl Iterator<Item = (Uuid, &Acl)> {
        let literal = |name: &str| (kind, PatternType::Literal, Box::from(name));
        let mut sets = Vec::new();
        sets.extend(self.by_pattern.get(&literal(name)));
        if name != WILDCARD {
            sets.extend(self.by_pattern.get(&literal(WILDCARD)));
        }
        // Prefixes sort before the name, so scan backwards. If the preceding pattern is not a
        // prefix, skip to the part that it has in common with the name: no longer pattern can
        // match.
        let mut end = name;
        loop {
            let last = (kind, PatternType::Prefixed, Box::from(end));
            let mut before = self.by_pattern.range(..=last).rev();
            let Some(((next_kind, PatternType::Prefixed, prefix), set)) = before.next() else {
                break;
            };
            if *next_kind != kind {
                break;
            }
            let shared = shared_prefix(end, prefix);
            if shared == prefix.len() {
                sets.push(set);
                // The empty prefix is the last one.
                let Some((shorter, _)) = prefix.char_indices().next_back() else {
                    break;
                };
                end = &end[..shorter];
            } else {
                end = &end[..shared];
            }
        }
        sets.into_iter()
            .flatten()
            .filter_map(|id| Some((*id, self.by_id.get(id)?)))
    }

    pub(crate) fn add(&mut self, record: &AccessControlEntryRecord) -> Result<(), ApplyError> {
        let acl = Acl::from_record(record).ok_or(ApplyError::UnknownAclCode(record.id))?;
        if let Some(old) = self.by_id.insert(record.id, acl.clone()) {
            self.forget(&old, record.id);
        }
        self.by_pattern
            .entry(acl.key())
            .or_default()
            .insert(record.id);
        Ok(())
    }

    pub(crate) fn remove(
        &mut self,
        record: &RemoveAccessControlEntryRecord,
    ) -> Result<(), ApplyError> {
        let acl = self
            .by_id
            .remove(&record.id)
            .ok_or(ApplyError::UnknownAcl(record.id))?;
        self.forget(&acl, record.id);
        Ok(())
    }

    fn forget(&mut self, acl: &Acl, id: Uuid) {
        let key = acl.key();
        if let Some(ids) = self.by_pattern.get_mut(&key) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_pattern.remove(&key);
            }
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.iter().map(|(id, acl)| acl.to_record(id).into())
    }
}

impl Acl {
    fn key(&self) -> (ResourceType, PatternType, Box<str>) {
        (self.resource_type, self.pattern, self.resource_name.clone())
    }

    fn from_record(record: &AccessControlEntryRecord) -> Option<Self> {
        Some(Self {
            resource_type: ResourceType::from_wire(record.resource_type)?,
            resource_name: Box::from(&*record.resource_name),
            pattern: PatternType::from_wire(record.pattern_type)?,
            principal: Box::from(&*record.principal),
            host: Box::from(&*record.host),
            operation: Operation::from_wire(record.operation)?,
            permission: Permission::from_wire(record.permission_type)?,
        })
    }

    /// The record that adds this ACL under an id.
    pub fn to_record(&self, id: Uuid) -> AccessControlEntryRecord {
        AccessControlEntryRecord {
            id,
            resource_type: self.resource_type.to_wire(),
            resource_name: (&*self.resource_name).into(),
            pattern_type: self.pattern.to_wire(),
            principal: (&*self.principal).into(),
            host: (&*self.host).into(),
            operation: self.operation.to_wire(),
            permission_type: self.permission.to_wire(),
            ..Default::default()
        }
    }

    /// Whether the principal, host and operation match. The caller has matched the resource.
    fn matches(&self, action: &Action<'_>) -> bool {
        let principal = &*self.principal;
        (principal == WILDCARD_PRINCIPAL || principal == action.principal)
            && is_host(&self.host, action.host)
            && self.is_operation(action.operation)
    }

    /// Whether this ACL covers the operation `wanted`. Allowing Read, Write, Delete or Alter also
    /// allows Describe, and allowing AlterConfigs also allows DescribeConfigs. Deny ACLs imply no
    /// other operations.
    fn is_operation(&self, wanted: Operation) -> bool {
        use Operation::*;
        if self.operation == All || self.operation == wanted {
            return true;
        }
        self.permission == Permission::Allow
            && match wanted {
                Describe => matches!(self.operation, Read | Write | Delete | Alter),
                DescribeConfigs => self.operation == AlterConfigs,
                _ => false,
            }
    }
}

fn is_host(host: &str, client: IpAddr) -> bool {
    host == WILDCARD
        || host.parse() == Ok(client)
        || host
            .split_once('/')
            .is_some_and(|(network, len)| is_in_range(network, len, client))
}

fn is_in_range(network: &str, len: &str, client: IpAddr) -> bool {
    let (Ok(network), Ok(len)) = (network.parse(), len.parse::<u32>()) else {
        return false;
    };
    let (network, client, bits) = match (network, client) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (u128::from(a.to_bits()), u128::from(b.to_bits()), 32),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits(), b.to_bits(), 128),
        _ => return false,
    };
    // A shift by 128 bits overflows; a /0 range matches every address.
    len <= bits && (network ^ client).checked_shr(bits - len).unwrap_or(0) == 0
}

/// Returns the length in bytes of the longest common prefix of `a` and `b`. The prefix contains
/// only whole characters.
fn shared_prefix(a: &str, b: &str) -> usize {
    let pairs = a.char_indices().zip(b.chars());
    let differs = pairs.into_iter().find(|((_, a), b)| a != b);
    differs.map_or(a.len().min(b.len()), |((at, _), _)| at)
}
