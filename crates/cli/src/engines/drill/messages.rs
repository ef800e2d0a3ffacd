//! Formats cluster events as progress messages.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::BrokerId;

use super::history::Change;
use super::watch::ClusterEvent;
use crate::ui::table::plural;

/// Maximum number of partitions listed in a line.
const MAX_NAMED: usize = 10;
/// The maximum number of partitions for which a progress message shows individual durations. More
/// would not fit in 80 columns.
const MAX_TIMED: usize = 4;

/// Formats events, remembering when each outage began in order to report its duration.
#[derive(Debug, Default)]
pub(crate) struct EventFormatter {
    leaderless: BTreeMap<usize, Duration>,
    away: BTreeMap<BrokerId, Duration>,
    silent: Option<Duration>,
}

impl EventFormatter {
    /// Returns the event's time and its message lines.
    pub(crate) fn format(&mut self, event: &ClusterEvent) -> (Duration, Vec<String>) {
        match event {
            ClusterEvent::Changed { at, changes } => (*at, self.changed(*at, changes)),
            ClusterEvent::Unreachable { at, why } => {
                self.silent = Some(*at);
                (*at, vec![format!("the cluster is unreachable: {why}")])
            }
            ClusterEvent::Reachable { at } => {
                let since = self.silent.take().unwrap_or(*at);
                let after = format_duration(at.saturating_sub(since));
                (
                    *at,
                    vec![format!("the cluster is reachable again after {after}")],
                )
            }
        }
    }

    fn changed(&mut self, at: Duration, changes: &[Change]) -> Vec<String> {
        let mut lines = Vec::new();
        let mut lost = Vec::new();
        let mut again = Vec::new();
        let mut moved: BTreeMap<(BrokerId, BrokerId), usize> = BTreeMap::new();
        let mut in_sync = None;
        for change in changes {
            match *change {
                Change::Broker { id, is_online } => lines.push(self.broker(at, id, is_online)),
                Change::Leader {
                    partition,
                    before,
                    leader,
                } => match (before, leader) {
                    (_, None) => {
                        self.leaderless.insert(partition, at);
                        lost.push(partition);
                    }
                    (Some(before), Some(leader)) => {
                        *moved.entry((before, leader)).or_default() += 1;
                    }
                    (None, Some(_)) => {
                        let since = self.leaderless.remove(&partition).unwrap_or(at);
                        again.push((partition, at.saturating_sub(since)));
                    }
                },
                Change::OutOfSync { before: 0, now } => {
                    let has = if now == 1 { "has" } else { "have" };
                    in_sync = Some(format!(
                        "{} {has} replicas out of sync",
                        plural(now, "partition")
                    ));
                }
                Change::OutOfSync { now: 0, .. } => {
                    in_sync = Some("all replicas are in sync".to_owned());
                }
                Change::OutOfSync { .. } => {}
            }
        }
        lines.extend(without_leader(&lost));
        lines.extend(with_leader(&again));
        lines.extend(with_others(&moved));
        lines.extend(in_sync);
        lines
    }

    fn broker(&mut self, at: Duration, id: BrokerId, is_online: bool) -> String {
        if !is_online {
            self.away.insert(id, at);
            return format!("broker {id} is offline");
        }
        match self.away.remove(&id) {
            Some(since) => {
                let after = format_duration(at.saturating_sub(since));
                format!("broker {id} is back after {after}")
            }
            None => format!("broker {id} joined"),
        }
    }
}

fn without_leader(lost: &[usize]) -> Option<String> {
    let (count, has) = have(lost.len())?;
    Some(format!("{count} {has} no leader: {}", named(lost)))
}

/// Describes the partitions that regained a leader, and how long that took.
pub(crate) fn with_leader(again: &[(usize, Duration)]) -> Option<String> {
    let (count, has) = have(again.len())?;
    let times = timed("after", again)?;
    Some(format!("{count} {has} a leader again{times}"))
}

/// Formats `(partition, duration)` pairs as a suffix for a progress message. Returns `None` if
/// `times` is empty.
///
/// If there are few partitions and their durations differ, each is listed:
/// `0 after 5 ms, 1 after 9 ms`. Otherwise they share one duration or range, such as
/// `after 5 ms to 9 ms`, followed by the partition list. In these examples, `preposition` is
/// "after".
pub(crate) fn timed(preposition: &str, times: &[(usize, Duration)]) -> Option<String> {
    let spans = times.iter().map(|(_, span)| *span);
    let (least, most) = (
        format_duration(spans.clone().min()?),
        format_duration(spans.max()?),
    );
    if least != most && times.len() <= MAX_TIMED {
        let each = times.iter().map(|(partition, span)| {
            format!("{partition} {preposition} {}", format_duration(*span))
        });
        let each: Vec<String> = each.collect();
        return Some(format!(": {}", each.join(", ")));
    }
    let span = match least == most {
        true => most,
        false => format!("{least} to {most}"),
    };
    let partitions: Vec<usize> = times.iter().map(|(partition, _)| *partition).collect();
    Some(format!(" {preposition} {span}: {}", named(&partitions)))
}

fn with_others(moved: &BTreeMap<(BrokerId, BrokerId), usize>) -> Option<String> {
    let (count, has) = have(moved.values().sum())?;
    let moves: Vec<String> = moved
        .iter()
        .map(|((before, leader), count)| format!("{count} from broker {before} to {leader}"))
        .collect();
    Some(format!("{count} {has} a new leader: {}", moves.join(", ")))
}

fn have(count: usize) -> Option<(String, &'static str)> {
    let has = if count == 1 { "has" } else { "have" };
    (count > 0).then(|| (plural(count, "partition"), has))
}

/// Lists up to `MAX_NAMED` partition indexes, followed by "and N more" for the rest.
pub(crate) fn named(partitions: &[usize]) -> String {
    let numbers = partitions.iter().take(MAX_NAMED);
    let numbers: Vec<String> = numbers.map(ToString::to_string).collect();
    let numbers = numbers.join(", ");
    match partitions.len().saturating_sub(MAX_NAMED) {
        0 => numbers,
        more => format!("{numbers} and {more} more"),
    }
}

/// Formats a duration in milliseconds if it is under 10 s, and otherwise in seconds.
pub(crate) fn format_duration(span: Duration) -> String {
    if span < Duration::from_secs(10) {
        format!("{} ms", span.as_millis())
    } else {
        format!("{:.1} s", span.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::history::changes;
    use super::super::snapshot::Snapshot;
    use super::super::snapshot::testing::snapshot;
    use super::*;

    #[test]
    fn failover_drill_prints_broker_leader_and_isr_changes_during_a_broker_restart() {
        let looks = [
            snapshot(20, &[1, 3], &[(-1, 2, 2), (-1, 2, 2), (3, 2, 2)]),
            snapshot(350, &[1, 3], &[(3, 3, 2), (-1, 2, 2), (3, 2, 2)]),
            snapshot(361, &[1, 3], &[(3, 3, 2), (1, 3, 2), (3, 2, 2)]),
            snapshot(12_000, &[1, 2, 3, 4], &[(3, 3, 3), (1, 3, 2), (3, 2, 3)]),
            snapshot(12_010, &[1, 2, 3, 4], &[(2, 4, 3), (2, 4, 3), (3, 2, 3)]),
        ];
        let mut before = snapshot(0, &[1, 2, 3], &[(2, 1, 3), (2, 1, 3), (3, 2, 3)]);
        let mut formatter = EventFormatter::default();
        let mut lines = String::new();
        let mut print_events = |event: &ClusterEvent| {
            let (at, formatted) = formatter.format(event);
            for line in formatted {
                lines.push_str(&format!("{:5} {line}\n", at.as_millis()));
            }
        };
        for look in looks {
            let changes = changes(&before, &look);
            print_events(&ClusterEvent::Changed {
                at: look.at,
                changes,
            });
            before = look;
        }
        let at = Duration::from_millis;
        print_events(&ClusterEvent::Unreachable {
            at: at(20_000),
            why: "connection refused".into(),
        });
        print_events(&ClusterEvent::Reachable { at: at(20_400) });
        expect![[r#"
               20 broker 2 is offline
               20 2 partitions have no leader: 0, 1
               20 3 partitions have replicas out of sync
              350 1 partition has a leader again after 330 ms: 0
              361 1 partition has a leader again after 341 ms: 1
            12000 broker 2 is back after 12.0 s
            12000 broker 4 joined
            12010 2 partitions have a new leader: 1 from broker 1 to 2, 1 from broker 3 to 2
            12010 all replicas are in sync
            20000 the cluster is unreachable: connection refused
            20400 the cluster is reachable again after 400 ms
        "#]]
        .assert_eq(&lines);
    }

    #[test]
    fn leaderless_message_lists_ten_partitions_and_counts_the_rest() {
        let led: Vec<_> = (0..13).map(|_| (1, 1, 3)).collect();
        let lost: Vec<_> = (0..13).map(|_| (-1, 2, 3)).collect();
        let changes = changes(&snapshot(0, &[1], &led), &snapshot(1, &[1], &lost));
        let (_, lines) = EventFormatter::default().format(&ClusterEvent::Changed {
            at: Duration::ZERO,
            changes,
        });
        let line = "13 partitions have no leader: 0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 3 more";
        assert_eq!(lines, [line]);
        assert!(
            super::super::history::changes(&Snapshot::default(), &Snapshot::default()).is_empty()
        );
    }

    #[test]
    fn drill_summarizes_failover_times_as_a_range_if_many_partitions_fail_over() {
        let formatted = |times: &[u64]| {
            let times = times.iter().map(|time| Duration::from_millis(*time));
            let times: Vec<_> = times.enumerate().collect();
            with_leader(&times).unwrap_or_default()
        };
        expect![[r#"

            1 partition has a leader again after 310 ms: 0
            2 partitions have a leader again after 310 ms: 0, 1
            3 partitions have a leader again: 0 after 310 ms, 1 after 9 ms, 2 after 20.0 s
            5 partitions have a leader again after 3 ms to 10 ms: 0, 1, 2, 3, 4
        "#]]
        .assert_eq(
            &[
                formatted(&[]),
                formatted(&[310]),
                formatted(&[310, 310]),
                formatted(&[310, 9, 20_000]),
                formatted(&[3, 4, 7, 10, 9]),
                String::new(),
            ]
            .join("\n"),
        );
    }
}
