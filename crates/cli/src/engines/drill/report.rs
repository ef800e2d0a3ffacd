//! The final report, as text or JSON.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use klamm_client::{BrokerId, SmallString};
use serde_json::{Map, Value, json};

use super::audit::Audit;
use super::fault::Outage;
use super::history::History;
use super::load::Sent;
use super::progress::Event;
use super::spread::{Spread, millis};
use crate::ui::table::plural;

/// The measurements and verification result of a drill.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) partitions: u16,
    pub(crate) rate: u32,
    pub(crate) took: Duration,
    pub(crate) audit: Audit,
    /// Why partitions could not be read back.
    pub(crate) unread: Option<String>,
    /// The minimum, median and maximum unavailability among the partitions that the failover
    /// affected. Each partition's unavailability is measured as its highest produce latency.
    pub(crate) unavailability: Option<Spread>,
    /// The minimum, median and maximum length of the intervals in which a partition had no leader.
    pub(crate) leaderless: Option<Spread>,
    /// The number of partitions that the failover affected.
    pub(crate) affected: usize,
    /// The producer's delivery error messages, without duplicates.
    pub(crate) failures: Vec<String>,
    /// The number of partitions in which writes did not resume.
    pub(crate) unwritable: usize,
    /// Leader counts per broker after each phase.
    pub(crate) leaders: Vec<(&'static str, BTreeMap<BrokerId, usize>)>,
    pub(crate) events: Vec<Event>,
    pub(crate) form: ClusterKind,
}

/// Report fields specific to the kind of cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClusterKind {
    /// A cluster that the drill started.
    Embedded {
        /// Startup time of the cluster.
        ready: Duration,
        controllers: u16,
        outage: Outage,
        /// Time from the fault until metadata showed a new leader for every affected partition.
        led_again: Duration,
        /// Time from restarting, resuming or reconnecting the failed broker until all replicas were
        /// in sync.
        in_sync_again: Duration,
    },
    /// An existing cluster, in which the operator causes failovers manually, such as by killing a
    /// broker.
    External { topic: SmallString },
}

/// Maximum number of delivery errors reported.
const MAX_FAILURES: usize = 5;

/// Returns up to `MAX_FAILURES` distinct delivery errors.
pub(crate) fn failures(sent: &[Vec<Sent>]) -> Vec<String> {
    let mut failures: Vec<String> = Vec::new();
    for failure in sent
        .iter()
        .flatten()
        .filter_map(|sent| sent.failure.as_deref())
    {
        if failures.len() < MAX_FAILURES && !failures.iter().any(|known| known == failure) {
            failures.push(failure.to_owned());
        }
    }
    failures
}

/// Counts the partitions whose last record was not acknowledged.
pub(crate) fn unwritable(sent: &[Vec<Sent>]) -> usize {
    sent.iter()
        .filter_map(|records| records.last())
        .filter(|last| last.failure.is_some())
        .count()
}

/// Returns the minimum, median and maximum time for which partitions were leaderless. A partition
/// that is still leaderless is counted up to the time `end`.
pub(crate) fn leaderless(history: &History, end: Duration) -> Option<Spread> {
    Spread::of(history.leaderless(end).map(|(_, gap)| gap).collect())
}

impl Report {
    /// Whether every acknowledged record was read back exactly once and in order.
    pub(crate) fn is_sound(&self) -> bool {
        self.audit.is_sound() && self.audit.unread == 0
    }

    /// Returns the sorted ids of all brokers in the report's table of leader counts.
    pub(crate) fn brokers(&self) -> Vec<BrokerId> {
        let ids = self.leaders.iter().flat_map(|(_, counts)| counts.keys());
        let mut ids: Vec<BrokerId> = ids.copied().collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for (name, line) in self.lines() {
            let _ = writeln!(text, "{name:<16}{line}");
        }
        let titles = self.leaders.iter().map(|(phase, _)| format!("{phase:>9}"));
        let titles: Vec<String> = titles.collect();
        let _ = writeln!(text, "leaders         {}", titles.join(" "));
        for id in self.brokers() {
            let _ = write!(text, "  broker {:<6}", id.0);
            for (_, counts) in &self.leaders {
                let _ = write!(text, " {:>9}", counts.get(&id).copied().unwrap_or(0));
            }
            text.push('\n');
        }
        let _ = writeln!(text, "took            {}", self.took_text());
        text
    }

    /// Returns the report's summary, such as record counts and unavailability, as `(label, text)`
    /// rows. A row with an empty label continues the previous row.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let Audit {
            sent,
            acked,
            lost,
            duplicated,
            out_of_order,
            unacked_written,
            unread,
        } = self.audit;
        let records = format!(
            "{sent} sent, {acked} acknowledged, {lost} lost, {duplicated} duplicated, \
             {out_of_order} out of order"
        );
        let mut lines = vec![("records", records)];
        let unacked = sent - acked;
        if unacked > 0 {
            let consumed =
                format!("{unacked} not acknowledged, of which {unacked_written} were written");
            lines.push(("", consumed));
        }
        if self.unwritable > 0 {
            let partitions = plural(self.unwritable, "partition");
            lines.push(("", format!("writes did not resume in {partitions}")));
        }
        if unread > 0 {
            let line = format!("{unread} acknowledged in partitions that cannot be read back");
            lines.push(("", line));
            lines.extend(self.unread.iter().map(|why| ("", why.clone())));
        }
        lines.extend(self.failures.iter().map(|failure| ("", failure.clone())));
        if let Some(spread) = self.unavailability {
            let which = match &self.form {
                ClusterKind::Embedded { outage, .. } => {
                    let broker = outage.broker;
                    format!(
                        "{} that broker {broker} led",
                        plural(self.affected, "partition")
                    )
                }
                ClusterKind::External { .. } => {
                    format!("{} affected", plural(self.affected, "partition"))
                }
            };
            lines.push((
                "unavailability",
                format!("{}, over the {which}", spread.text()),
            ));
        }
        let none = || "none observed in metadata".to_owned();
        let leaderless = self.leaderless.map_or_else(none, |spread| spread.text());
        lines.push(("leaderless", leaderless));
        if let ClusterKind::Embedded {
            led_again,
            in_sync_again,
            outage,
            ..
        } = &self.form
        {
            lines.push(("fault", outage.to_string()));
            let (fault, repair) = outage.fault.nouns();
            let known = format!(
                "{} ms after the {fault}; in sync {} ms after the {repair}",
                led_again.as_millis(),
                in_sync_again.as_millis()
            );
            lines.push(("new leaders", known));
            if outage.fault.hangs_requests() {
                let note =
                    "shortened for tests; by default, a controller waits for the 9 s session";
                lines.push(("timeouts", note.to_owned()));
            }
        }
        lines
    }

    pub(crate) fn took_text(&self) -> String {
        let took = self.took.as_secs_f64();
        match &self.form {
            ClusterKind::Embedded { ready, .. } => format!(
                "{took:.1} s, including {:.2} s to start {}",
                ready.as_secs_f64(),
                plural(self.brokers().len(), "broker")
            ),
            ClusterKind::External { .. } => format!("{took:.1} s"),
        }
    }

    pub(crate) fn json(&self) -> Value {
        let Audit {
            sent,
            acked,
            lost,
            duplicated,
            out_of_order,
            unacked_written,
            unread,
        } = self.audit;
        let leaders = self.leaders.iter();
        let leaders: BTreeMap<&str, Value> = leaders
            .map(|(phase, counts)| (*phase, by_broker(counts)))
            .collect();
        let events = self.events.iter();
        let events = events.map(|Event { at, what }| json!({ "at_ms": millis(*at), "what": what }));
        let mut report = json!({
            "sent": sent,
            "acked": acked,
            "lost": lost,
            "doubled": duplicated,
            "out_of_order": out_of_order,
            "unacked_and_there": unacked_written,
            "unread": unread,
            "failures": self.failures,
            "unavailability_ms": self.unavailability.map(|spread| spread.json()),
            "leaderless_ms": self.leaderless.map(|spread| spread.json()),
            "partitions_hit": self.affected,
            "partitions_unwritable": self.unwritable,
            "leaders": leaders,
            "brokers": self.brokers().len(),
            "partitions": self.partitions,
            "rate": self.rate,
            "took_ms": millis(self.took),
            "events": events.collect::<Vec<_>>(),
        });
        if let Value::Object(report) = &mut report {
            report.extend(self.form.json());
        }
        report
    }
}

impl ClusterKind {
    pub(crate) fn json(&self) -> Map<String, Value> {
        let fields = match self {
            Self::Embedded {
                ready,
                controllers,
                outage,
                led_again,
                in_sync_again,
            } => [
                ("controllers", json!(controllers)),
                ("fault", json!(outage.fault.name())),
                ("killed", json!(outage.broker.0)),
                ("killed_controller", json!(outage.controller.map(|id| id.0))),
                ("led_again_ms", json!(millis(*led_again))),
                ("in_sync_again_ms", json!(millis(*in_sync_again))),
                ("ready_ms", json!(millis(*ready))),
            ]
            .to_vec(),
            Self::External { topic } => [("topic", json!(&**topic))].to_vec(),
        };
        fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }
}

fn by_broker(counts: &BTreeMap<BrokerId, usize>) -> Value {
    let counts = counts
        .iter()
        .map(|(id, count)| (id.0.to_string(), json!(count)));
    Value::Object(counts.collect())
}
