use klamm_schema::Schema;

use super::Look;
use super::table::Table;
use crate::fields::fields;

/// Formats the schema of a message version, with nested fields indented.
pub fn schema_text(schema: &'static Schema, version: i16, look: Look) -> String {
    let mut table = Table::new(&["FIELD", "TYPE", "VERSIONS", "NOTES"], &[]);
    for row in fields(schema, version) {
        table.row(vec![
            (format!("{}{}", "  ".repeat(row.depth), row.name), ""),
            (row.ty, "2"),
            (row.versions, "2"),
            (row.notes, "2"),
        ]);
    }
    table.render(look)
}
