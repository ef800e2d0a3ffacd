//! Retention and DeleteRecords advance the log starts while klamm reads them.

use std::thread;
use std::time::Duration;

use crate::operator::{GAP, Operator};
use crate::topic::{Topic, age_of_day};
use crate::{Fixture, RETENTION_MS};

const REPLICAS: [&[i32]; 4] = [&[1, 2, 3], &[1, 3, 2], &[1, 2, 3], &[1, 3, 2]];
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// For each limit, this many checks must begin while a successor starts later.
const SAMPLES: usize = 10;

pub(crate) fn retention(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    let segments = [("segment.ms", "9000"), ("segment.jitter.ms", "6000")];
    let size_limit = [segments[0], segments[1], ("retention.bytes", "700")];
    let by_time = Topic::create(cluster, "by-time", &REPLICAS, &segments);
    let by_size = Topic::create(cluster, "by-size", &REPLICAS, &size_limit);
    let purged = Topic::create(cluster, "purged", &REPLICAS[..2], &[]);

    // One of these expires every two seconds, for three minutes.
    let expiring: Vec<_> = (0..90).map(|index| RETENTION_MS - index * 2_000).collect();
    by_time.write(&expiring);
    by_time.write(&[age_of_day(1)]);

    let operator = Operator::new(cluster);
    thread::scope(|scope| {
        let checks = scope.spawn(|| {
            let mut samples = [0; 2];
            cluster.wait("checks beside later log starts", || {
                for (count, topic) in samples.iter_mut().zip([&by_time, &by_size]) {
                    *count += usize::from(topic.later_successors() > 0);
                }
                let output = operator.run("klamm check --stop 1 --strict", 0);
                assert!(!output.contains(GAP), "{output}");
                samples.iter().all(|&count| count >= SAMPLES)
            });
        });

        while !checks.is_finished() {
            for topic in [&by_time, &by_size, &purged] {
                topic.write(&[0]);
            }
            for partition in purged.partitions() {
                purged.delete_records(&partition, purged.end(&partition) - 1);
            }
            thread::sleep(WRITE_INTERVAL);
        }
        checks.join().unwrap();
    });
    assert!(purged.start(2, &purged.partitions()[0]) > 0);

    for topic in [&by_time, &by_size, &purged] {
        topic.prefer_latest_follower();
    }
    let retained = by_time.count_younger_than(age_of_day(2));
    for output in operator.check_and_elect() {
        assert!(!output.contains(GAP), "{output}");
    }
    assert_eq!(by_time.count_younger_than(age_of_day(2)), retained);
}
