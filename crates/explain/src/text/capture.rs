//! Text output for captures: the summary and the message list.

use klamm_protocol::{ApiKey, ApiVersion, ErrorCode};

use super::table::{Align, Cell, Style, Table};
use super::{Look, printable};
use crate::capture::{
    ApiCounts, Carries, ConnectionSummary, Finding, Kind, MAX_OPEN_CONNECTIONS, Message, Packets,
    Summary, Time,
};
use crate::catalog::is_removed;
use crate::time::utc;
use crate::words::{self, bytes};

/// Shown in place of error codes for an API version that Kafka has removed. Such a body has no
/// schema, so its error codes cannot be read.
const REMOVED: &str = "removed version: body not decoded";

/// The headings of [`message_line`].
pub fn message_headings(look: Look) -> String {
    let line = line_of(
        ["NUMBER", "SECONDS", "CONN", "KIND", "API", "VERSION"],
        ["CORRELATION", "BYTES", "LATENCY", "ERRORS"],
    );
    format!("{}\n", look.bold(line.trim_end()))
}

/// Formats a message on one line, with its time relative to `start`.
pub fn message_line(message: &Message, start: Time, look: Look) -> String {
    let kind = match message.kind {
        Kind::Message(direction) => direction.name().to_owned(),
        Kind::Token(_) => "SASL token".to_owned(),
    };
    let (name, version) = message.api.map_or_else(Default::default, |api| {
        (name_of(api.key), api.version.to_string())
    });
    let id = message.correlation_id.map(|id| id.to_string());
    let line = line_of(
        [
            &message.number.to_string(),
            &seconds(message.time.since(start)),
            &message.connection.to_string(),
            &kind,
            &name,
            &version,
        ],
        [
            &id.unwrap_or_default(),
            &message.size.to_string(),
            &message.latency.map(duration).unwrap_or_default(),
            "",
        ],
    );
    let mut notes = Vec::new();
    for (code, count) in &message.errors {
        notes.push(error(*code, u64::from(*count)));
    }
    if message.api.is_some_and(is_removed) {
        notes.push(REMOVED.to_owned());
    }
    if message.missing > 0 {
        notes.push(format!("{} missing", bytes(message.missing)));
    }
    if let Some(fault) = message.fault {
        notes.push(fault.to_string());
    }
    let line = format!("{line}{}", look.bad(&notes.join(", ")));
    format!("{}\n", line.trim_end())
}

/// Aligns the columns of a message line without truncating them.
fn line_of(
    [number, time, connection, kind, api, version]: [&str; 6],
    [id, size, latency, errors]: [&str; 4],
) -> String {
    format!(
        "{number:>7}  {time:>11}  {connection:>4}  {kind:<10}  {api:<26}  {version:>7}  {id:>11}  \
         {size:>9}  {latency:>9}  {errors}"
    )
}

/// Formats a capture anomaly on one line, with its time relative to `start`.
pub fn finding_line(finding: &Finding, start: Time, look: Look) -> String {
    let text = finding.to_string();
    format!(
        "{:>7}  {:>11}  {:>4}  {}\n",
        "",
        seconds(finding.time.since(start)),
        finding.connection,
        if finding.is_bad() {
            look.bad(&text)
        } else {
            look.dim(&text)
        }
    )
}

/// Formats the packet counts and per-connection statistics.
pub fn summary(summary: &Summary, look: Look) -> String {
    let mut out = packets(summary, look);
    let start = summary.packets.first.unwrap_or_default();
    let is_kafka = |connection: &&ConnectionSummary| connection.carries == Carries::Kafka;
    for connection in summary.connections.iter().filter(is_kafka) {
        out.push('\n');
        out.push_str(&kafka(connection, start, look));
    }
    let others: Vec<_> = summary
        .connections
        .iter()
        .filter(|connection| !is_kafka(connection))
        .collect();
    if !others.is_empty() {
        out.push_str(&format!("\n{}\n", look.bold("Other connections")));
        out.push_str(&without_kafka(&others, look));
    }
    out
}

/// Counts the packets that are in no Kafka connection by their cause, on one line.
pub fn skipped_packets(packets: &Packets) -> String {
    if packets.all == 0 {
        return "the capture has no packets".to_owned();
    }

    let link = packets.unknown_link.unwrap_or_default();
    let causes = [
        (packets.tls, "TLS"),
        (packets.other_protocol, "another protocol over TCP"),
        (packets.unrecognized, "TCP without a recognisable request"),
        (packets.filtered, "other ports"),
        (packets.other, "not TCP, or an unsupported tunnel"),
        (
            packets.on_unknown_link,
            &format!("unsupported link type {link}"),
        ),
        (packets.fragments, "IP fragments"),
        (packets.cut, "truncated headers"),
        (packets.too_many, "beyond the limit of open connections"),
    ];
    let counts: Vec<_> = causes
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, cause)| format!("{cause}: {}", words::count(count, "packet")))
        .collect();
    counts.join("; ")
}

fn packets(summary: &Summary, look: Look) -> String {
    let Packets {
        all,
        tcp,
        other,
        fragments,
        cut,
        unknown_link,
        filtered,
        too_many,
        dropped,
        first,
        last,
        ..
    } = summary.packets;
    let mut out = format!("{}, {tcp} TCP", words::count(all, "packet"));
    if let Some((first, last)) = first.zip(last) {
        let nanos = last.since(first);
        out.push_str(&format!(", in {} s", seconds(nanos)));
        if let Some(start) = utc((first.0 / 1_000_000).cast_signed()) {
            out.push_str(&format!(" from {start}"));
        }
    }
    let connections = words::count(summary.connection_count(), "connection");
    let messages = words::count(summary.messages, "message");
    out.push_str(&format!("\n{connections}, {messages}\n"));
    let mut note = |count: u64, what: &str| {
        if count > 0 {
            out.push_str(&format!(
                "{}\n",
                look.bad(&format!("{}{what}", words::count(count, "packet")))
            ));
        }
    };
    note(dropped, " dropped by the capture tool");
    note(fragments, " ignored: IP fragments are not reassembled");
    note(cut, " truncated within the headers");
    note(
        too_many,
        &format!(" ignored: the limit of {MAX_OPEN_CONNECTIONS} open connections was reached"),
    );
    if let Some(link) = unknown_link {
        let text = format!(
            "unsupported link type {link}; Ethernet, Linux cooked, loopback and raw IP are \
             supported"
        );
        out.push_str(&format!("{}\n", look.bad(&text)));
    }
    if other > 0 {
        out.push_str(&format!(
            "{} not TCP, or in an unsupported tunnel\n",
            words::count(other, "packet")
        ));
    }
    if filtered > 0 {
        out.push_str(&format!(
            "{} on other ports\n",
            words::count(filtered, "packet")
        ));
    }
    if summary.unlisted.connections > 0 {
        out.push_str(&format!(
            "{} decoded but not listed, {} of them with missing or malformed data\n",
            words::count(summary.unlisted.connections, "closed connection"),
            summary.unlisted.damaged,
        ));
    }
    out
}

fn kafka(connection: &ConnectionSummary, start: Time, look: Look) -> String {
    let ConnectionSummary {
        number,
        client,
        server,
        client_ids,
        software,
        totals,
        ..
    } = connection;
    let mut out = look.bold(&format!("Connection {number}: {client} to {server}"));
    let ids: Vec<_> = client_ids.iter().map(|id| printable(id)).collect();
    match ids.as_slice() {
        [] => {}
        [id] => out.push_str(&format!(", client id {id}")),
        ids => out.push_str(&format!(", client ids {}", ids.join(", "))),
    }
    if let Some((name, version)) = software {
        out.push_str(&format!(", {} {}", printable(name), printable(version)));
    }
    out.push('\n');
    let mut table = Table::new(&[
        ("API", Align::Left),
        ("VERSION", Align::Right),
        ("REQUESTS", Align::Right),
        ("BYTES", Align::Right),
        ("RESPONSES", Align::Right),
        ("BYTES", Align::Right),
        ("LATENCY", Align::Right),
        ("MEDIAN", Align::Right),
        ("MAX", Align::Right),
        ("ERRORS", Align::Wrap),
    ]);
    for (key, counts) in connection.counts.iter() {
        table.row(api_row(key, counts));
    }
    out.push_str(&table.render(look));
    let mut missing = Vec::new();
    for (count, what) in [
        (totals.lost_bytes, "missing"),
        (totals.cut_bytes, "truncated by the snap length"),
        (totals.skipped_bytes, "skipped"),
    ] {
        if count > 0 {
            missing.push(format!("{} {what}", bytes(count)));
        }
    }
    for (count, what) in [
        (totals.unanswered, "without a response"),
        (totals.unmatched, "without a request"),
        (totals.malformed, "malformed"),
    ] {
        if count > 0 {
            missing.push(format!("{} {what}", words::count(count, "message")));
        }
    }
    if !missing.is_empty() {
        out.push_str(&format!("{}\n", missing.join(", ")));
    }
    for finding in &connection.findings {
        let time = seconds(finding.time.since(start));
        let line = format!("  at {time} s: {finding}");
        let line = if finding.is_bad() {
            look.bad(&line)
        } else {
            line
        };
        out.push_str(&format!("{line}\n"));
    }
    if connection.more_findings > 0 {
        out.push_str(&format!("  and {} more\n", connection.more_findings));
    }
    out
}

fn api_row(key: ApiKey, counts: &ApiCounts) -> Vec<Cell> {
    let versions = match counts.versions {
        Some((min, max)) if min == max => min.to_string(),
        Some((min, max)) => format!("{min}-{max}"),
        None => String::new(),
    };
    let latency = &counts.latency;
    let removed = counts
        .versions
        .filter(|&(version, _)| is_removed(ApiVersion { key, version }));
    let errors: Vec<String> = counts
        .errors
        .iter()
        .map(|(code, count)| error(*code, *count))
        .chain(removed.map(|_| REMOVED.to_owned()))
        .collect();
    let time = |nanos: Option<u64>| Cell::from(nanos.map(duration).unwrap_or_default());
    vec![
        Cell::from(name_of(key)),
        Cell::new(versions, Style::Dim),
        Cell::from(counts.requests),
        Cell::new(counts.request_bytes, Style::Dim),
        Cell::from(counts.responses),
        Cell::new(counts.response_bytes, Style::Dim),
        time(latency.min()),
        time(latency.median()),
        time(latency.max()),
        Cell::new(errors.join(", "), Style::Bad),
    ]
}

fn without_kafka(connections: &[&ConnectionSummary], look: Look) -> String {
    let mut table = Table::new(&[
        ("CONN", Align::Right),
        ("FROM", Align::Left),
        ("TO", Align::Left),
        ("BYTES", Align::Right),
        ("BYTES BACK", Align::Right),
        ("PROTOCOL", Align::Wrap),
    ]);
    for connection in connections {
        let what = match connection.carries {
            Carries::Tls => "TLS (encrypted, not decoded)",
            Carries::Other => "not the Kafka protocol",
            _ if connection.client_bytes + connection.server_bytes == 0 => "nothing was sent",
            _ => "no request was recognised",
        };
        table.row(vec![
            Cell::from(connection.number),
            Cell::from(connection.client),
            Cell::from(connection.server),
            Cell::from(connection.client_bytes),
            Cell::from(connection.server_bytes),
            Cell::from(what),
        ]);
    }
    table.render(look)
}

fn name_of(key: ApiKey) -> String {
    key.name()
        .map_or_else(|| format!("API {}", key.0), str::to_owned)
}

/// Formats an error code with its count.
fn error(code: i16, count: u64) -> String {
    let name = ErrorCode(code).name().unwrap_or("unknown error");
    match count {
        1 => format!("{name} ({code})"),
        count => format!("{count} {name} ({code})"),
    }
}

/// Nanoseconds as seconds, to the microsecond.
fn seconds(nanos: u64) -> String {
    format!("{}.{:06}", nanos / 1_000_000_000, nanos / 1_000 % 1_000_000)
}

/// Formats a duration with three significant digits.
pub(crate) fn duration(nanos: u64) -> String {
    let (unit, name) = match nanos {
        0..1_000 => return format!("{nanos} ns"),
        1_000..1_000_000 => (1e3, "µs"),
        1_000_000..1_000_000_000 => (1e6, "ms"),
        _ => (1e9, "s"),
    };
    let value = nanos as f64 / unit;
    let digits = match value {
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{value:.digits$} {name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_with_three_significant_digits() {
        for (nanos, text) in [
            (0, "0 ns"),
            (999, "999 ns"),
            (1_000, "1.00 µs"),
            (12_345, "12.3 µs"),
            (123_456_789, "123 ms"),
            (61_000_000_000, "61.0 s"),
        ] {
            assert_eq!(duration(nanos), text);
        }
        assert_eq!(seconds(1_002_003_004), "1.002003");
    }
}
