use super::page::{facts_table, paragraph};
use super::table::{Align, Cell, Style, Table};
use super::{Look, layout, schema_text};
use crate::smallest::SAMPLE_NOTE;
use crate::{NoSuchRecord, RecordType, Tree, about, smallest_record};

/// Formats the reference page for one version of a record type: its properties and a minimal
/// example.
pub fn record_page(
    kind: &'static RecordType,
    version: i16,
    look: Look,
) -> Result<String, NoSuchRecord> {
    let record = smallest_record(kind, version).ok_or(NoSuchRecord {
        name: kind.name,
        version,
    })?;
    let mut out = format!("{}\n", look.bold(&format!("{} ({})", kind.name, kind.code)));
    if let Some(text) = about::message(&kind.value.name) {
        paragraph(text, look, &mut out);
    }
    out.push('\n');
    let size = |tree: &Tree| crate::words::bytes(tree.bytes.len());
    facts_table(
        &[
            ("type", kind.code.to_string()),
            (
                "topic",
                kind.contents.topic().unwrap_or_default().to_owned(),
            ),
            ("version", version.to_string()),
            ("versions", kind.value.valid_versions.to_string()),
            (
                "flexible versions",
                kind.value.flexible_versions.to_string(),
            ),
            (
                "smallest key",
                record.key.as_ref().map_or("none".to_owned(), size),
            ),
            ("smallest value", size(&record.value)),
        ],
        look,
        &mut out,
    );
    out.push('\n');
    paragraph(SAMPLE_NOTE, look, &mut out);

    let key = kind.key.zip(record.key.as_ref());
    for (schema, tree) in key.into_iter().chain([(kind.value, &record.value)]) {
        let shown = tree.subject.message_version.unwrap_or(version);
        let title = format!("{} v{shown}", schema.name);
        out.push_str(&format!("\n{}: {}\n", look.bold(&title), size(tree)));
        if schema.name != kind.value.name
            && let Some(text) = about::message(&schema.name)
        {
            paragraph(text, look, &mut out);
        }
        out.push('\n');
        out.push_str(&layout(tree, look));
        out.push('\n');
        out.push_str(&super::tree(tree, look));
        out.push_str(&format!("\n{}\n", look.bold("Schema")));
        out.push_str(&schema_text(schema, shown, look));
    }
    Ok(out)
}

/// Formats a table of all record types.
pub fn record_list(look: Look) -> String {
    let mut table = Table::new(&[
        ("TYPE", Align::Right),
        ("NAME", Align::Left),
        ("VERSIONS", Align::Left),
        ("FLEXIBLE", Align::Optional),
        ("TOPIC", Align::Wrap),
        ("PURPOSE", Align::Wrap),
    ]);
    for kind in RecordType::all() {
        table.row(vec![
            Cell::new(kind.code, Style::Dim),
            Cell::from(kind.name),
            Cell::from(kind.value.valid_versions),
            Cell::new(kind.value.flexible_versions, Style::Dim),
            Cell::new(kind.contents.topic().unwrap_or_default(), Style::Dim),
            Cell::from(about::message(&kind.value.name).unwrap_or_default()),
        ]);
    }
    table.render(look)
}
