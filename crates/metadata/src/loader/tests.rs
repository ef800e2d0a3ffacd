use klamm_protocol::data::metadata::*;

use super::*;

fn producer_ids(next_producer_id: i64) -> Record {
    ProducerIdsRecord {
        next_producer_id,
        ..Default::default()
    }
    .into()
}

#[test]
fn metadata_transaction_records_are_applied_on_commit_and_discarded_on_abort() {
    let mut loader = Loader::default();
    loader.apply(producer_ids(1)).unwrap();
    loader
        .apply(BeginTransactionRecord::default().into())
        .unwrap();
    loader.apply(producer_ids(2)).unwrap();
    assert!(loader.in_transaction());
    assert_eq!(loader.image().next_producer_id(), 1);
    loader
        .apply(EndTransactionRecord::default().into())
        .unwrap();
    assert_eq!(loader.image().next_producer_id(), 2);
    loader
        .apply(BeginTransactionRecord::default().into())
        .unwrap();
    loader.apply(producer_ids(3)).unwrap();
    loader
        .apply(AbortTransactionRecord::default().into())
        .unwrap();
    assert!(!loader.in_transaction());
    assert_eq!(loader.into_image().next_producer_id(), 2);
}

#[test]
fn out_of_order_metadata_transaction_markers_are_rejected() {
    let mut loader = Loader::default();
    let end = Record::from(EndTransactionRecord::default());
    let abort = Record::from(AbortTransactionRecord::default());
    let begin = Record::from(BeginTransactionRecord::default());
    let out_of_place = |name| Err(ApplyError::Transaction(name));
    assert_eq!(loader.apply(end), out_of_place("EndTransactionRecord"));
    assert_eq!(loader.apply(abort), out_of_place("AbortTransactionRecord"));
    loader.apply(begin.clone()).unwrap();
    assert_eq!(loader.apply(begin), out_of_place("BeginTransactionRecord"));
    assert!(loader.in_transaction());
}

#[test]
fn nested_bootstrap_transaction_written_by_earlier_releases_is_accepted() {
    let begin = |name: &str| {
        Record::from(BeginTransactionRecord {
            name: Some(name.into()),
            ..Default::default()
        })
    };
    let end = || Record::from(EndTransactionRecord::default());
    let nested = [
        begin("klamm"),
        begin("Bootstrap records"),
        producer_ids(1),
        end(),
        end(),
    ];
    // A crash can leave any prefix, which the next controller aborts before it bootstraps again.
    for written in 0..nested.len() {
        let mut loader = Loader::default();
        let abort = (written > 0).then(|| Record::from(AbortTransactionRecord::default()));
        for record in nested[..written].iter().chain(&abort).chain(&nested) {
            assert_eq!(loader.image().next_producer_id(), 0);
            loader.apply(record.clone()).unwrap();
        }
        assert!(!loader.in_transaction());
        assert_eq!(loader.image().next_producer_id(), 1);
    }
}
