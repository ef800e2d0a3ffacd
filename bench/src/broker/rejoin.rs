//! Restarts a killed broker while the other brokers keep running.

use std::time::{Duration, Instant};

use klamm_harness::{KLAMM_LEVELS, Program, Spec};
use tokio::runtime::Runtime;

use crate::Result;
use crate::cluster::HEAP_MIB;
use crate::topics::{self, REPLICAS};

const BROKERS: [u32; 3] = [1, 2, 3];
/// The id of the broker to kill.
const KILLED: u32 = 3;
const TOPIC: &str = "rejoined";
/// Returns, for each sample, the time from the broker's process start until every ISR is full. The
/// controller and the three brokers are separate processes, and the partitions are idle.
pub(crate) fn measure(
    runtime: &Runtime,
    program: &Program,
    partitions: usize,
    samples: usize,
) -> Result<Vec<Duration>> {
    let mut spec = Spec::separate(1, 3)
        .dynamic_quorum()
        .heap_mib(HEAP_MIB)
        .script_options()
        .format_args(KLAMM_LEVELS)
        .controllers(program.clone());
    for id in BROKERS {
        spec = spec.broker(id, program.clone());
    }
    let cluster = spec.start();
    let taken: Result<_> = runtime.block_on(async {
        let client = crate::connect(&cluster.broker(BROKERS[0])).await?;
        topics::create(&client, TOPIC, partitions).await?;
        let mut taken = Vec::new();
        for _ in 0..samples {
            cluster.kill(KILLED);
            topics::in_sync(&client, TOPIC, partitions, REPLICAS - 1).await?;
            let start = Instant::now();
            cluster.restart(KILLED);
            topics::in_sync(&client, TOPIC, partitions, REPLICAS).await?;
            taken.push(start.elapsed());
        }
        Ok(taken)
    });
    taken.map_err(|error| format!("{error}\n{}", cluster.tails()).into())
}
