//! The parsed form of a schema.

use crate::Versions;

/// The kind of message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The body of a request.
    Request,
    /// The body of a response.
    Response,
    /// A request's or response's header.
    Header,
    /// A record of the metadata log.
    Metadata,
    /// A schema of type `data`: any other serialized structure, such as a Raft control record, a
    /// storage file or data embedded in another message.
    Data,
    /// The key of a coordinator's record.
    CoordinatorKey,
    /// The value of a coordinator's record.
    CoordinatorValue,
}

/// One schema file.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The API key. In the schema of a metadata or coordinator record, this is the record type
    /// instead.
    pub api_key: Option<i16>,
    /// The kind of message.
    pub kind: Kind,
    /// The message's name, such as `ElectLeadersRequest`.
    pub name: String,
    /// The listener types that serve the API: `broker`, `controller` or both. Only request schemas
    /// set this.
    pub listeners: Vec<String>,
    /// The message's supported versions (`validVersions`).
    pub valid_versions: Versions,
    /// The versions with compact lengths and tagged fields.
    pub flexible_versions: Versions,
    /// Whether the latest version may still change.
    pub latest_version_unstable: bool,
    /// The message's top-level struct.
    pub root: Struct,
    /// The common and nested structs, in order of definition.
    pub structs: Vec<Struct>,
}

/// A struct definition: either the message itself or the type of a nested field.
#[derive(Clone, Debug)]
pub struct Struct {
    /// The name in the schema.
    pub name: String,
    /// The message versions that contain the struct.
    pub versions: Versions,
    /// The fields in wire order, except that tagged fields are encoded last, sorted by tag.
    pub fields: Vec<Field>,
}

/// The definition of a field in a struct.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name in the schema.
    pub name: String,
    /// The field's description. Empty in the schemas bundled with klamm.
    pub about: String,
    /// The field's type.
    pub ty: Type,
    /// The message versions that contain the field.
    pub versions: Versions,
    /// The versions in which the field may be null.
    pub nullable_versions: Versions,
    /// The versions in which the field is encoded as a tagged field.
    pub tagged_versions: Versions,
    /// The tag, if the field is tagged in any version.
    pub tag: Option<u32>,
    /// The field's own `flexibleVersions`: the versions in which its length has the compact
    /// encoding. If `None`, the message's flexible versions apply.
    pub flexible_versions: Option<Versions>,
    /// Whether the encoder may silently drop this field in a version that lacks it. If false,
    /// encoding a non-default value in such a version fails.
    pub ignorable: bool,
    /// The field's default value.
    pub default: Default,
    /// Whether the field is part of the key when an array of its struct is treated as a map.
    pub map_key: bool,
    /// The entity type, such as `topicName`.
    pub entity_type: Option<String>,
}

impl Field {
    /// Whether the field may be null in any version.
    pub fn is_nullable(&self) -> bool {
        !self.nullable_versions.is_empty()
    }

    /// Whether the field is encoded as a tagged field in `version`.
    pub fn is_tagged(&self, version: i16) -> bool {
        self.tagged_versions.contains(version) && self.versions.contains(version)
    }
}

/// A field's type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// A byte that is 0 or 1.
    Bool,
    /// A signed 8-bit integer.
    Int8,
    /// A signed 16-bit integer.
    Int16,
    /// An unsigned 16-bit integer.
    Uint16,
    /// A signed 32-bit integer.
    Int32,
    /// An unsigned 32-bit integer.
    Uint32,
    /// A signed 64-bit integer.
    Int64,
    /// A 64-bit floating-point number.
    Float64,
    /// A 16-byte UUID.
    Uuid,
    /// A length-prefixed UTF-8 string.
    String,
    /// A length-prefixed byte array.
    Bytes,
    /// Length-prefixed record batches.
    Records,
    /// A struct of the same schema, by name.
    Struct(String),
    /// An array of anything but arrays.
    Array(Box<Type>),
}

impl Type {
    /// The encoded size in bytes, if it is fixed.
    pub fn fixed_size(&self) -> Option<usize> {
        match self {
            Self::Bool | Self::Int8 => Some(1),
            Self::Int16 | Self::Uint16 => Some(2),
            Self::Int32 | Self::Uint32 => Some(4),
            Self::Int64 | Self::Float64 => Some(8),
            Self::Uuid => Some(16),
            _ => None,
        }
    }

    /// The struct name, for a struct or an array of structs.
    pub fn struct_name(&self) -> Option<&str> {
        match self {
            Self::Struct(name) => Some(name),
            Self::Array(element) => element.struct_name(),
            _ => None,
        }
    }
}

impl std::fmt::Display for Type {
    /// Formats the type as in a schema file, such as `[]int32`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Bool => "bool",
            Self::Int8 => "int8",
            Self::Int16 => "int16",
            Self::Uint16 => "uint16",
            Self::Int32 => "int32",
            Self::Uint32 => "uint32",
            Self::Int64 => "int64",
            Self::Float64 => "float64",
            Self::Uuid => "uuid",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Records => "records",
            Self::Struct(name) => name,
            Self::Array(element) => return write!(f, "[]{element}"),
        })
    }
}

/// A field's default value.
#[derive(Clone, Debug, PartialEq)]
pub enum Default {
    /// Null, which is allowed only for a nullable field.
    Null,
    /// The type's zero value: false, 0, empty, or a struct of defaults.
    Zero,
    /// The boolean `true`.
    True,
    /// An integer other than 0.
    Int(i64),
    /// A floating-point number other than 0.
    Float(f64),
    /// A non-empty string.
    Text(String),
}

impl Schema {
    /// The struct with this name.
    pub fn find(&self, name: &str) -> Option<&Struct> {
        self.structs.iter().find(|candidate| candidate.name == name)
    }

    /// Resolves a struct name, which parsing has already validated.
    pub(crate) fn resolve(&self, name: &str) -> &Struct {
        self.find(name).expect("parsing resolves every struct name")
    }

    /// Whether `field` has a compact (varint) length prefix in `version`.
    pub fn is_compact(&self, field: &Field, version: i16) -> bool {
        field
            .flexible_versions
            .unwrap_or(self.flexible_versions)
            .contains(version)
    }

    /// The versions to advertise, which exclude an unstable latest version.
    pub fn stable_versions(&self) -> Versions {
        let Versions { min, max } = self.valid_versions;
        if self.latest_version_unstable {
            Versions::new(min, max - 1)
        } else {
            self.valid_versions
        }
    }
}
