//! The cases in which two operators run a command each, without shared files.
//!
//! They cover every ordered pair of a drain, a restore, both kinds of balance, an election and a
//! roll: on a healthy cluster, and beside a broker with a short retention.

use klamm_protocol::BrokerId;

use super::Case;
use crate::fault::BadChange;
use crate::scenario::{Change, Command, Scenario, Task};
use crate::traffic::Traffic;

/// Returns the cases `pairs/FIRST-SECOND/VARIANT`. The commands are about brokers 1 and 2.
pub(crate) fn pair_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for first in Task::ALL {
        for second in Task::ALL {
            let healthy = pair(first, second);

            // Broker 3 leads nothing, so that its followers still have all records.
            let mut refused = healthy.clone();
            refused.cluster.returned = Some(BrokerId(3));
            refused.cluster.defect = Some((BrokerId(3), BadChange::ShortensRetention));

            for (variant, scenario) in [("healthy", healthy), ("refused", refused)] {
                let name = format!("pairs/{first:?}-{second:?}/{variant}");
                cases.push(Case { name, scenario });
            }
        }
    }
    cases
}

/// Gives every command work: some leaders are not preferred, and broker 2 has the most load. With
/// two replicas, a second drain also needs the first one's broker.
fn pair(first: Task, second: Task) -> Scenario {
    let mut pair = Scenario::new(Command::Pair([first, second]), &[1, 2], &[3, 2]);
    pair.strict = true;

    let cluster = &mut pair.cluster;
    cluster.topics[0].is_imbalanced = true;
    cluster.topics[1].traffic = Traffic::Idle;
    cluster.add_partitions(&[2; 5], Traffic::Steady);
    // A new setting on only one broker would make the next command refuse the others.
    cluster.change = Change::Release;
    pair
}
