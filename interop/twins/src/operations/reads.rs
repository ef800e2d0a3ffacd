//! Read-only requests that describe the cluster.

use fastrand::Rng;
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;

use super::{Operation, RequestOptions, one_in};
use crate::connection::Exchange;
use crate::side::Side;

#[derive(Debug)]
struct DescribeCluster {
    operations: bool,
    endpoints: i8,
    fenced: bool,
}

pub(super) fn cluster(rng: &mut Rng) -> Box<dyn Operation> {
    Box::new(DescribeCluster {
        operations: rng.bool(),
        endpoints: if one_in(rng, 4) { rng.i8(0..=3) } else { 2 },
        fenced: rng.bool(),
    })
}

impl Operation for DescribeCluster {
    fn send(&self, side: &mut Side, options: RequestOptions) -> Exchange {
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: self.operations,
            endpoint_type: self.endpoints,
            include_fenced_brokers: self.fenced,
            ..Default::default()
        };
        side.send(options, &request)
    }
}
