//! Rust names, types and version conditions, shared by the code generators.

use std::collections::BTreeMap;

use crate::{Default, Field, Schema, Struct, Type, Versions, snake_case};

/// A schema, and the Rust names of its structs.
pub(super) struct Shape<'a> {
    pub(super) schema: &'a Schema,
    /// Maps schema names to Rust names for the structs that were renamed because a request and its
    /// response both define them.
    pub(super) renamed: BTreeMap<String, String>,
}

/// A version condition, simplified at generation time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum When {
    Always,
    Never,
    /// The condition holds in only some versions. The string is the Rust expression that tests it,
    /// such as `version >= 3`.
    If(String),
}

impl When {
    /// Builds the condition that tests whether the message version is in `versions`. The version is
    /// already known to be in `among`, so comparisons that would always be true are omitted.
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
    /// The message's own struct, then all others.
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

    /// The condition under which a struct has a tagged section.
    pub(super) fn flexible(&self, owner: &Struct) -> When {
        When::in_versions(self.schema.flexible_versions, self.versions(owner))
    }

    /// Returns a Rust expression that is true when the field's length uses the compact encoding.
    /// The expression is the generated code's `flexible` variable, or a version check if the field
    /// has its own `flexibleVersions`.
    pub(super) fn compact(&self, owner: &Struct, field: &Field) -> String {
        match field.flexible_versions {
            None => "flexible".to_owned(),
            Some(versions) => When::in_versions(versions, self.versions(owner))
                .expression()
                .to_owned(),
        }
    }

    /// The condition under which a field is present and untagged.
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

    /// A field's first version, if it remains present through the latest version.
    pub(super) fn since(&self, owner: &Struct, field: &Field) -> Option<i16> {
        let versions = self.versions(owner);
        let present = field.versions.intersect(versions);
        (!present.is_empty() && present.max == versions.max).then_some(present.min)
    }

    /// The condition under which a field is tagged.
    pub(super) fn tagged(&self, owner: &Struct, field: &Field) -> When {
        When::in_versions(
            field.tagged_versions.intersect(field.versions),
            self.versions(owner),
        )
    }

    /// The condition under which a field is present, tagged or not.
    pub(super) fn present(&self, owner: &Struct, field: &Field) -> When {
        When::in_versions(field.versions, self.versions(owner))
    }

    /// The condition under which a field is nullable.
    pub(super) fn nullable(&self, owner: &Struct, field: &Field) -> When {
        When::in_versions(
            field.nullable_versions,
            self.versions(owner).intersect(field.versions),
        )
    }

    /// The fields that are tagged in any version, sorted by tag. Each comes with its tag and the
    /// condition under which it is tagged.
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
                Type::Int32 => format!("SmallVec<[i32; {}]>", inline_of(field)),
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
