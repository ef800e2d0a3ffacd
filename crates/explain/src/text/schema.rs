use klamm_schema::Schema;

use super::Look;
use super::table::{Align, Cell, Style, Table};
use crate::fields::fields;

/// Formats the schema of a message version, with nested fields indented.
pub(super) fn schema_text(schema: &'static Schema, version: i16, look: Look) -> String {
    let mut table = Table::new(&[
        ("FIELD", Align::Left),
        ("TYPE", Align::Wrap),
        ("VERSIONS", Align::Optional),
        ("NOTES", Align::Wrap),
    ]);
    for row in fields(schema, version) {
        table.row(vec![
            Cell::from(format!("{}{}", "  ".repeat(row.depth), row.name)),
            Cell::new(row.ty, Style::Dim),
            Cell::new(row.versions, Style::Dim),
            Cell::new(row.notes, Style::Dim),
        ]);
    }
    table.render(look)
}
