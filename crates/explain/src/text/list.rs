use klamm_protocol::ApiKey;

use super::Look;
use super::table::{Align, Cell, Style, Table};
use crate::{Direction, about, message_schema};

/// Formats a table of all APIs.
pub fn list(look: Look) -> String {
    let mut table = Table::new(&[
        ("KEY", Align::Right),
        ("NAME", Align::Left),
        ("VERSIONS", Align::Left),
        ("FLEXIBLE", Align::Optional),
        ("LISTENERS", Align::Wrap),
        ("PURPOSE", Align::Wrap),
    ]);
    for key in ApiKey::all() {
        let Some(schema) = message_schema(key, Direction::Request) else {
            continue;
        };
        let versions = match schema.valid_versions {
            valid if valid.is_empty() => "removed".to_owned(),
            valid if schema.latest_version_unstable => format!("{valid} ({} unstable)", valid.max),
            valid => valid.to_string(),
        };
        let listeners: Vec<&str> = key
            .listeners()
            .iter()
            .map(|listener| crate::json::listener(*listener))
            .collect();
        table.row(vec![
            Cell::new(key.0, Style::Dim),
            Cell::from(key.name().unwrap_or_default()),
            Cell::from(versions),
            Cell::new(schema.flexible_versions, Style::Dim),
            Cell::new(listeners.join(", "), Style::Dim),
            Cell::from(about::message(&schema.name).unwrap_or_default()),
        ]);
    }
    table.render(look)
}
