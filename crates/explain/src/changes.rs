//! Compares two versions of a message.

use klamm_protocol::{ApiKey, ApiVersion};
use klamm_schema::{Field, Schema, Struct};

use crate::words::bytes;
use crate::{Direction, NoSuchVersion, message_schema, smallest_frame};

/// The differences between two versions of a request or response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The direction of the compared message: request or response.
    pub direction: Direction,
    /// The message's schema name, such as `FetchRequest`.
    pub message: &'static str,
    /// The two versions being compared.
    pub versions: (i16, i16),
    /// The header versions that the two message versions use.
    pub header_versions: (i16, i16),
    /// Whether each of the two versions is flexible, with compact lengths and tagged fields.
    pub flexible: (bool, bool),
    /// The size in bytes of a minimal example message in each of the two versions.
    pub sizes: (usize, usize),
    /// The added, removed and changed fields, in schema order.
    pub fields: Vec<FieldChange>,
}

/// A field that differs between two versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldChange {
    /// The dot-separated path to the field.
    pub path: String,
    /// The field's type.
    pub ty: String,
    /// The field's properties in the first of the compared versions; `None` if that version lacks
    /// the field.
    pub from: Option<Traits>,
    /// The field's properties in the second of the compared versions; `None` if that version lacks
    /// the field.
    pub to: Option<Traits>,
}

/// The properties of a field that can vary by version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traits {
    /// Whether the field is nullable.
    pub nullable: bool,
    /// The field's tag, if it is a tagged field.
    pub tag: Option<u32>,
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    Added,
    Removed,
    Changed,
    Same,
}

impl Sign {
    /// The marker that starts a diff line.
    pub(crate) fn symbol(self) -> char {
        match self {
            Self::Added => '+',
            Self::Removed => '-',
            Self::Changed => '~',
            Self::Same => '=',
        }
    }
}

/// One line of a human-readable diff.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) sign: Sign,
    pub(crate) text: String,
}

/// Compares two versions of a request or response.
pub fn changes(
    key: ApiKey,
    (from, to): (i16, i16),
    direction: Direction,
) -> Result<Changes, NoSuchVersion> {
    let size = |version| {
        let api = ApiVersion { key, version };
        smallest_frame(api, direction).map(|frame| frame.len())
    };
    let sizes = (size(from)?, size(to)?);
    let api = ApiVersion { key, version: from };
    let schema = message_schema(key, direction).ok_or(NoSuchVersion { api })?;
    let header = |version| direction.header_version(key, version);
    Ok(Changes {
        direction,
        message: &schema.name,
        versions: (from, to),
        header_versions: (header(from), header(to)),
        flexible: flexible(schema, (from, to)),
        sizes,
        fields: fields(schema, (from, to)),
    })
}

/// Describes the differences between two versions of a request or response.
pub(crate) fn between(
    key: ApiKey,
    direction: Direction,
    versions: (i16, i16),
) -> Result<Vec<Change>, NoSuchVersion> {
    let changes = changes(key, versions, direction)?;
    let mut lines = Vec::new();
    let (old, new) = changes.header_versions;
    if old != new {
        let text = format!("header version {old} becomes {new}");
        lines.push(change(Sign::Changed, text));
    }
    lines.extend(in_words(changes.flexible, &changes.fields));
    if lines.is_empty() {
        lines.push(change(Sign::Same, "no field changes"));
    }
    let (old, new) = changes.sizes;
    lines.push(if old == new {
        change(Sign::Same, format!("smallest instance: {}", bytes(old)))
    } else {
        let text = format!("smallest instance: {} instead of {old}", bytes(new));
        change(Sign::Changed, text)
    });
    Ok(lines)
}

/// Describes the differences in a message's fields and their encoding.
pub(crate) fn of_fields(schema: &Schema, versions: (i16, i16)) -> Vec<Change> {
    in_words(flexible(schema, versions), &fields(schema, versions))
}

fn in_words(flexible: (bool, bool), fields: &[FieldChange]) -> Vec<Change> {
    let mut lines = Vec::new();
    match flexible {
        (false, true) => lines.push(change(
            Sign::Changed,
            "lengths become compact, structs end with tagged fields",
        )),
        (true, false) => lines.push(change(
            Sign::Changed,
            "lengths are no longer compact, tagged fields are gone",
        )),
        _ => {}
    }
    lines.extend(fields.iter().filter_map(|field| {
        let path = &field.path;
        match (field.from, field.to) {
            (None, None) => None,
            (None, Some(new)) => {
                let text = format!("{path}: {}", field.text(new));
                Some(change(Sign::Added, text))
            }
            (Some(old), None) => {
                let text = format!("{path}: {}", field.text(old));
                Some(change(Sign::Removed, text))
            }
            (Some(old), Some(new)) => {
                let (old, new) = (field.text(old), field.text(new));
                let text = format!("{path}: {old} becomes {new}");
                Some(change(Sign::Changed, text))
            }
        }
    }));
    lines
}

fn change(sign: Sign, text: impl Into<String>) -> Change {
    Change {
        sign,
        text: text.into(),
    }
}

fn flexible(schema: &Schema, (from, to): (i16, i16)) -> (bool, bool) {
    let is_flexible = |version| schema.flexible_versions.contains(version);
    (is_flexible(from), is_flexible(to))
}

fn fields(schema: &Schema, versions: (i16, i16)) -> Vec<FieldChange> {
    let mut found = Vec::new();
    walk(schema, &schema.root, versions, &mut Vec::new(), &mut found);
    found
}

fn walk<'a>(
    schema: &'a Schema,
    owner: &'a Struct,
    (from, to): (i16, i16),
    path: &mut Vec<&'a str>,
    found: &mut Vec<FieldChange>,
) {
    for field in &owner.fields {
        path.push(&field.name);
        let (old, new) = (Traits::of(field, from), Traits::of(field, to));
        if old != new {
            found.push(FieldChange {
                path: path.join("."),
                ty: field.ty.to_string(),
                from: old,
                to: new,
            });
        }
        if old.is_some()
            && new.is_some()
            && let Some(owner) = field.ty.struct_name().and_then(|name| schema.find(name))
        {
            walk(schema, owner, (from, to), path, found);
        }
        path.pop();
    }
}

impl FieldChange {
    fn text(&self, traits: Traits) -> String {
        let mut text = self.ty.clone();
        if traits.nullable {
            text.push_str(", nullable");
        }
        if let Some(tag) = traits.tag {
            text.push_str(&format!(", tag {tag}"));
        }
        text
    }
}

impl Traits {
    fn of(field: &Field, version: i16) -> Option<Self> {
        field.versions.contains(version).then(|| Self {
            nullable: field.nullable_versions.contains(version),
            tag: field.tag.filter(|_| field.is_tagged(version)),
        })
    }
}
