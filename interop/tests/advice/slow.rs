//! A broker whose disk is slow, but not slow enough for it to leave the ISRs.

use std::time::Duration;

use klamm_harness::Cluster;
use klamm_harness::java::json;

use crate::{check, start_producer, stop_producer};

const TOPIC: &str = "busy";
const WRITE_TIME: Duration = Duration::from_millis(25);

pub(crate) fn follower(cluster: &mut Cluster) {
    let lists: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
    cluster.create_topic(TOPIC, &lists.repeat(10), &[]);
    start_producer(cluster, TOPIC, 2, 1_000);
    for (slow, runs, expected) in [
        (&[][..], 30, &[][..]),
        (&[3], 3, &[3]),
        (&[1, 2, 3], 3, &[]),
    ] {
        for &id in slow {
            cluster.slow_disk(id, WRITE_TIME);
        }
        for _ in 0..runs {
            let report = check(cluster, &[]);
            let risks = report["risks"].to_string();
            let named = (1..=3).filter(|id| risks.contains(&format!("broker {id} slows down")));
            assert_eq!(
                Vec::from_iter(named),
                expected,
                "slow disks {slow:?}: {report}"
            );
            assert_eq!(report["ok"], true, "{report}");
        }
        println!("slow disks {slow:?}: {runs} checks named {expected:?}");
        for &id in slow {
            cluster.resume_disk(id);
        }
    }
    stop_producer(cluster, TOPIC);
    cluster.admin("delete_topics", json!({ "topics": [TOPIC] }));
}
