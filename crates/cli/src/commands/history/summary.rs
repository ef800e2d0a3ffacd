//! The summary text that the table and the page share.

use jiff::{SignedDuration, Timestamp};

use crate::engines::history::{
    ControllerChanges, Filter, History, IsrDepartures, Outages, Summary,
};
use crate::ui::table::{abridged, plural, printable};

/// The number of brokers that the summary names.
const MAX_BROKERS: usize = 5;
const MAX_CONTROLLER_CHANGES: usize = 3;

/// What the rows under the summary are.
#[derive(Clone, Copy)]
pub(super) enum Listing {
    Changes,
    Events,
}

/// One line of the summary.
pub(super) struct Fact {
    pub(super) name: &'static str,
    pub(super) text: String,
    /// Whether records may have been lost, or a partition was unavailable.
    pub(super) is_bad: bool,
}

/// Counts the matching changes.
pub(super) fn headline(history: &History, filter: &Filter, listing: Listing) -> String {
    let shown = history.changes.len();
    let noun = match filter.shows_isr() {
        true => "leader or ISR change",
        false => "leader change",
    };
    let mut text = plural(shown + history.omitted, noun);
    match listing {
        Listing::Changes if history.omitted > 0 => {
            text += &format!("; showing the latest {shown} (see --limit)");
        }
        Listing::Events if history.events.omitted > 0 => {
            let events = plural(history.events.iter().len(), "event");
            text += &format!("; showing the latest {events} (see --limit)");
        }
        _ => {}
    }
    if filter.selects_brokers() || filter.selects_causes() {
        text += ". The totals cover all brokers and causes";
    }
    text + "."
}

pub(super) fn facts(summary: &Summary) -> Vec<Fact> {
    let below_min_isr = summary.below_min_isr.as_ref();
    let mut facts = vec![
        Fact {
            name: "Unclean elections",
            text: match summary.unclean_elections {
                0 => "none".to_owned(),
                count => format!(
                    "{count} in {} (list with --cause unclean_election)",
                    topics(&summary.unclean_election_topics)
                ),
            },
            is_bad: summary.unclean_elections > 0,
        },
        Fact {
            name: "Leaderless time",
            text: outages(&summary.leaderless, "leaderless"),
            is_bad: summary.leaderless.periods > 0,
        },
        Fact {
            name: "Time below min ISR",
            text: min_isr_outages(below_min_isr, &summary.unknown_min_isr_topics),
            is_bad: below_min_isr.is_some_and(|outages| outages.periods > 0),
        },
    ];
    if !summary.unknown_min_isr_topics.is_empty() {
        let mut text = outages(&summary.single_replica, "affected");
        if summary.single_replica.periods > 0 {
            text += "; with a min ISR above 1, acks=all writes failed";
        }
        facts.push(Fact {
            name: "Time with one in-sync replica",
            text,
            is_bad: false,
        });
    }
    if !summary.failed_brokers.is_empty() {
        let brokers = abridged(&summary.failed_brokers, MAX_BROKERS);
        let noun = match summary.failed_brokers.len() {
            1 => "broker",
            _ => "brokers",
        };
        facts.push(Fact {
            name: "Detection time",
            text: format!("not in the log; if {noun} {brokers} crashed, it adds to these times"),
            is_bad: false,
        });
    }
    facts.extend([
        Fact {
            name: "Controller changes",
            text: controller_changes(&summary.controller_changes),
            is_bad: false,
        },
        Fact {
            name: "ISR departures",
            text: departures(&summary.isr_departures),
            is_bad: false,
        },
    ]);
    facts
}

/// Describes the part of the log that was read, and the time range of the report.
pub(super) fn extent(history: &History) -> Vec<String> {
    let log = &history.log;
    let at = |time: Option<Timestamp>| time.map_or(String::new(), |time| format!(" ({time:.0})"));
    let mut sentences = vec![format!(
        "The retained log begins at offset {}{}; read up to offset {}{}.",
        log.start_offset,
        at(log.start_time),
        log.end_offset,
        at(log.end_time),
    )];
    sentences.extend(time_range(history).map(|range| format!("This report covers {range}.")));
    sentences
}

pub(super) fn time_range(history: &History) -> Option<String> {
    let (start, end) = (history.range.start_time?, history.range.end_time?);
    Some(format!("{start:.0} to {end:.0} (UTC)"))
}

/// `state` describes a partition whose outage has not ended.
fn outages(outages: &Outages, state: &str) -> String {
    let Some(longest) = &outages.longest else {
        return "none".to_owned();
    };
    let mut text = format!(
        "{} in {} of {}; the longest was {} ({}-{} from {:.0})",
        duration(outages.time_ms),
        plural(outages.periods, "partition outage"),
        topics(&outages.topics),
        duration(longest.duration_ms),
        printable(&longest.topic),
        longest.partition,
        longest.start_time,
    );
    if outages.ongoing > 0 {
        let partitions = plural(outages.ongoing, "partition");
        text += &format!("; {partitions} still {state}");
    }
    text
}

fn min_isr_outages(known: Option<&Outages>, unknown_topics: &[String]) -> String {
    let known = known.map(|known| outages(known, "below"));
    let unknown = (!unknown_topics.is_empty()).then(|| {
        let topics = topics(unknown_topics);
        format!("unknown for {topics}, whose min ISR is not in the log")
    });
    Vec::from_iter(known.into_iter().chain(unknown)).join("; ")
}

fn topics(names: &[String]) -> String {
    printable(&names.join(", ")).into_owned()
}

fn controller_changes(changes: &ControllerChanges) -> String {
    if changes.count == 0 {
        return "none".to_owned();
    }
    let skipped = changes.latest.len().saturating_sub(MAX_CONTROLLER_CHANGES);
    let latest = changes.latest.iter().skip(skipped).map(|change| {
        let text = format!("to {} at {:.0}", change.controller, change.time);
        match change.gap_ms {
            Some(millis) => format!("{text} after a gap of {}", duration(millis)),
            None => text,
        }
    });
    let prefix = if skipped > 0 { "the latest " } else { "" };
    let latest = Vec::from_iter(latest).join(", ");
    format!("{} ({prefix}{latest})", changes.count)
}

fn departures(brokers: &[IsrDepartures]) -> String {
    if brokers.is_empty() {
        return "none".to_owned();
    }
    let describe = |departures: &IsrDepartures| {
        let text = format!("{} by broker {}", departures.count, departures.broker);
        match departures.shrinks {
            0 => text,
            shrinks => format!("{text} ({shrinks} while active)"),
        }
    };
    let mut parts = Vec::from_iter(brokers.iter().take(MAX_BROKERS).map(describe));
    if let Some(others @ [_, ..]) = brokers.get(MAX_BROKERS..) {
        let count: usize = others.iter().map(|departures| departures.count).sum();
        let others = plural(others.len(), "other broker");
        parts.push(format!("{count} by {others}"));
    }
    parts.join(", ")
}

/// Formats milliseconds as `350ms`, `9.1s` or `1h 2m 3s`.
pub(super) fn duration(millis: i64) -> String {
    match millis {
        ..1_000 => format!("{millis}ms"),
        1_000..60_000 => format!("{:.1}s", millis as f64 / 1e3),
        _ => format!("{:#}", SignedDuration::from_secs(millis / 1_000)),
    }
}
