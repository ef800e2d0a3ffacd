//! Rust names, types and version conditions, shared by the code generators.

use std::collections::BTreeMap;

use crate::{Default, Field, Schema, Struct, Type, Versions, snake_case};

/// A schema, and the Rust names of its structs.
pub(super) struct Shape<'a> {
    pub(super) schema: &'a Schema,
    /// The Rust names of renamed structs, by their name in the schema. A struct is renamed if a
    /// request and its response both define a struct with that name.
    pub(super) renamed: BTreeMap<String, String>,
}

/// A check on the message version in generated code. If the result is the same in every version,
/// the generator reduces the check to `Always` or `Never`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum When {
    Always,
    Never,
    /// The condition holds in only some versions. The string is the Rust expression that tests it,
    /// such as `version >= 3`.
    If(String),
}

impl When {
    /// Builds a check that the message version is in `versions`. `among` holds all versions that
    /// can reach the check. A comparison is omitted if it is true for all of those versions.
    pub(super) fn in_versions(versions: Versions, among: Versions) -> Self {
        let both = versions.intersect(among);
        if both.is_empty() {
            return Self::Never;
        }
        let low = (both.min > among.min).then(|| format!("version >= {}", both.min));
        let high = (both.max < among.max).then(|| format!("version <= {}", both.max));
        match (low, high) {
            (None, None) => Self::Always,
            (Some(_), Some(_)) if both.min == both.max => {
                Self::If(format!("version == {}", both.min))
            }
            (Some(_), Some(_)) => {
                Self::If(format!("({}..={}).contains(&version)", both.min, both.max))
            }
            (Some(one), None) | (None, Some(one)) => Self::If(one),
        }
    }

    /// Returns the version condition as a Rust expression.
    pub(super) fn expression(&self) -> &str {
        match self {
            Self::Always => "true",
            Self::Never => "false",
            Self::If(expression) => expression,
        }
    }
}

impl<'a> Shape<'a> {
    /// Returns the message's top-level struct, followed by its nested and common structs.
    pub(super) fn structs(&self) -> impl Iterator<Item = &'a Struct> {
        std::iter::once(&self.schema.root).chain(&self.schema.structs)
    }

    /// The versions in which a struct can occur.
    pub(super) fn versions(&self, owner: &Struct) -> Versions {
        self.schema.valid_versions.intersect(owner.versions)
    }

    /// The name of a struct in Rust.
    pub(super) fn struct_name<'b>(&'b self, name: &'b str) -> &'b str {
        self.renamed.get(name).map_or(name, String::as_str)
    }

    /// Whether any valid version of the message is flexible, and so can carry tagged fields.
    pub(super) fn ever_flexible(&self) -> bool {
        !self
            .schema
            .flexible_versions
            .intersect(self.schema.valid_versions)
            .is_empty()
    }

    /// Returns the check for the flexible message versions, in which the struct ends with tagged
    /// fields.
    pub(super) fn flexible(&self, owner: &Struct) -> When {
        When::in_versions(self.schema.flexible_versions, self.versions(owner))
    }

    /// Returns a Rust expression that tests whether the field has a compact length prefix. Normally
    /// this is just the generated code's `flexible` variable. A field with its own
    /// `flexibleVersions` gets a version check instead.
    pub(super) fn compact(&self, owner: &Struct, field: &Field) -> String {
        match field.flexible_versions {
            None => "flexible".to_owned(),
            Some(versions) => When::in_versions(versions, self.versions(owner))
                .expression()
                .to_owned(),
        }
    }

    /// Returns the check for the message versions that encode `field` as a regular, untagged field.
    pub(super) fn plain(&self, owner: &Struct, field: &Field) -> When {
        let versions = self.versions(owner);
        let present = field.versions.intersect(versions);
        let tagged = field.tagged_versions.intersect(present);
        if tagged.is_empty() {
            return When::in_versions(present, versions);
        }
        // A field turns from plain to tagged, never back.
        When::in_versions(Versions::new(present.min, tagged.min - 1), versions)
    }

    /// Returns the first message version that contains `field`. Returns `None` if the struct's
    /// latest version lacks the field.
    pub(super) fn since(&self, owner: &Struct, field: &Field) -> Option<i16> {
        let versions = self.versions(owner);
        let present = field.versions.intersect(versions);
        (!present.is_empty() && present.max == versions.max).then_some(present.min)
    }

    /// Returns the check for the message versions that encode `field` as a tagged field.
    pub(super) fn tagged(&self, owner: &Struct, field: &Field) -> When {
        When::in_versions(
            field.tagged_versions.intersect(field.versions),
            self.versions(owner),
        )
    }

    /// Returns the check for the message versions that contain `field`, whether tagged or not.
    pub(super) fn present(&self, owner: &Struct, field: &Field) -> When {
        When::in_versions(field.versions, self.versions(owner))
    }

    /// Returns the check for the message versions in which `field` may be null.
    pub(super) fn nullable(&self, owner: &Struct, field: &Field) -> When {
        When::in_versions(
            field.nullable_versions,
            self.versions(owner).intersect(field.versions),
        )
    }

    /// Lists a struct's tagged fields, sorted by tag. Each entry holds the tag, the field, and the
    /// check for the message versions in which the field is tagged.
    pub(super) fn tagged_fields<'b>(&self, owner: &'b Struct) -> Vec<(u32, &'b Field, When)> {
        let mut fields: Vec<_> = owner
            .fields
            .iter()
            .filter_map(|field| Some((field.tag?, field, self.tagged(owner, field))))
            .filter(|(_, _, when)| *when != When::Never)
            .collect();
        fields.sort_by_key(|(tag, _, _)| *tag);
        fields
    }

    /// The Rust type for `ty`, which is the type or element type of `field`.
    fn rust_type(&self, field: &Field, ty: &Type) -> String {
        match ty {
            Type::Bool => "bool".to_owned(),
            Type::Int8 => "i8".to_owned(),
            Type::Int16 => "i16".to_owned(),
            Type::Uint16 => "u16".to_owned(),
            Type::Int32 => "i32".to_owned(),
            Type::Uint32 => "u32".to_owned(),
            Type::Int64 => "i64".to_owned(),
            Type::Float64 => "f64".to_owned(),
            Type::Uuid => "Uuid".to_owned(),
            Type::String => "SmallString".to_owned(),
            Type::Bytes | Type::Records => "Bytes".to_owned(),
            Type::Struct(name) => self.struct_name(name).to_owned(),
            Type::Array(element) => match **element {
                Type::Int32 => format!("SmallVec<i32, {}>", inline_of(field)),
                _ => format!("Vec<{}>", self.rust_type(field, element)),
            },
        }
    }

    /// The Rust type of a field.
    pub(super) fn field_type(&self, field: &Field) -> String {
        let ty = self.rust_type(field, &field.ty);
        if field.is_nullable() {
            format!("Option<{ty}>")
        } else {
            ty
        }
    }

    /// The expression for a field's default value.
    pub(super) fn default_value(&self, field: &Field) -> String {
        let value = match (&field.default, &field.ty) {
            (Default::Null, _) => return "None".to_owned(),
            (Default::True, _) => "true".to_owned(),
            (Default::Int(i64::MIN), _) => "i64::MIN".to_owned(),
            (Default::Int(number), _) => number.to_string(),
            (Default::Float(number), _) => format!("{number:?}"),
            (Default::Text(text), _) => format!("SmallString::from_static({text:?})"),
            (Default::Zero, Type::Bool) => "false".to_owned(),
            (Default::Zero, Type::Float64) => "0.0".to_owned(),
            (Default::Zero, Type::Uuid) => "Uuid::ZERO".to_owned(),
            (Default::Zero, Type::Struct(name)) => format!("{}::default()", self.struct_name(name)),
            (Default::Zero, Type::String) => "SmallString::new()".to_owned(),
            (Default::Zero, Type::Bytes | Type::Records) => "Bytes::new()".to_owned(),
            (Default::Zero, Type::Array(element)) => match **element {
                Type::Int32 => "SmallVec::new()".to_owned(),
                _ => "Vec::new()".to_owned(),
            },
            (Default::Zero, _) => "0".to_owned(),
        };
        if field.is_nullable() {
            format!("Some({value})")
        } else {
            value
        }
    }

    /// The Rust expression that is true if the field has a non-default value.
    pub(super) fn is_set(&self, field: &Field) -> String {
        let name = field_name(field);
        let empties = matches!(
            field.ty,
            Type::String | Type::Bytes | Type::Records | Type::Array(_)
        );
        match (&field.default, field.is_nullable()) {
            (Default::Null, _) => format!("self.{name}.is_some()"),
            (Default::Zero, false) if empties => format!("!self.{name}.is_empty()"),
            (Default::Zero, true) if empties => {
                format!("self.{name}.as_ref().is_none_or(|value| !value.is_empty())")
            }
            (Default::Zero, false) if field.ty == Type::Bool => format!("self.{name}"),
            (Default::True, false) => format!("!self.{name}"),
            (Default::Text(text), false) => format!("self.{name} != *{text:?}"),
            (Default::Text(text), true) => {
                format!("self.{name}.as_ref().is_none_or(|value| *value != *{text:?})")
            }
            _ => format!("self.{name} != {}", self.default_value(field)),
        }
    }
}

/// The number of elements that an integer array field stores without a heap allocation.
fn inline_of(field: &Field) -> usize {
    if field.name.starts_with("Partition") {
        // Partition lists: fill one 64-byte cache line.
        14
    } else {
        // Replica lists: enough for common replication factors.
        4
    }
}

/// A field's name in Rust.
pub(super) fn field_name(field: &Field) -> String {
    identifier(&snake_case(&field.name))
}

/// Escapes a name if it is a Rust keyword.
pub(super) fn identifier(name: &str) -> String {
    const KEYWORDS: &[&str] = &[
        "abstract", "as", "async", "await", "become", "box", "break", "const", "continue", "do",
        "dyn", "else", "enum", "extern", "false", "final", "fn", "for", "gen", "if", "impl", "in",
        "let", "loop", "macro", "match", "mod", "move", "mut", "override", "priv", "pub", "ref",
        "return", "static", "struct", "trait", "true", "try", "type", "typeof", "unsafe",
        "unsized", "use", "virtual", "where", "while", "yield",
    ];
    if KEYWORDS.contains(&name) {
        format!("r#{name}")
    } else {
        name.to_owned()
    }
}
