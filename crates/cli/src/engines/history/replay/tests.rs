use clap::Parser;
use klamm_protocol::Uuid;
use klamm_protocol::data::metadata::*;
use serde_json::{Value, json};

use super::super::cause::Cause::{self, *};
use super::super::cause::{FENCE, UNFENCE};
use super::{Filter, History, Image, Record, Replay, Source, Timestamp};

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
    history_after(&[], flags, records)
}

/// Like [`history`], from a snapshot that also contains `snapshot`.
fn history_after(snapshot: &[Record], flags: &str, records: &[Record]) -> History {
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
    for record in brokers.iter().chain([&topic, &partition]).chain(snapshot) {
        image.apply(record).unwrap();
    }
    let flags = Flags::parse_from(format!("history {flags}").split_whitespace());
    let mut replay = Replay::new(image, 0, &flags.filter);
    for (offset, record) in (0..).zip(records.iter().cloned()) {
        let time = Timestamp::from_second(offset).unwrap();
        replay.advance(offset, time, Some(record)).unwrap();
    }
    replay.finish(Source::Directory, Timestamp::UNIX_EPOCH)
}

fn causes(records: &[Record]) -> Vec<Cause> {
    let changes = history("", records).changes;
    changes.iter().map(|change| change.cause).collect()
}

fn offsets(flags: &str, records: &[Record]) -> Vec<i64> {
    let changes = history(flags, records).changes;
    changes.iter().map(|change| change.offset).collect()
}

fn summary(history: &History) -> Value {
    serde_json::to_value(&history.summary).unwrap()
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

fn unclean(leader: i32) -> Record {
    let mut election = change(leader, &[leader]);
    election.leader_recovery_state = 1;
    election.into()
}

fn fencing(broker_id: i32, fenced: i8) -> Record {
    record!(BrokerRegistrationChangeRecord { broker_id, fenced })
}

#[test]
fn history_infers_the_failover_cause_from_the_next_record_in_the_metadata_log() {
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
fn failover_is_attributed_to_controlled_shutdown_not_later_fencing() {
    let shutdown = record!(BrokerRegistrationChangeRecord {
        broker_id: 1,
        in_controlled_shutdown: 1
    });
    let records = [shutdown, elect(2, &[2]), fencing(1, FENCE)];
    assert_eq!(causes(&records), [ControlledShutdown]);
}

#[test]
fn failover_cause_is_unknown_unless_the_next_metadata_record_explains_it() {
    for records in [
        &[elect(2, &[2])][..],
        &[elect(2, &[2]), fencing(3, FENCE)],
        &[elect(2, &[2]), fencing(1, UNFENCE)],
        &[elect(2, &[2]), record!(NoOpRecord {}), fencing(1, FENCE)],
        &[elect(2, &[1, 2]), fencing(1, FENCE)],
    ] {
        assert_eq!(
            causes(records),
            [Unknown],
            "failover cause must be unknown for {records:?}"
        );
    }
}

#[test]
fn history_reports_a_preferred_election_as_such_even_if_a_broker_is_fenced_next() {
    let records = [
        elect(2, &[1, 2]),
        fencing(1, UNFENCE),
        elect(1, &[1, 2]),
        fencing(2, FENCE),
    ];
    assert_eq!(causes(&records), [Unknown, PreferredElection]);
}

#[test]
fn history_reports_why_an_offline_partition_regained_a_leader() {
    for (broker, election, cause) in [
        (1, elect(1, &[1]), BrokerUnfenced),
        (3, elect(1, &[1]), Unknown),
        (3, unclean(3), UncleanElection),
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
fn history_does_not_report_a_leader_change_by_reassignment_as_an_unclean_election() {
    let mut completion = change(3, &[3]);
    completion.replicas = completion.isr.clone();
    let change = &history("", &[completion.into()]).changes[0];
    assert_eq!((change.cause, change.unclean), (Reassignment, false));
}

#[test]
fn history_lists_topic_deletion_but_not_a_leader_epoch_bump() {
    let records = [
        elect(1, &[1]),
        record!(RemoveTopicRecord { topic_id: TOPIC_ID }),
    ];
    assert_eq!(causes(&records), [Deleted]);
}

#[test]
fn history_reports_broker_hung_as_the_cause_when_a_hung_broker_is_fenced() {
    let name = Some(klamm_controller::runtime::HUNG_BROKER_TRANSACTION.into());
    let records = [
        record!(BeginTransactionRecord { name }),
        elect(2, &[2]),
        fencing(1, FENCE),
        record!(EndTransactionRecord {}),
        elect(-1, &[2]),
        fencing(2, FENCE),
    ];
    assert_eq!(causes(&records), [BrokerHung, BrokerFenced]);
}

#[test]
fn history_includes_only_committed_metadata_transactions() {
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
fn leader_change_history_is_filtered_by_topic_partition_broker_and_time() {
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
        assert_eq!(
            offsets(flags, &records),
            expected,
            "wrong leader changes listed with {flags}"
        );
    }
    // Evidence outside the time range still counts.
    let latest = history("--limit 1 --until 1970-01-01T00:00:03Z", &records);
    assert_eq!((latest.omitted, latest.changes[0].cause), (2, BrokerFenced));
}

/// Broker 3 joins the ISR, falls behind, joins again and is fenced. Then broker 2 is reassigned.
fn isr_changes() -> [Record; 8] {
    let mut reassignment = change(1, &[1]);
    reassignment.replicas = Some([1, 3][..].into());
    [
        elect(1, &[1, 2, 3]),
        elect(1, &[1, 2]),
        elect(1, &[1, 2, 3]),
        elect(1, &[1, 2]),
        fencing(3, FENCE),
        elect(1, &[2, 1]),
        reassignment.into(),
        record!(NoOpRecord {}),
    ]
}

#[test]
fn history_lists_isr_changes_only_with_the_isr_flag_or_an_isr_cause_filter() {
    let records = isr_changes();
    assert_eq!(causes(&records), []);
    let changes = history("--isr", &records).changes;
    let listed = changes
        .iter()
        .map(|c| json!([c.cause, c.isr_added, c.isr_removed]));
    let expected = json!([
        ["isr_expand", [3], []],
        ["isr_shrink", [], [3]],
        ["isr_expand", [3], []],
        ["broker_fenced", [], [3]],
        ["reassignment", [], [2]],
    ]);
    assert_eq!(Value::from_iter(listed), expected);
    assert_eq!(offsets("--isr --broker 2", &records), [6]);
    assert_eq!(offsets("--isr --broker 1", &records), [0; 0]);
    assert_eq!(offsets("--cause isr_shrink", &records), [1]);
}

#[test]
fn history_applies_the_cause_filter_before_the_limit_flag() {
    let records = [
        elect(2, &[2]),
        fencing(1, FENCE),
        unclean(3),
        record!(RegisterBrokerRecord { broker_id: 2 }),
        elect(-1, &[3]),
    ];
    for (flags, expected) in [
        ("--cause broker_fenced --limit 1", &[0][..]),
        ("--cause unknown", &[4]),
        ("--cause broker_restarted,broker_fenced", &[0, 2]),
        ("--cause unclean_election", &[2]),
    ] {
        assert_eq!(
            offsets(flags, &records),
            expected,
            "wrong leader changes listed with {flags}"
        );
        assert_eq!(
            history(flags, &records).omitted,
            0,
            "history must not truncate its list with {flags}"
        );
        assert_eq!(history(flags, &records).summary.unclean_elections, 1);
    }
}

#[test]
fn history_summary_ranks_brokers_by_how_often_they_left_an_isr() {
    let records = [&[elect(1, &[1]), elect(1, &[1, 2])], &isr_changes()[..]].concat();
    let expected = json!([
        {"broker": 3, "count": 2, "shrinks": 1},
        {"broker": 2, "count": 1, "shrinks": 1},
    ]);
    for flags in ["", "--isr --limit 1", "--broker 1 --cause created"] {
        let summary = summary(&history(flags, &records));
        assert_eq!(
            summary["isr_departures"], expected,
            "wrong ISR removal counts with {flags}"
        );
    }
    for flags in ["--topic other", "--since 1970-01-01T00:00:06Z"] {
        assert_eq!(history(flags, &records).summary.isr_departures, []);
    }
}

#[test]
fn history_counts_overlapping_partition_outages_once_in_the_total_leaderless_time() {
    let leaderless = record!(PartitionRecord {
        topic_id: TOPIC_ID,
        partition_id: 1,
        replicas: (1..=1).collect(),
        isr: (1..=1).collect(),
        leader: -1
    });
    let mut recovery = change(1, &[1]);
    recovery.partition_id = 1;
    // Partition 1 has no leader from 0 s to 2 s; partition 0 from 1 s to 4 s, and from 5 s on.
    let mut records = vec![record!(NoOpRecord {}); 7];
    records[1] = elect(-1, &[1]);
    records[2] = recovery.into();
    records[4] = elect(1, &[1]);
    records[5] = elect(-1, &[1]);
    let totals = |flags: &str, records: &[Record]| {
        let history = history_after(std::slice::from_ref(&leaderless), flags, records);
        let total = history.summary.leaderless;
        let longest = total.longest.map(|p| (p.partition, p.duration_ms));
        (total.time_ms, total.periods, total.ongoing, longest)
    };
    for (flags, expected) in [
        ("--limit 1", (5_000, 3, 1, Some((0, 3_000)))),
        ("--partition 1", (2_000, 1, 0, Some((1, 2_000)))),
        (
            "--since 1970-01-01T00:00:03Z",
            (2_000, 2, 1, Some((0, 1_000))),
        ),
        (
            "--until 1970-01-01T00:00:03Z",
            (3_000, 2, 1, Some((1, 2_000))),
        ),
        ("--since 1970-01-02", (0, 1, 1, Some((0, 0)))),
        ("--until 1969-12-31", (0, 0, 0, None)),
    ] {
        assert_eq!(
            totals(flags, &records),
            expected,
            "wrong leaderless time totals with {flags}"
        );
    }
    records[5] = record!(RemoveTopicRecord { topic_id: TOPIC_ID });
    assert_eq!(totals("", &records), (4_000, 2, 0, Some((0, 3_000))));
}
