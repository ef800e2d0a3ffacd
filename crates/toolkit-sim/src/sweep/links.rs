//! The cases of the diagnosis: every set of cut links among three brokers.

use std::time::Duration;

use klamm_protocol::BrokerId;

use super::Case;
use crate::cluster::Link;
use crate::scenario::{Command, Scenario};
use crate::traffic::Traffic;

/// Each link, as a leader and its follower.
const LINKS: [(i32, i32); 6] = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
const CUT_AT: Duration = Duration::from_secs(8);
const TRAFFIC: [(&str, Traffic); 4] = [
    ("idle", Traffic::Idle),
    ("ended", Traffic::Ending(Duration::from_secs(10))),
    ("acks1", Traffic::Steady),
    ("acksall", Traffic::Acknowledged),
];
/// The seconds of `replica.lag.time.max.ms`. The ISRs shrink never, or before the first check.
const MAX_LAGS: [(&str, u64); 2] = [("full", 3_600), ("shrunk", 12)];

/// Returns the cases `links/SET/TRAFFIC-ISR-MIN_ISR`. Each bit of `SET` cuts one of [`LINKS`].
pub(crate) fn link_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for set in 0..1 << LINKS.len() {
        let mut scenario = cut(set);
        for (load, traffic) in TRAFFIC {
            for (isr, seconds) in MAX_LAGS {
                for min_isr in [1, 2] {
                    scenario.cluster.max_lag = Duration::from_secs(seconds);
                    let topic = &mut scenario.cluster.topics[0];
                    (topic.traffic, topic.min_isr) = (traffic, min_isr);
                    cases.push(Case {
                        name: format!("links/{set}/{load}-{isr}-{min_isr}"),
                        scenario: scenario.clone(),
                    });
                }
            }
        }
    }
    cases
}

fn cut(set: u32) -> Scenario {
    let mut scenario = Scenario::new(Command::Diagnose, &[1], &[3]);
    scenario.pace = false;
    for (bit, (leader, follower)) in LINKS.into_iter().enumerate() {
        let link = Link {
            leader: BrokerId(leader),
            follower: BrokerId(follower),
        };
        if set & (1 << bit) != 0 {
            let fault = link.fault(&scenario.cluster);
            scenario.inject(
                fault.expect("all brokers are neighbours"),
                leader,
                CUT_AT,
                3_600,
            );
        }
    }
    scenario
}
