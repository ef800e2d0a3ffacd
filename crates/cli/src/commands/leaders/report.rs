use klamm_client::{BrokerId, TopicPartition};
use klamm_plan::Partition;
use serde::Serialize;

use crate::ui::drained;
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{Align, Cell, Look, Style, Table, closing, plural, printable, word};

use super::load::{self, Load};
use super::log_dirs;
use super::size::{self, BrokerSize, Sizes, Stored};
use super::snapshot::{BrokerRow, Snapshot, Totals, is_under_replicated};
use super::topics::TopicRow;

/// On a narrower terminal, the traffic and the sizes replace the columns about differences and
/// replicas.
const WIDTH_WITH_ALL_COLUMNS: usize = 110;

/// The same limit for the traffic and the sizes together, which also replace the bars.
const WIDTH_WITH_BOTH_FIGURES: usize = 140;

/// Renders the broker view, or the partition view if `partitions` is set.
pub(crate) fn render(snapshot: &Snapshot, partitions: bool, format: Format, look: Look) -> String {
    match (format, partitions) {
        (Format::Table, false) => brokers_table(snapshot, look),
        (Format::Table, true) => partitions_table(snapshot, look),
        (Format::Json, _) => json(snapshot, partitions, None),
        (Format::Plain, false) => snapshot.brokers.iter().map(plain_broker).collect(),
        (Format::Plain, true) => snapshot
            .partitions
            .iter()
            .map(|(tp, p)| plain_partition(snapshot, tp, p))
            .collect(),
    }
}

fn brokers_table(snapshot: &Snapshot, look: Look) -> String {
    let racks = snapshot.brokers.iter().any(|row| row.rack.is_some());
    let mut columns = vec![("BROKER", Align::Right), ("ADDRESS", Align::Text)];
    if racks {
        columns.push(("RACK", Align::Left));
    }
    columns.extend([("LEADS", Align::Right), ("PREFERRED", Align::Right)]);

    let fits = |needed| look.width.is_none_or(|width| width >= needed);
    let (shows_replicas, shows_bars) = match (&snapshot.traffic, &snapshot.sizes) {
        (None, None) => (true, false),
        (None, Some(_)) => (fits(WIDTH_WITH_ALL_COLUMNS), false),
        (Some(_), None) => (fits(WIDTH_WITH_ALL_COLUMNS), true),
        (Some(_), Some(_)) => (fits(WIDTH_WITH_BOTH_FIGURES), fits(WIDTH_WITH_BOTH_FIGURES)),
    };
    if shows_replicas {
        columns.extend([
            ("DIFF", Align::Right),
            ("REPLICAS", Align::Right),
            ("OUT OF SYNC", Align::Right),
        ]);
    }
    if snapshot.sizes.is_some() {
        columns.extend(size::BROKER_COLUMNS);
    }
    if snapshot.traffic.is_some() {
        columns.extend(load::COLUMNS);
    }
    if shows_bars {
        columns.push(("", Align::Left));
    }

    let loads = snapshot.brokers.iter().filter_map(|row| row.load);
    let highest = loads.map(|load| load.measured).max().unwrap_or_default();
    let mut table = Table::new(&columns);
    for row in &snapshot.brokers {
        let mut cells = broker_cells(row, racks);
        if shows_replicas {
            cells.extend(replica_cells(row));
        }
        cells.extend(row.size.into_iter().flat_map(BrokerSize::cells));
        if let Some(load) = row.load {
            cells.extend(load.cells());
            cells.extend(shows_bars.then(|| load.bar(highest).into()));
        }
        table.row(cells);
    }

    let mut text = table.render(look);
    if snapshot.brokers.iter().any(|row| row.drained == Some(true)) {
        text += &drained::legend(look);
    }
    if let Some(dirs) = log_dirs::table(&snapshot.brokers, look) {
        text = format!("{text}\n{dirs}");
    }
    format!("{text}\n{}", totals(snapshot, look))
}

fn broker_cells(row: &BrokerRow, shows_rack: bool) -> Vec<Cell> {
    let broker = drained::broker_cell(row.broker, row.drained == Some(true));
    let address = match &row.address {
        Some(address) => Cell::from(address),
        None => Cell::new("down", Style::Bad),
    };

    let mut cells = vec![broker, address];
    if shows_rack {
        cells.push(row.rack.clone().unwrap_or_default().into());
    }
    cells.extend([row.leads.into(), row.preferred.into()]);
    cells
}

fn replica_cells(row: &BrokerRow) -> [Cell; 3] {
    let difference = match row.difference {
        0 => Cell::new(0, Style::Dim),
        difference => Cell::new(format!("{difference:+}"), Style::Warn),
    };
    let out_of_sync = match row.out_of_sync {
        0 => Cell::new(0, Style::Dim),
        count => Cell::new(count, Style::Bad),
    };

    [difference, row.replicas.into(), out_of_sync]
}

fn partitions_table(snapshot: &Snapshot, look: Look) -> String {
    let mut out = String::new();
    if !snapshot.partitions.is_empty() {
        let mut columns = vec![
            ("PARTITION", Align::Text),
            ("LEADER", Align::Right),
            ("PREFERRED", Align::Right),
            ("REPLICAS", Align::Left),
            ("ISR", Align::Left),
            ("ELR", Align::Left),
        ];
        if snapshot.sizes.is_some() {
            columns.push(size::PARTITION_COLUMN);
        }
        if snapshot.traffic.is_some() {
            columns.extend(load::COLUMNS);
        }
        if snapshot.sizes.as_ref().is_some_and(Sizes::has_several_dirs) {
            columns.push(("LOG DIRECTORIES", Align::Left));
        }

        let mut table = Table::new(&columns);
        for (tp, partition) in &snapshot.partitions {
            let leader = match partition.leader {
                None => Cell::new("none", Style::Bad),
                Some(id) if partition.is_led_by_preferred() => id.into(),
                Some(id) => Cell::new(id, Style::Warn),
            };
            let isr = if is_under_replicated(partition) {
                Style::Bad
            } else {
                Style::Plain
            };
            let mut cells = vec![
                tp.into(),
                leader,
                id_or_none(partition.preferred_leader()).into(),
                ids(&partition.replicas).into(),
                Cell::new(ids(&partition.reported_isr), isr),
                partition.elr.as_deref().map_or("-".to_owned(), ids).into(),
            ];
            cells.extend(snapshot.size_of(tp, partition).map(Stored::cell));
            cells.extend(snapshot.load_of(tp).into_iter().flat_map(Load::cells));
            let dirs = snapshot.dirs_of(tp, partition).map(log_dirs::list);
            cells.extend(dirs.map(Cell::from));
            table.row(cells);
        }
        out.push_str(&table.render(look));
        out.push('\n');
    }
    out.push_str(&totals(snapshot, look));
    out
}

pub(super) fn totals(snapshot: &Snapshot, look: Look) -> String {
    let Totals {
        topics,
        partitions,
        not_preferred,
        leaderless,
        under_replicated,
    } = snapshot.totals;
    let scope = format!(
        "{} of {}:",
        plural(partitions, "partition"),
        plural(topics, "topic")
    );
    let counts = format!(
        "{not_preferred} off their preferred leader, {leaderless} leaderless, \
         {under_replicated} under-replicated"
    );

    // Wrapping at any space could separate a count from its label.
    let mut text = format!("{scope} {counts}");
    if look.width.is_some_and(|width| text.len() > width) {
        text = format!("{scope}\n  {counts}");
    }
    if let Some(stored) = snapshot.total_size() {
        text = format!("{text}\n{}", stored.summary(&snapshot.selected_brokers));
    }
    if let Some((traffic, load)) = snapshot.traffic.as_ref().zip(snapshot.total_load()) {
        text = format!("{text}\n{}", load.summary(traffic.duration));
    }
    closing(&text, Style::Bold, look)
}

fn plain_broker(row: &BrokerRow) -> String {
    let line = format!(
        "broker={} state={} address={} rack={} leads={} preferred={} difference={} out_of_sync={} \
         replicas={} drained={}",
        row.broker,
        if row.up { "up" } else { "down" },
        word(row.address.as_deref().unwrap_or("-")),
        word(row.rack.as_deref().unwrap_or("-")),
        row.leads,
        row.preferred,
        row.difference,
        row.out_of_sync,
        row.replicas,
        row.drained
            .map_or("-".to_owned(), |drained| drained.to_string()),
    );
    let size = row.size.map(BrokerSize::plain_fields);
    let dirs = row.log_dirs.as_deref().map(log_dirs::plain_fields);
    plain_line(&line, row.load, [size, dirs])
}

fn plain_partition(snapshot: &Snapshot, tp: &TopicPartition, partition: &Partition) -> String {
    let line = format!(
        "topic={} partition={} leader={} preferred={} replicas={} isr={} elr={}",
        tp.topic,
        tp.partition,
        id_or_none(partition.leader),
        id_or_none(partition.preferred_leader()),
        ids(&partition.replicas),
        ids(&partition.reported_isr),
        partition.elr.as_deref().map_or("-".to_owned(), ids),
    );
    let size = snapshot.size_of(tp, partition).map(Stored::plain_fields);
    let dirs = snapshot.dirs_of(tp, partition).map(log_dirs::list);
    let dirs = dirs.map(|list| format!("log_dirs={}", word(&list)));
    plain_line(&line, snapshot.load_of(tp), [size, dirs])
}

fn plain_line(fields: &str, load: Option<Load>, size_fields: [Option<String>; 2]) -> String {
    let mut parts = vec![printable(fields).to_string()];
    parts.extend(load.map(Load::plain_fields));
    parts.extend(size_fields.into_iter().flatten());
    parts.join(" ") + "\n"
}

fn id_or_none(id: Option<BrokerId>) -> String {
    id.map_or("none".to_owned(), |id| id.to_string())
}

fn ids(ids: &[BrokerId]) -> String {
    if ids.is_empty() {
        return "none".to_owned();
    }
    ids.iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

/// The top-level object of `--output json`, described in `docs/reference/klamm-leaders.md`.
#[derive(Serialize)]
struct Document<'a> {
    /// Always true, because a failed read has no report.
    ok: bool,
    counts: Totals,
    #[serde(skip_serializing_if = "Option::is_none")]
    traffic: Option<TrafficDocument>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<Stored>,
    brokers: &'a [BrokerRow],
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<Vec<PartitionDocument<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topics: Option<&'a [TopicRow<'a>]>,
}

#[derive(Serialize)]
struct TrafficDocument {
    sample_ms: u128,
    #[serde(flatten)]
    load: Option<Load>,
}

#[derive(Serialize)]
struct PartitionDocument<'a> {
    topic: &'a str,
    partition: i32,
    leader: i32,
    preferred: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    elr: Option<Vec<i32>>,
    #[serde(flatten)]
    load: Option<Load>,
    #[serde(flatten)]
    size: Option<Stored>,
    #[serde(skip_serializing_if = "Option::is_none")]
    log_dirs: Option<Vec<Option<&'a str>>>,
}

fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}

pub(super) fn json(
    snapshot: &Snapshot,
    partitions: bool,
    topics: Option<&[TopicRow<'_>]>,
) -> String {
    let rows = || {
        snapshot
            .partitions
            .iter()
            .map(|(tp, partition)| PartitionDocument {
                topic: &tp.topic,
                partition: tp.partition.0,
                leader: partition.leader.map_or(-1, |id| id.0),
                preferred: partition.preferred_leader().map_or(-1, |id| id.0),
                replicas: numbers(&partition.replicas),
                isr: numbers(&partition.reported_isr),
                elr: partition.elr.as_deref().map(numbers),
                load: snapshot.load_of(tp),
                size: snapshot.size_of(tp, partition),
                log_dirs: snapshot.dirs_of(tp, partition),
            })
    };
    let document = Document {
        ok: true,
        counts: snapshot.totals,
        traffic: snapshot.traffic.as_ref().map(|traffic| TrafficDocument {
            sample_ms: traffic.duration.as_millis(),
            load: snapshot.total_load(),
        }),
        size: snapshot.total_size(),
        brokers: &snapshot.brokers,
        partitions: partitions.then(|| rows().collect()),
        topics,
    };
    json_line(&document)
}

#[cfg(test)]
mod tests;
