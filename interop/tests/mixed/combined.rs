//! A node that is controller and broker in one process, with two brokers of Apache Kafka's. Apache
//! Kafka's node and klamm's take its directory over from each other.

use klamm_harness::{Program, Spec};

use crate::{begin, elections, finish, in_sync, lead_as_before, produce_more};

/// The node that is both.
const NODE: u32 = 1;

/// The first formats the directory and begins; the other goes on, and then the first again.
pub(crate) fn takes_turns(first: Program, second: Program) {
    let cluster = begin(Spec::combined_with(2).broker(NODE, first.clone()));
    let back = || {
        cluster.wait_for_brokers(&[1, 2, 3]);
        in_sync(&cluster);
        produce_more(&cluster);
        lead_as_before(&cluster);
    };
    produce_more(&cluster);
    for program in [second, first] {
        // Others lead what it led, and nobody decides anything until it is back.
        cluster.stop(NODE);
        produce_more(&cluster);
        cluster.restart_as(NODE, program);
        back();
        elections(&cluster);
        // Nobody can say that others are to lead.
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
