use super::ViolationKind::{Duplicated, Failed, Foreign, Lost, Reordered};
use super::*;

const PARTITION: Partition = Partition {
    topic: Topic::Retained,
    index: 0,
};

/// Returns a history in which record N was sent N minutes after the first, acknowledged at offset N
/// 30 seconds later, and `event` completed after the given number of seconds.
fn history(client: Client, event: Option<(u64, EventKind)>) -> History {
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    let sent = (0..3).map(|number| Sent {
        client,
        partition: PARTITION,
        at: after(60 * number),
        outcome: Some((after(60 * number + 30), Ok(number as i64))),
    });
    let event = event.map(|(seconds, kind)| Event {
        partition: PARTITION,
        kind,
        completed: after(seconds),
    });
    History {
        sent: sent.collect(),
        events: Vec::from_iter(event),
    }
}

fn check(history: &History, start_offset: i64, numbers: &[usize]) -> Vec<ViolationKind> {
    let log = (start_offset..).zip(numbers.iter().copied()).collect();
    let logs = Logs::from([(history.sent[0].partition, log)]);
    let began = Instant::now() + Duration::from_secs(3_600);
    let found = violations(history, 1, &logs, began);
    found.into_iter().map(|violation| violation.kind).collect()
}

#[test]
fn missing_and_misplaced_records_are_reported_as_lost() {
    for client in Client::ALL {
        let history = history(client, None);
        assert_eq!(check(&history, 0, &[0, 1, 2]), []);
        assert_eq!(check(&history, 1, &[1, 2]), [Lost(0)]);
        assert_eq!(check(&history, 0, &[0, 2]), [Lost(1), Lost(2)]);
    }
}

#[test]
fn only_the_idempotent_producer_must_not_duplicate_or_reorder() {
    let (java, librdkafka) = (
        history(Client::Java, None),
        history(Client::Librdkafka, None),
    );
    assert_eq!(check(&java, 0, &[0, 1, 2, 1]), [Duplicated(3)]);
    assert_eq!(check(&java, 0, &[0, 2, 1])[0], Reordered(2));
    assert_eq!(check(&librdkafka, 0, &[0, 1, 2, 1]), []);
}

#[test]
fn delete_records_permits_loss_only_below_its_offset() {
    let history = history(
        Client::Java,
        Some((170, EventKind::RecordsDeleted { below: 1 })),
    );
    assert_eq!(check(&history, 2, &[2]), [Lost(1)]);
}

#[test]
fn unclean_election_permits_loss_only_of_records_acknowledged_before_it() {
    let history = history(Client::Java, Some((70, EventKind::UncleanElection)));
    assert_eq!(check(&history, 2, &[2]), [Lost(1)]);
}

#[test]
fn recreated_topic_has_no_old_records_and_all_new_ones() {
    let began = Instant::now() + Duration::from_secs(65);
    let history = history(Client::Java, Some((70, EventKind::Recreated { began })));
    assert_eq!(check(&history, 2, &[2]), []);
    assert_eq!(check(&history, 0, &[0, 1]), [Foreign(0), Lost(2)]);
}

#[test]
fn retention_permits_loss_only_of_expired_records() {
    let mut history = history(Client::Java, None);
    for sent in &mut history.sent {
        sent.partition.topic = Topic::Expiring;
    }
    history.sent[0].at -= 2 * RETENTION;
    assert_eq!(check(&history, 2, &[2]), [Lost(1)]);
}

#[test]
fn failed_java_send_is_a_violation() {
    let mut history = history(Client::Java, None);
    history.complete(2, Err("TimeoutException".into()));
    assert_eq!(
        check(&history, 0, &[0, 1]),
        [Failed("TimeoutException".into())]
    );
}

#[test]
fn failed_first_send_to_a_recreated_topic_is_not_a_violation() {
    let began = Instant::now();
    let mut history = history(Client::Java, Some((100, EventKind::Recreated { began })));
    history.complete(2, Err("TimeoutException".into()));
    assert_eq!(check(&history, 0, &[]), []);
}
