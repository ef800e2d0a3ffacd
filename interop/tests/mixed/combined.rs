//! A combined controller and broker node, with two Apache Kafka brokers. Apache Kafka and klamm
//! take over the node's directory from each other.

use klamm_harness::{Program, Spec};

use crate::{begin, elections, finish, in_sync, produce_more, restore_leaders};

/// The combined node.
const NODE: u32 = 1;

/// The first implementation formats the directory and starts. The other takes over, and then the
/// first again.
pub(crate) fn alternate_programs(first: Program, second: Program) {
    let cluster = begin(Spec::combined_with(2).broker(NODE, first.clone()));
    let back = || {
        cluster.wait_for_brokers(&[1, 2, 3]);
        in_sync(&cluster);
        produce_more(&cluster);
        restore_leaders(&cluster);
    };
    produce_more(&cluster);
    for program in [second, first] {
        // Leadership moves to other brokers, and there is no controller until the node restarts.
        cluster.stop(NODE);
        produce_more(&cluster);
        cluster.restart_as(NODE, program);
        back();
        elections(&cluster);
        // There is no controller to elect new leaders.
        cluster.kill(NODE);
        cluster.restart(NODE);
        back();
        cluster.kill(2);
        cluster.wait_for_brokers(&[1, 3]);
        produce_more(&cluster);
        cluster.restart(2);
        back();
    }
    finish(&cluster, 1);
}
