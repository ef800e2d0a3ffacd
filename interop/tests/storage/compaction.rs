//! Logs that Apache Kafka wrote and klamm compacted.

use std::ops::ControlFlow;
use std::path::Path;

use klamm_log::{
    CleanerCheckpoint, CompactionPolicy, OsDir, PartitionDirs, PartitionOffset, Recover,
};

use crate::reads::{batches, open};
use crate::{Context, copy_of, transactions};

const COMPACTED_TOPICS: [&str; 3] = ["orders", "__consumer_offsets", "__transaction_state"];

/// Compacts the logs of a data directory, and returns the names of their directories.
pub(crate) fn compact_all(data: &Path) -> Vec<String> {
    let (mut compacted, mut checkpoint) = (Vec::new(), Vec::new());
    let mut names = PartitionDirs::of(data).list().unwrap();
    names.retain(|name| COMPACTED_TOPICS.contains(&&*name.topic));
    for name in names {
        let (mut log, _) = open(&data.join(name.name()), Recover::All);
        let last_stable = transactions::replay(&mut log)
            .first_unstable()
            .unwrap_or(log.end());
        log.roll().unwrap();
        let pass = log.plan_compaction(&CompactionPolicy::default(), log.start(), last_stable, 0);
        let Some(mut pass) = pass.unwrap() else {
            continue;
        };
        while let Some(cleaned) = pass
            .clean_next(1 << 20, &mut |_| ControlFlow::Continue(()))
            .unwrap()
        {
            assert!(log.swap_in(&mut pass, cleaned).unwrap());
        }
        compacted.push(name.name());
        checkpoint.push(PartitionOffset {
            topic: name.topic,
            partition: name.partition,
            offset: pass.cleaned_to().unwrap(),
        });
    }
    CleanerCheckpoint::write(&*OsDir::open(data).unwrap(), &checkpoint).unwrap();
    compacted
}

/// Apache Kafka's dump tool decodes every record that compaction retains.
pub(crate) fn apache_reads_compacted_logs(context: &mut Context) {
    let [original, copy] = [(); 2].map(|()| copy_of(context.stopped.path()));
    let names = compact_all(copy.path());
    let records = |data: &Path| -> usize {
        names
            .iter()
            .flat_map(|name| batches(&open(&data.join(name), Recover::All).0))
            .map(|batch| batch.header().record_count as usize)
            .sum()
    };
    assert!(records(copy.path()) < records(original.path()));
    let files = Vec::from_iter(
        names
            .iter()
            .map(|name| format!("{}/{name}/{:020}.log", copy.path().display(), 0)),
    );
    let (status, text) = context.cluster.offline_tool(
        "DumpLogSegments",
        &["--deep-iteration", "--files", &files.join(",")],
    );
    assert!(status == 0 && !text.contains("isvalid: false"), "{text}");
    assert_eq!(
        text.matches("| offset:").count(),
        records(copy.path()),
        "{text}"
    );
    assert!(
        text.contains("deleteHorizonMs: OptionalLong[86400000]"),
        "{text}"
    );
}
