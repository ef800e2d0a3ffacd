use clap::Parser;
use klamm_protocol::Uuid;
use klamm_protocol::data::metadata::*;

use super::super::cause::{FENCE, UNFENCE};
use super::Cause::*;
use super::{Cause, Entry, Filter, History, Image, Record, Replay, Timestamp};

const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);

/// A record whose other fields have their defaults.
macro_rules! record {
    ($kind:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        Record::from($kind { $($field $(: $value)?,)* ..Default::default() })
    };
}

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    filter: Filter,
}

/// Replays `records`, one per second, on a partition with replicas 1, 2, 3, ISR 1, 2 and leader 1.
fn history(flags: &str, records: &[Record]) -> History {
    let brokers = [1, 2, 3].map(|broker_id| {
        record!(RegisterBrokerRecord {
            broker_id,
            fenced: false
        })
    });
    let topic = record!(TopicRecord {
        name: "orders".into(),
        topic_id: TOPIC_ID
    });
    let partition = record!(PartitionRecord {
        topic_id: TOPIC_ID,
        partition_id: 0,
        replicas: (1..=3).collect(),
        isr: (1..=2).collect(),
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0
    });
    let mut image = Image::new();
    for record in brokers.iter().chain([&topic, &partition]) {
        image.apply(record).unwrap();
    }
    let flags = Flags::parse_from(format!("history {flags}").split_whitespace());
    let mut replay = Replay::new(image, 0, &flags.filter);
    for (offset, record) in (0..).zip(records.iter().cloned()) {
        let time = Timestamp::from_second(offset).unwrap();
        replay
            .push(Entry {
                offset,
                time,
                record,
            })
            .unwrap();
    }
    replay.finish()
}

fn causes(records: &[Record]) -> Vec<Cause> {
    let changes = history("", records).changes;
    changes.iter().map(|change| change.cause).collect()
}

fn change(leader: i32, isr: &[i32]) -> PartitionChangeRecord {
    PartitionChangeRecord {
        topic_id: TOPIC_ID,
        partition_id: 0,
        leader,
        isr: Some(isr.into()),
        ..Default::default()
    }
}

fn elect(leader: i32, isr: &[i32]) -> Record {
    change(leader, isr).into()
}

fn fencing(broker_id: i32, fenced: i8) -> Record {
    record!(BrokerRegistrationChangeRecord { broker_id, fenced })
}

#[test]
fn following_broker_event_explains_a_failover() {
    let log_dirs = vec![Uuid::from_bytes([9; 16])];
    for (event, cause) in [
        (fencing(1, FENCE), BrokerFenced),
        (record!(FenceBrokerRecord { id: 1 }), BrokerFenced),
        (
            record!(RegisterBrokerRecord { broker_id: 1 }),
            BrokerRestarted,
        ),
        (
            record!(UnregisterBrokerRecord { broker_id: 1 }),
            BrokerUnregistered,
        ),
        (
            record!(BrokerRegistrationChangeRecord {
                broker_id: 1,
                log_dirs
            }),
            LogDirFailure,
        ),
    ] {
        assert_eq!(causes(&[elect(2, &[2]), event]), [cause]);
    }
}

#[test]
fn fencing_after_a_controlled_shutdown_is_not_the_cause() {
    let shutdown = record!(BrokerRegistrationChangeRecord {
        broker_id: 1,
        in_controlled_shutdown: 1
    });
    let records = [shutdown, elect(2, &[2]), fencing(1, FENCE)];
    assert_eq!(causes(&records), [ControlledShutdown]);
}

#[test]
fn cause_is_unknown_without_adjacent_evidence() {
    for records in [
        &[elect(2, &[2])][..],
        &[elect(2, &[2]), fencing(3, FENCE)],
        &[elect(2, &[2]), fencing(1, UNFENCE)],
        &[elect(2, &[2]), record!(NoOpRecord {}), fencing(1, FENCE)],
        &[elect(2, &[1, 2]), fencing(1, FENCE)],
    ] {
        assert_eq!(causes(records), [Unknown], "{records:?}");
    }
}

#[test]
fn preferred_election_is_not_attributed_to_an_adjacent_event() {
    let records = [
        elect(2, &[1, 2]),
        fencing(1, UNFENCE),
        elect(1, &[1, 2]),
        fencing(2, FENCE),
    ];
    assert_eq!(causes(&records), [Unknown, PreferredElection]);
}

#[test]
fn leaderless_partition_recovers_by_unfencing_or_unclean_election() {
    let mut unclean = change(3, &[3]);
    unclean.leader_recovery_state = 1;
    for (broker, election, cause) in [
        (1, elect(1, &[1]), BrokerUnfenced),
        (3, elect(1, &[1]), Unknown),
        (3, unclean.into(), UncleanElection),
    ] {
        let records = [
            elect(-1, &[1]),
            fencing(1, FENCE),
            fencing(broker, UNFENCE),
            election,
        ];
        assert_eq!(causes(&records), [BrokerFenced, cause]);
    }
}

#[test]
fn reassignment_to_a_replica_that_just_caught_up_is_clean() {
    let mut completion = change(3, &[3]);
    completion.replicas = completion.isr.clone();
    let change = &history("", &[completion.into()]).changes[0];
    assert_eq!((change.cause, change.unclean), (Reassignment, false));
}

#[test]
fn deletion_is_a_change_but_an_epoch_bump_is_not() {
    let records = [
        elect(1, &[1]),
        record!(RemoveTopicRecord { topic_id: TOPIC_ID }),
    ];
    assert_eq!(causes(&records), [Deleted]);
}

#[test]
fn only_completed_transactions_count() {
    for (last, expected) in [
        (record!(EndTransactionRecord {}), &[BrokerFenced][..]),
        (record!(AbortTransactionRecord {}), &[]),
        (record!(NoOpRecord {}), &[]),
    ] {
        let begin = record!(BeginTransactionRecord {});
        assert_eq!(
            causes(&[begin, elect(2, &[2]), fencing(1, FENCE), last]),
            expected
        );
    }
}

#[test]
fn filters_select_changes() {
    let records = [
        elect(2, &[2, 3]),
        elect(3, &[1, 3]),
        elect(1, &[1]),
        fencing(3, FENCE),
    ];
    for (flags, expected) in [
        ("--topic ord* --partition 0,1", &[0, 1, 2][..]),
        ("--topic order", &[]),
        ("--partition 1", &[]),
        ("--broker 1", &[0, 2]),
        (
            "--since 1970-01-01T00:00:01Z --until 1970-01-01T00:00:02Z",
            &[1],
        ),
        ("--limit 2", &[1, 2]),
    ] {
        let changes = history(flags, &records).changes;
        let offsets: Vec<i64> = changes.iter().map(|change| change.offset).collect();
        assert_eq!(offsets, expected, "{flags}");
    }
    // Evidence outside the time range still counts.
    let latest = history("--limit 1 --until 1970-01-01T00:00:03Z", &records);
    assert_eq!((latest.omitted, latest.changes[0].cause), (2, BrokerFenced));
}
