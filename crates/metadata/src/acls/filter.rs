//! Filters for DescribeAcls and DeleteAcls.

use klamm_protocol::Uuid;

use super::{Acl, Acls, Operation, PatternType, Permission, ResourceType, WILDCARD};

/// The wire code of the ANY wildcard.
const ANY: i8 = 1;
/// The wire code of the MATCH pattern type.
const MATCH: i8 = 2;

/// A filter that selects ACLs. A `None` field matches any value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AclFilter<'a> {
    resource_type: Option<ResourceType>,
    resource_name: Option<&'a str>,
    pattern: PatternFilter,
    principal: Option<&'a str>,
    host: Option<&'a str>,
    operation: Option<Operation>,
    permission: Option<Permission>,
}

/// How a filter's resource name is compared with that of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatternFilter {
    /// Selects ACLs with exactly the filter's resource name and any pattern type.
    Any,
    /// The ACL applies to the named resource, literally, by wildcard or by prefix.
    Match,
    /// Selects ACLs with exactly the filter's resource name and this pattern type.
    Only(PatternType),
}

/// The part of a filter that contains an unknown code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownFilter {
    /// The filter's resource type or pattern type has an unknown code.
    Pattern,
    /// The filter's operation or permission type has an unknown code.
    Entry,
}

/// An ACL filter with the unvalidated codes of a DescribeAcls or DeleteAcls request.
#[derive(Clone, Copy, Debug)]
pub struct WireFilter<'a> {
    /// The kind of resource, or 1 for any.
    pub resource_type: i8,
    /// The resource's name, or `None` for any.
    pub resource_name: Option<&'a str>,
    /// The pattern type; 1 is ANY and 2 is MATCH.
    pub pattern_type: i8,
    /// The principal, or `None` for any.
    pub principal: Option<&'a str>,
    /// The host, or `None` for any.
    pub host: Option<&'a str>,
    /// The operation, or 1 for any.
    pub operation: i8,
    /// The wire code of the permission type (allow or deny), or 1 for any.
    pub permission: i8,
}

impl<'a> AclFilter<'a> {
    /// Parses an ACL filter from its wire codes.
    pub fn from_wire(wire: WireFilter<'a>) -> Result<Self, UnknownFilter> {
        let resource_type = any_or(wire.resource_type, ResourceType::from_wire);
        let pattern = match wire.pattern_type {
            ANY => Some(PatternFilter::Any),
            MATCH => Some(PatternFilter::Match),
            code => PatternType::from_wire(code).map(PatternFilter::Only),
        };
        let (Some(resource_type), Some(pattern)) = (resource_type, pattern) else {
            return Err(UnknownFilter::Pattern);
        };
        let operation = any_or(wire.operation, Operation::from_wire);
        let permission = any_or(wire.permission, Permission::from_wire);
        let (Some(operation), Some(permission)) = (operation, permission) else {
            return Err(UnknownFilter::Entry);
        };
        Ok(Self {
            resource_type,
            resource_name: wire.resource_name,
            pattern,
            principal: wire.principal,
            host: wire.host,
            operation,
            permission,
        })
    }

    /// Whether the filter matches `acl`.
    pub fn matches(&self, acl: &Acl) -> bool {
        self.resource_type
            .is_none_or(|kind| kind == acl.resource_type)
            && self.matches_pattern(acl)
            && self
                .principal
                .is_none_or(|principal| *principal == *acl.principal)
            && self.host.is_none_or(|host| *host == *acl.host)
            && self
                .operation
                .is_none_or(|operation| operation == acl.operation)
            && self
                .permission
                .is_none_or(|permission| permission == acl.permission)
    }

    /// The ACLs that match the filter, in the order of their ids. Only a filter without a resource
    /// name scans all ACLs.
    pub fn select<'b>(&self, acls: &'b Acls) -> Vec<(Uuid, &'b Acl)> {
        let is_match = |(_, acl): &(Uuid, &Acl)| self.matches(acl);
        let Some(name) = self.resource_name else {
            return acls.iter().filter(is_match).collect();
        };
        let mut selected = Vec::new();
        let kinds = (0..=i8::MAX).filter_map(ResourceType::from_wire);
        for kind in kinds.filter(|kind| self.resource_type.is_none_or(|only| only == *kind)) {
            if self.pattern == PatternFilter::Match {
                selected.extend(acls.about(kind, name).filter(is_match));
                continue;
            }
            for pattern in [PatternType::Literal, PatternType::Prefixed] {
                selected.extend(acls.with_pattern(kind, pattern, name).filter(is_match));
            }
        }
        selected.sort_unstable_by_key(|(id, _)| *id);
        selected
    }

    fn matches_pattern(&self, acl: &Acl) -> bool {
        let is_same = self
            .resource_name
            .is_none_or(|name| *name == *acl.resource_name);
        match self.pattern {
            PatternFilter::Any => is_same,
            PatternFilter::Only(pattern) => pattern == acl.pattern && is_same,
            PatternFilter::Match => self.resource_name.is_none_or(|name| match acl.pattern {
                PatternType::Literal => is_same || *acl.resource_name == *WILDCARD,
                PatternType::Prefixed => name.starts_with(&*acl.resource_name),
            }),
        }
    }
}

fn any_or<T>(code: i8, known: impl Fn(i8) -> Option<T>) -> Option<Option<T>> {
    match code {
        ANY => Some(None),
        code => known(code).map(Some),
    }
}
