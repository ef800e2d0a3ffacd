use super::element::Html;
use super::part_class;
use crate::text::{compact_length, shown_up_to};
use crate::words::count;
use crate::{Node, Role};

/// The maximum indentation level.
pub(super) const MAX_DEPTH: usize = 20;
/// The maximum number of characters shown of a string, which wraps in its cell.
const MAX_STRING_CHARS: usize = 4_096;

/// Renders decoded fields as HTML tables, and limits the total number of rows on a page.
pub(super) struct Rows {
    /// The remaining row budget.
    left: usize,
    /// The number of rows omitted because of the limit.
    dropped: usize,
    /// The number of decompressed payloads seen so far. Each payload gets its own numbered hex
    /// table. A field's row uses that number to link to its bytes.
    regions: usize,
}

impl Rows {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            left: limit,
            dropped: 0,
            regions: 0,
        }
    }

    /// Whether the row limit has been reached.
    pub(super) fn is_full(&self) -> bool {
        self.left == 0
    }

    /// Renders one row for each node and its descendants.
    pub(super) fn table(&mut self, nodes: &[Node], label: &str, html: &mut Html) {
        self.regions = 0;
        self.dropped = 0;
        html.element("table", &[("class", "tree")], |html| {
            html.leaf("caption", &[], label);
            html.element("thead", &[], |html| {
                html.element("tr", &[], |html| {
                    for heading in ["At", "Bytes", "Field", "Value"] {
                        html.leaf("th", &[("scope", "col")], heading);
                    }
                });
            });
            html.element("tbody", &[], |html| {
                for node in nodes {
                    self.add(node, 0, 0, html);
                }
            });
        });
        if self.dropped > 0 {
            let more = format!("… and {} more", count(self.dropped, "row"));
            html.leaf("p", &[("class", "more")], &more);
        }
    }

    fn add(&mut self, node: &Node, depth: usize, region: usize, html: &mut Html) {
        if self.takes_row() {
            row(node, depth, region, html);
        }
        for child in &node.children {
            self.add(child, depth + 1, region, html);
        }
        if let Some(inside) = &node.inside {
            self.regions += 1;
            let region = self.regions;
            if self.takes_row() {
                attributed(("inside", depth + 1, region), html, |html| {
                    html.leaf("td", &[], "0000");
                    html.leaf("td", &[], &inside.bytes.len().to_string());
                    html.leaf("th", &[("scope", "row")], &inside.what);
                    html.leaf("td", &[], &count(inside.bytes.len(), "byte"));
                });
            }
            for child in &inside.nodes {
                self.add(child, depth + 2, region, html);
            }
        }
    }

    fn takes_row(&mut self) -> bool {
        if self.left == 0 {
            self.dropped += 1;
            return false;
        }
        self.left -= 1;
        true
    }
}

fn row(node: &Node, depth: usize, region: usize, html: &mut Html) {
    attributed((part_class(node.part), depth, region), html, |html| {
        html.leaf("td", &[], &format!("{:04x}", node.offset));
        html.leaf("td", &[], &node.len.to_string());
        html.element("th", &[("scope", "row")], |html| {
            // De-emphasise length prefixes and similar framing.
            let tag = if node.role == Role::Prefix { "i" } else { "b" };
            html.leaf(tag, &[], &node.name);
            if node.ty != node.name {
                html.text(" ");
                html.leaf("span", &[], &node.ty);
            }
            let about = node.about();
            if !about.is_empty() {
                html.element("p", &[], |html| html.prose(about));
            }
        });
        html.element("td", &[], |html| {
            let value = shown_up_to(node, MAX_STRING_CHARS);
            if !value.is_empty() {
                html.leaf("b", &[], &value);
            }
            if !node.encoding.is_empty() {
                html.text(" ");
                let length = compact_length(node);
                html.leaf("span", &[], length.as_deref().unwrap_or(node.encoding));
            }
        });
    });
}

fn attributed(
    (class, depth, region): (&str, usize, usize),
    html: &mut Html,
    content: impl FnOnce(&mut Html),
) {
    let class = format!("{class} d{}", depth.min(MAX_DEPTH));
    let region = region.to_string();
    let attributes = [("class", class.as_str()), ("data-region", &region)];
    // Omit the region attribute for region 0, which nearly all rows use.
    let used = if region == "0" { 1 } else { 2 };
    html.element("tr", &attributes[..used], content);
}
