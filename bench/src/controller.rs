//! Checks the memory of an idle controller.

use std::time::Duration;

use klamm_harness::Spec;
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::{Report, Result, Samples, Target, Unit, connect, klamm, usage};

/// About twice the usual result.
const MAX_MIB: f64 = 4.0;
/// How long the controller is idle before its memory is measured.
const IDLE: Duration = Duration::from_secs(2);

pub(crate) fn run(report: &mut Report) -> Result<()> {
    let runtime = crate::runtime()?;
    let spec = Spec::separate(1, 0).dynamic_quorum().controllers(klamm());
    let nodes = spec.start_nodes(|it| {
        runtime
            .block_on(is_active(&it.controllers()))
            .unwrap_or(false)
    });
    std::thread::sleep(IDLE);
    let memory = Samples::of_klamm(usage::anonymous_mib(nodes.process_ids()[0])?);
    report.add(memory.row("anonymous memory, idle", Unit::MiB, Target::most(MAX_MIB)));
    Ok(())
}

async fn is_active(address: &str) -> Result<bool> {
    const CONTROLLERS: i8 = 2;
    let request = DescribeClusterRequest {
        endpoint_type: CONTROLLERS,
        ..DescribeClusterRequest::default()
    };
    let response = connect(address).await?.try_call(&request).await?;
    Ok(response.controller_id >= 0)
}
