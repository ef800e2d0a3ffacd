//! The DeleteAcls handler.

use std::collections::BTreeSet;

use klamm_metadata::{Acl, AclFilter, UnknownFilter, WireFilter};
use klamm_protocol::data::metadata::RemoveAccessControlEntryRecord;
use klamm_protocol::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse,
};
use klamm_protocol::{ErrorCode, Uuid};

use crate::assignment::check_size;
use crate::create_acls::disabled;
use crate::refusal::Refusal;
use crate::{Decision, View};

#[cfg(test)]
mod tests;

/// The most matches of ACLs that an earlier filter of the request has already matched. The response
/// lists every match, so its size would otherwise be the number of filters times that of ACLs.
const MAX_REPEATED_MATCHES: usize = 100_000;

/// A request to delete ACLs.
#[derive(Clone, Copy, Debug)]
pub struct DeleteAcls<'a> {
    /// The request.
    pub request: &'a DeleteAclsRequest,
    /// Whether an authorizer is configured. The ACL APIs require one.
    pub is_enabled: bool,
}

impl DeleteAcls<'_> {
    /// Deletes the ACLs that match the filters. Each filter succeeds or fails independently. An ACL
    /// that matches several filters is deleted once and appears in each result.
    pub fn decide(&self, view: &View<'_>) -> Decision<DeleteAclsResponse> {
        let mut removed = BTreeSet::new();
        let mut matches = 0;
        let mut results = Vec::with_capacity(self.request.filters.len());
        for filter in &self.request.filters {
            let meant = self.meant(view, filter, &removed, matches);
            matches += meant.as_ref().map_or(0, Vec::len);
            removed.extend(meant.iter().flatten().map(|(id, _)| *id));
            let refusal = meant.as_ref().err();
            let matching = meant.iter().flatten().map(|(_, acl)| matching(acl));
            results.push(DeleteAclsFilterResult {
                error_code: refusal.map_or(0, |refusal| refusal.code.0),
                error_message: refusal.map(|refusal| (&*refusal.text).into()),
                matching_acls: matching.collect(),
                ..Default::default()
            });
        }
        let mut decision = Decision::answer(DeleteAclsResponse {
            filter_results: results,
            ..Default::default()
        });
        let records = removed.into_iter().map(|id| {
            let record = RemoveAccessControlEntryRecord {
                id,
                ..Default::default()
            };
            record.into()
        });
        decision.records = records.collect();
        decision.atomic = true;
        decision
    }

    /// Selects the ACLs for one filter. The earlier filters had `matches` matches, which are the
    /// ACLs in `removed`.
    fn meant<'a>(
        &self,
        view: &View<'a>,
        filter: &DeleteAclsFilter,
        removed: &BTreeSet<Uuid>,
        matches: usize,
    ) -> Result<Vec<(Uuid, &'a Acl)>, Refusal> {
        if !self.is_enabled {
            return Err(disabled());
        }
        let filter = AclFilter::from_wire(WireFilter {
            resource_type: filter.resource_type_filter,
            resource_name: filter.resource_name_filter.as_deref(),
            pattern_type: filter.pattern_type_filter,
            principal: filter.principal_filter.as_deref(),
            host: filter.host_filter.as_deref(),
            operation: filter.operation,
            permission: filter.permission_type,
        });
        let meant = filter.map_err(unknown)?.select(view.image().acls());
        let new = meant.iter().filter(|(id, _)| !removed.contains(id)).count();
        check_size(view, removed.len(), new)?;
        if matches + meant.len() > removed.len() + new + MAX_REPEATED_MATCHES {
            let text = format!(
                "the filters overlap in more than {MAX_REPEATED_MATCHES} ACLs; split the request"
            );
            return Err(Refusal::new(ErrorCode::POLICY_VIOLATION, text));
        }
        Ok(meant)
    }
}

/// The error for an ACL filter with an unknown resource, pattern, operation or permission type.
pub(crate) fn unknown(part: UnknownFilter) -> Refusal {
    let text = match part {
        UnknownFilter::Pattern => "Unknown patternFilter.",
        UnknownFilter::Entry => "Unknown entryFilter.",
    };
    Refusal::new(ErrorCode::INVALID_REQUEST, text)
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource_type.to_wire(),
        resource_name: (&*acl.resource_name).into(),
        pattern_type: acl.pattern.to_wire(),
        principal: (&*acl.principal).into(),
        host: (&*acl.host).into(),
        operation: acl.operation.to_wire(),
        permission_type: acl.permission.to_wire(),
        // The schema default is an empty string, not null.
        error_message: None,
        ..Default::default()
    }
}
