//! Waits for ACL changes to take effect.

use klamm_harness::poll;
use klamm_metadata::Record;
use klamm_protocol::messages::describe_acls::DescribeAclsRequest;

use crate::history::BEHIND;
use crate::log::Entry;
use crate::operations::RequestOptions;
use crate::side::Side;

/// The filter value for any resource type, pattern type, operation or permission type.
pub(crate) const ANY: i8 = 1;

impl Side {
    /// Waits until changed ACLs take effect. The authorizer of Apache Kafka's controller applies
    /// them some time after the response, and uses the old ACLs until then.
    pub(crate) fn wait_for_acls(&mut self, changes: &[Entry]) {
        let is_of_acls = |entry: &Entry| {
            matches!(
                entry.record,
                Record::AccessControlEntry(_) | Record::RemoveAccessControlEntry(_)
            )
        };
        if changes.iter().any(is_of_acls) {
            let is_current = || self.acls_that_count() == self.image().acls().iter().count();
            let applied = poll(BEHIND).until_blocking("the authorizer", is_current);
            applied.expect("the authorizer applies the ACLs");
        }
    }

    fn acls_that_count(&mut self) -> usize {
        let all = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let exchange = self.send(RequestOptions::default(), &all);
        let resources = exchange.response["resources"].as_array();
        let acls = resources.into_iter().flatten();
        acls.filter_map(|resource| resource["acls"].as_array())
            .map(Vec::len)
            .sum()
    }
}
