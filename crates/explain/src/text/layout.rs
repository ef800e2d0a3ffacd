use std::ops::Range;

use super::{Look, colour};
use crate::{Node, Part, Region, Tree, words};

/// Bytes per row.
const ROW: usize = 16;
/// The column headings: the last digit of each byte's offset.
const RULER: &str = " 0  1  2  3  4  5  6  7   8  9  A  B  C  D  E  F";
/// The maximum number of bytes in a hex dump; the rest are only counted.
const MAX_BYTES: usize = 64 << 10;
/// The maximum number of byte ranges listed in a hex dump's colour legend.
const MAX_RUNS: usize = 12;

/// Formats a hex dump coloured by message part, followed by any decompressed regions. Secrets
/// appear as `**`.
pub fn layout(tree: &Tree, look: Look) -> String {
    let mut out = rows(
        &tree.bytes,
        std::slice::from_ref(&tree.root),
        &tree.hidden(),
        look,
    );
    regions(&tree.root, &mut Vec::new(), look, &mut out);
    out
}

fn regions<'a>(node: &'a Node, path: &mut Vec<&'a str>, look: Look, out: &mut String) {
    path.push(&node.name);
    if let Some(region) = &node.inside {
        let Region { what, bytes, nodes } = &**region;
        let title = format!(
            "{}, {what}: {}",
            path[1..].join("."),
            words::bytes(bytes.len())
        );
        out.push_str(&format!("\n{}\n", look.bold(&title)));
        out.push_str(&rows(bytes, nodes, &region.hidden(), look));
        for node in nodes {
            regions(node, path, look, out);
        }
    }
    for child in &node.children {
        regions(child, path, look, out);
    }
    path.pop();
}

fn rows(bytes: &[u8], nodes: &[Node], hidden: &[Range<usize>], look: Look) -> String {
    let runs = runs(nodes);
    let mut out = legend(&runs, look);
    let shown = &bytes[..bytes.len().min(MAX_BYTES)];
    let width = if shown.len() > 0x10000 - ROW { 6 } else { 4 };
    if !shown.is_empty() {
        out.push_str(&format!("{:width$}  {}\n", "", look.dim(RULER)));
    }

    let mut painter = Painter {
        runs: &runs,
        hidden,
        look,
    };
    for (index, row) in shown.chunks(ROW).enumerate() {
        let start = index * ROW;
        let offset = format!("{start:0width$x}");
        out.push_str(&look.dim(&offset));
        out.push_str("  ");
        out.push_str(&painter.hex(start, row));
        out.push_str("  ");
        out.push_str(&painter.text(start, row));
        while out.ends_with(' ') {
            out.pop();
        }
        out.push('\n');
    }
    if shown.len() < bytes.len() {
        let more = format!("… and {} more\n", words::bytes(bytes.len() - shown.len()));
        out.push_str(&look.dim(&more));
    }
    out
}

/// Merges adjacent fields of the same message section, such as the header, into byte ranges.
pub(crate) fn runs(nodes: &[Node]) -> Vec<(Range<usize>, Part)> {
    let mut runs: Vec<(Range<usize>, Part)> = Vec::new();
    for node in nodes {
        node.leaves(&mut |leaf| match runs.last_mut() {
            _ if leaf.len == 0 => {}
            Some((range, part)) if *part == leaf.part => range.end = leaf.end(),
            _ => runs.push((leaf.offset..leaf.end(), leaf.part)),
        });
    }
    runs
}

/// Formats `frame 00-03, header 04-0e, …`, or only the part names if there are too many ranges.
fn legend(runs: &[(Range<usize>, Part)], look: Look) -> String {
    let entries: Vec<(Part, String)> = if runs.len() <= MAX_RUNS {
        runs.iter()
            .map(|(range, part)| {
                let (first, last) = (range.start, range.end - 1);
                let text = if first == last {
                    format!("{} {first:02x}", part.name())
                } else {
                    format!("{} {first:02x}-{last:02x}", part.name())
                };
                (*part, text)
            })
            .collect()
    } else {
        let present = |part: &&Part| runs.iter().any(|(_, other)| other == *part);
        let parts = Part::ALL.iter().filter(present);
        parts.map(|part| (*part, part.name().to_owned())).collect()
    };
    let (mut out, mut column) = (String::new(), 0);
    for (part, text) in entries {
        if column > 0 {
            let fits = look.width.is_none_or(|width| column + text.len() < width);
            out.push_str(if fits { ", " } else { ",\n" });
            column = if fits { column } else { 0 };
        }
        out.push_str(&look.part(part, &text));
        column += text.len() + ", ".len();
    }
    if out.is_empty() { out } else { out + "\n" }
}

/// Colours the bytes of a hex dump by message section, and masks secrets. Bytes must be formatted
/// in order of position.
struct Painter<'a> {
    runs: &'a [(Range<usize>, Part)],
    hidden: &'a [Range<usize>],
    look: Look,
}

impl Painter<'_> {
    fn code(&mut self, at: usize) -> &'static str {
        while self.runs.first().is_some_and(|(range, _)| range.end <= at) {
            self.runs = &self.runs[1..];
        }
        self.runs.first().map_or("", |(_, part)| colour(*part))
    }

    fn is_hidden(&mut self, at: usize) -> bool {
        while self.hidden.first().is_some_and(|range| range.end <= at) {
            self.hidden = &self.hidden[1..];
        }
        self.hidden.first().is_some_and(|range| range.contains(&at))
    }

    fn hex(&mut self, start: usize, row: &[u8]) -> String {
        let mut painter = Painter { ..*self };
        let mut out = String::new();
        for column in 0..ROW {
            if column > 0 {
                out.push_str(if column == ROW / 2 { "  " } else { " " });
            }
            let Some(byte) = row.get(column) else {
                out.push_str("  ");
                continue;
            };
            let text = if painter.is_hidden(start + column) {
                "**".to_owned()
            } else {
                format!("{byte:02x}")
            };
            out.push_str(&self.look.paint(painter.code(start + column), &text));
        }
        out
    }

    /// Formats the ASCII column of a hex dump row. Call `hex` for the row first: the painter only
    /// moves forward, and this method moves it past the row.
    fn text(&mut self, start: usize, row: &[u8]) -> String {
        let mut out = String::new();
        for (column, byte) in row.iter().enumerate() {
            let c = match byte {
                _ if self.is_hidden(start + column) => '*',
                0x20..0x7f => char::from(*byte),
                _ => '.',
            };
            let code = self.code(start + column);
            out.push_str(&self.look.paint(code, &c.to_string()));
        }
        out
    }
}
