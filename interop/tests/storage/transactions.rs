//! Transaction indexes and producer state, compared with Apache Kafka's.

use klamm_log::{Log, Recover};
use klamm_replica::Producers;

use crate::reads::{batches, open};
use crate::{Context, copy_of, files, partitions};

/// Rebuilds a log's transaction index from its batches, and returns the producer state.
pub(crate) fn replay(log: &mut Log) -> Producers {
    let mut producers = Producers::new(log.start());
    log.truncate_transaction_index(log.start()).unwrap();
    for batch in batches(log) {
        if let Some(aborted) = producers.apply(&batch).unwrap() {
            log.index_aborted_transaction(&aborted).unwrap();
        }
    }
    producers.high_watermark(log.end());
    producers
}

/// From the batches alone, klamm derives the same index bytes and snapshots as Apache Kafka.
pub(crate) fn rebuilt_state_matches(context: &mut Context) {
    const INDEX: &str = "00000000000000000000.txnindex";
    let (mut indexes, mut snapshots) = (0, 0);
    for original in partitions(context.stopped.path()) {
        let copy = copy_of(&original);
        let has_index = std::fs::remove_file(copy.path().join(INDEX)).is_ok();
        let (mut log, _) = open(copy.path(), Recover::All);
        let producers = replay(&mut log);
        assert_eq!(copy.path().join(INDEX).exists(), has_index, "{original:?}");
        if has_index {
            files::same(&original, copy.path(), INDEX);
            indexes += 1;
        }
        if let Some(bytes) = log.read_producer_snapshot(log.end()).unwrap() {
            // Apache Kafka writes the producers in hash order.
            let decode = |bytes| Producers::from_snapshot(&bytes, log.end()).unwrap();
            assert_eq!(
                decode(producers.to_snapshot().unwrap()),
                decode(bytes),
                "{original:?}"
            );
            snapshots += 1;
        }
    }
    assert!(
        indexes > 0 && snapshots > 0,
        "expected transaction indexes and producer snapshots, found {indexes} and {snapshots}"
    );
}
