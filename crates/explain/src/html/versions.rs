use klamm_schema::Schema;

use super::element::Html;
use super::packed::packed;
use super::table::{named, table};
use crate::changes::{Change, Sign};
use crate::fields::fields;
use crate::schema_source;

/// The versions that a page can switch between.
pub(super) struct Versions {
    pub(super) all: Vec<i16>,
    /// The index in `all` of the version shown when the page loads.
    pub(super) shown: usize,
    /// The first unstable version; later ones are unstable too.
    pub(super) unstable: Option<i16>,
}

impl Versions {
    /// Renders the version picker, the initially selected version and the change history. `panels`
    /// holds the HTML of every version; it is embedded in compressed form, so that JavaScript can
    /// switch between versions.
    pub(super) fn add(&self, panels: &[Html], changes: &Html, html: &mut Html) {
        self.picker(html);
        html.element("div", &[("id", "version")], |html| {
            html.append(&panels[self.shown]);
        });
        html.append(changes);
        packed("versions", panels.iter(), html);
    }

    /// Renders the version picker, which needs JavaScript.
    fn picker(&self, html: &mut Html) {
        let shown = self.all[self.shown];
        let text = format!("This is version {shown}; enable JavaScript to see the others.");
        html.leaf("p", &[("class", "quiet alone")], &text);
        let attributes = [("class", "versions"), ("hidden", "")];
        html.element("fieldset", &attributes, |html| {
            html.leaf("legend", &[], "Version");
            for version in &self.all {
                html.element("label", &[], |html| {
                    let value = version.to_string();
                    let attributes = [
                        ("type", "radio"),
                        ("name", "version"),
                        ("value", value.as_str()),
                        ("checked", ""),
                    ];
                    let used = if *version == shown { 4 } else { 3 };
                    html.void("input", &attributes[..used]);
                    html.leaf("span", &[], &value);
                    if self.unstable.is_some_and(|first| first <= *version) {
                        html.leaf("em", &[], "unstable");
                    }
                });
            }
        });
    }
}

/// Renders the schema table of a message version.
pub(super) fn schema(schema: &'static Schema, version: i16, id: &str, html: &mut Html) {
    let label = format!("{} v{version}", schema.name);
    html.leaf("h2", &[("id", id)], &label);
    let caption = format!("Schema of {label}");
    let headings = ["Field", "Type", "Versions", "Notes"];
    table("schema", &caption, &headings, html, |html| {
        for row in fields(schema, version) {
            html.element("tr", &[("class", &format!("d{}", row.depth))], |html| {
                named(row.name, None, row.about, html);
                for cell in [&row.ty, &row.versions, &row.notes] {
                    html.leaf("td", &[], cell);
                }
            });
        }
    });
}

/// Renders the JSON definitions of schemas, which cover all versions.
pub(super) fn json_section(schemas: impl IntoIterator<Item = &'static Schema>, html: &mut Html) {
    html.element("section", &[("id", "json"), ("data-tab", "JSON")], |html| {
        for schema in schemas {
            html.leaf("h2", &[], &format!("{}.json", schema.name));
            let source = schema_source(&schema.name).unwrap_or_default();
            html.leaf("pre", &[], source);
        }
    });
}

/// Renders a titled list of changes.
pub(super) fn changes(title: &str, changes: &[Change], html: &mut Html) {
    html.element("div", &[], |html| {
        html.leaf("h4", &[], title);
        html.element("ul", &[], |html| {
            for change in changes {
                let (class, word) = match change.sign {
                    Sign::Added => ("added", "added: "),
                    Sign::Removed => ("removed", "removed: "),
                    Sign::Changed => ("changed", ""),
                    Sign::Same => ("same", ""),
                };
                html.element("li", &[("class", class)], |html| {
                    // The marker is drawn by CSS, so add a word for screen readers.
                    if !word.is_empty() {
                        html.leaf("span", &[("class", "unseen")], word);
                    }
                    html.text(&change.text);
                });
            }
        });
    });
}

/// Renders the version history, newest first. `add` renders the changes between two versions.
pub(super) fn changes_section<E>(
    (first, last): (i16, i16),
    html: &mut Html,
    mut add: impl FnMut((i16, i16), &mut Html) -> Result<(), E>,
) -> Result<(), E> {
    let attributes = [("id", "changes"), ("data-tab", "Changes")];
    html.element("section", &attributes, |html| {
        html.leaf("h2", &[], "Version history");
        if first == last {
            let text = format!("There is only version {first}.");
            html.leaf("p", &[], &text);
        }
        for to in (first + 1..=last).rev() {
            let from = to - 1;
            html.leaf("h3", &[], &format!("Version {from} to {to}"));
            html.element("div", &[("class", "changes")], |html| add((from, to), html))?;
        }
        Ok(())
    })
}
