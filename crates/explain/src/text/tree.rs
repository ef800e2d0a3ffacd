use super::Look;
use super::table::{Align, Cell, Style, Table};
use super::value::{compact_length, shown};
use crate::{Node, Role, Tree};

/// The number of rows after which a new table begins. A table holds its cells in memory to align
/// them, which takes several times the size of its text.
const MAX_ROWS: usize = 10_000;

/// Formats one row per node: offset, length, name, type, value, encoding and description. A narrow
/// terminal omits the encoding, and then the type.
pub fn tree(tree: &Tree, look: Look) -> String {
    let mut out = String::new();
    append_tree(tree, look, &mut out);
    out
}

/// Like [`tree`], without a copy of the text.
pub(super) fn append_tree(tree: &Tree, look: Look, out: &mut String) {
    let mut table = new_table();
    let mut rows = 0;
    let mut add_row = |cells| {
        if rows == MAX_ROWS {
            out.push_str(&table.render(look));
            (table, rows) = (new_table(), 0);
        }
        table.row(cells);
        rows += 1;
    };

    for child in &tree.root.children {
        add(child, 0, &mut add_row);
    }
    out.push_str(&table.render(look));
}

fn new_table() -> Table {
    Table::new(&[
        ("OFFSET", Align::Right),
        ("LENGTH", Align::Right),
        ("FIELD", Align::Left),
        ("TYPE", Align::Optional),
        ("VALUE", Align::Wrap),
        ("ENCODING", Align::Optional),
        ("MEANING", Align::Wrap),
    ])
}

fn add(node: &Node, depth: usize, add_row: &mut impl FnMut(Vec<Cell>)) {
    let style = if is_named(node) {
        Style::Part(node.part)
    } else {
        Style::Dim
    };
    add_row(vec![
        Cell::new(format!("{:04x}", node.offset), Style::Dim),
        Cell::new(node.len, Style::Dim),
        Cell::new(format!("{}{}", "  ".repeat(depth), node.name), style),
        Cell::new(&node.ty, Style::Dim),
        Cell::from(shown(node)),
        Cell::new(node.encoding, Style::Dim),
        Cell::from(meaning(node)),
    ]);
    for child in &node.children {
        add(child, depth + 1, add_row);
    }
    if let Some(region) = &node.inside {
        // Offsets restart at 0 in a decompressed region.
        let title = format!("{}({})", "  ".repeat(depth + 1), region.what);
        add_row(vec![
            Cell::from(String::new()),
            Cell::new(region.bytes.len(), Style::Dim),
            Cell::new(title, Style::Bold),
        ]);
        for child in &region.nodes {
            add(child, depth + 2, add_row);
        }
    }
}

/// The last column. It explains a compact length, because a narrow terminal omits the encoding.
fn meaning(node: &Node) -> String {
    match (node.about(), compact_length(node)) {
        (about, None) => about.to_owned(),
        ("", Some(length)) => length,
        (about, Some(length)) => format!("{about} {length}"),
    }
}

/// Whether the node is content rather than framing, such as a length prefix.
fn is_named(node: &Node) -> bool {
    node.role != Role::Prefix
}
