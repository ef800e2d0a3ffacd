use std::ops::Range;

use super::element::Html;
use super::part_class;
use crate::text::runs;
use crate::words::count;
use crate::{Node, Part};

/// Bytes per row.
const ROW: usize = 16;

/// A byte region to render: a frame or decompressed records.
pub(super) struct Bytes<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) nodes: &'a [Node],
    /// The sorted ranges to mask as secrets.
    pub(super) hidden: Vec<Range<usize>>,
    /// The table's label for screen readers.
    pub(super) label: &'a str,
}

/// Renders up to `limit` bytes as a hex table. Each message section has its own colour, and secrets
/// appear as `**`. If `text` is true, the table also has an ASCII column.
pub(super) fn table(of: &Bytes<'_>, text: bool, limit: usize, html: &mut Html) {
    let shown = &of.bytes[..of.bytes.len().min(limit)];
    let classes = classes(of.nodes, shown.len());
    let is_hidden = |at: usize| {
        let index = of.hidden.partition_point(|range| range.end <= at);
        of.hidden
            .get(index)
            .is_some_and(|range| range.contains(&at))
    };
    html.element("table", &[("class", "hex")], |html| {
        html.leaf("caption", &[], of.label);
        if !shown.is_empty() {
            ruler(html);
        }

        for (index, row) in shown.chunks(ROW).enumerate() {
            let start = index * ROW;
            html.element("tr", &[], |html| {
                html.leaf("th", &[("scope", "row")], &format!("{start:04x}"));
                for (column, byte) in row.iter().enumerate() {
                    let at = start + column;
                    let digits = if is_hidden(at) {
                        "**".to_owned()
                    } else {
                        format!("{byte:02x}")
                    };
                    html.leaf("td", &[("class", classes[at])], &digits);
                }
                if text {
                    characters(row, start, &is_hidden, html);
                }
            });
        }
    });
    if shown.len() < of.bytes.len() {
        let more = format!("… and {} more", count(of.bytes.len() - shown.len(), "byte"));
        html.leaf("p", &[("class", "more")], &more);
    }
}

/// Renders the column headings: the last digit of each byte's offset.
fn ruler(html: &mut Html) {
    html.element("thead", &[("aria-hidden", "true")], |html| {
        html.element("tr", &[], |html| {
            html.leaf("th", &[], "");
            for column in 0..ROW {
                html.leaf("th", &[], &format!("{column:X}"));
            }
        });
    });
}

/// Renders the ASCII column of a row, with dots for unprintable bytes.
fn characters(row: &[u8], start: usize, is_hidden: &impl Fn(usize) -> bool, html: &mut Html) {
    for _ in row.len()..ROW {
        html.leaf("td", &[("class", "x")], "");
    }
    let attributes = [("class", "chars"), ("aria-hidden", "true")];
    html.element("td", &attributes, |html| {
        for (column, byte) in row.iter().enumerate() {
            let c = match byte {
                _ if is_hidden(start + column) => '*',
                0x20..0x7f => char::from(*byte),
                _ => '.',
            };
            html.leaf("i", &[], c.encode_utf8(&mut [0; 4]));
        }
    });
}

/// The CSS class of each byte.
fn classes(nodes: &[Node], len: usize) -> Vec<&'static str> {
    let mut classes = vec![part_class(Part::Unread); len];
    for (range, part) in runs(nodes) {
        let range = range.start.min(len)..range.end.min(len);
        classes[range].fill(part_class(part));
    }
    classes
}
