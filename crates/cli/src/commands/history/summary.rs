//! The summary text that the table and the page share.

use jiff::{SignedDuration, Timestamp};

use crate::engines::history::{Filter, History, IsrDepartures, Leaderless};
use crate::ui::table::{plural, printable};

/// The number of brokers that the summary names.
const MAX_BROKERS: usize = 5;

/// One line of the summary.
pub(super) struct Fact {
    pub(super) name: &'static str,
    pub(super) text: String,
    /// Whether records may have been lost, or a partition was unavailable.
    pub(super) is_bad: bool,
}

/// Counts the matching changes.
pub(super) fn headline(history: &History, filter: &Filter) -> String {
    let shown = history.changes.len();
    let noun = match filter.shows_isr() {
        true => "leader or ISR change",
        false => "leader change",
    };
    let mut text = plural(shown + history.omitted, noun);
    if history.omitted > 0 {
        text += &format!("; showing the latest {shown} (see --limit)");
    }
    if filter.selects_brokers() || filter.selects_causes() {
        text += ". The totals cover all brokers and causes";
    }
    text + "."
}

pub(super) fn facts(history: &History) -> [Fact; 3] {
    let summary = &history.summary;
    [
        Fact {
            name: "Unclean elections",
            text: match summary.unclean_elections {
                0 => "none".to_owned(),
                count => format!("{count} (list with --cause unclean_election)"),
            },
            is_bad: summary.unclean_elections > 0,
        },
        Fact {
            name: "Leaderless time",
            text: leaderless(&summary.leaderless),
            is_bad: summary.leaderless.periods > 0,
        },
        Fact {
            name: "ISR departures",
            text: departures(&summary.isr_departures),
            is_bad: false,
        },
    ]
}

/// Describes the part of the log that was read.
pub(super) fn log_range(history: &History) -> String {
    let log = &history.log;
    let at = |time: Option<Timestamp>| time.map_or(String::new(), |time| format!(" ({time:.0})"));
    format!(
        "The retained log begins at offset {}{}; read up to offset {}{}.",
        log.start_offset,
        at(log.start_time),
        log.end_offset,
        at(log.end_time),
    )
}

fn leaderless(leaderless: &Leaderless) -> String {
    let Some(longest) = &leaderless.longest else {
        return "none".to_owned();
    };
    let mut text = format!(
        "{} in {}; the longest was {} ({}-{} from {:.0})",
        duration(leaderless.time_ms),
        plural(leaderless.periods, "partition outage"),
        duration(longest.duration_ms),
        printable(&longest.topic),
        longest.partition,
        longest.start_time,
    );
    if leaderless.ongoing > 0 {
        let partitions = plural(leaderless.ongoing, "partition");
        text += &format!("; {partitions} still leaderless");
    }
    text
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
fn duration(millis: i64) -> String {
    match millis {
        ..1_000 => format!("{millis}ms"),
        1_000..60_000 => format!("{:.1}s", millis as f64 / 1e3),
        _ => format!("{:#}", SignedDuration::from_secs(millis / 1_000)),
    }
}
