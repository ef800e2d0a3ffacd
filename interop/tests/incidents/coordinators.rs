//! Consumers that stop while replication works.

use std::time::Duration;

use klamm_protocol::records::BatchOptions;

use crate::clients::batch;
use crate::site::{OFFSETS, ORDERS, Site};

/// The key of group c's offset, and the same with a length that exceeds the record.
const KEYS: [&[u8]; 2] = [b"\0\x01c\0\x06orders", b"\x7f\x01c\0\x06orders"];

pub(crate) fn load_fails(site: &Site) {
    site.overwrite(2, OFFSETS, KEYS[0], KEYS[1]);
    site.reorder(OFFSETS, &[&[2, 1, 3]]);
    let mut elect = site.klamm("elect --all-topic-partitions --pace --strict");
    let elected = elect.output().unwrap();
    assert_eq!(site.clients.stopped_groups(), ["c"], "{elected:?}");
    assert_eq!(site.log_contains("Failed to load"), Some(2));
    let mut steps = site.diagnose(&["coordinator_dead 2"]);
    steps.run("Let other replicas load these groups", "transfer");
    site.assert_healthy();
    steps.take("Search the log of broker 2 for \"Failed to load\"");
    site.overwrite(2, OFFSETS, KEYS[1], KEYS[0]);
    assert_eq!(elected.status.code(), Some(1), "{elected:?}");

    let (_, groups) = site.tool("GroupsCommand", &["--list"]);
    assert!(
        groups.contains("Classic") && !groups.contains("klamm-probe"),
        "{groups}"
    );
}

/// `check` does not detect this. The incident guide says so, and has these two commands.
pub(crate) fn transaction_hangs(site: &Site) {
    let start = site.clients.last_stable_offset();
    let options = BatchOptions {
        producer_id: 777_777,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..Default::default()
    };
    site.clients
        .append(ORDERS, &batch(options, Duration::from_secs(7_200), b"x"));
    site.assert_healthy();
    assert_eq!(site.clients.last_stable_offset(), start);

    let tool = |args: &str| site.tool("TransactionsCommand", &Vec::from_iter(args.split(' ')));
    let (_, found) = tool("find-hanging --broker-id 1");
    assert!(found.contains("777777"), "{found}");
    tool(&format!(
        "abort --topic {ORDERS} --partition 0 --start-offset {start}"
    ));
    site.wait("readable records", || {
        site.clients.last_stable_offset() > start
    });
}
