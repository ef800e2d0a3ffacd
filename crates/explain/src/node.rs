use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use klamm_protocol::{ApiVersion, SmallString};

use crate::Direction;
use crate::about;

/// The [`Node::encoding`] of a value whose length is stored as an unsigned varint, plus one.
pub(crate) const COMPACT: &str = "compact, n+1";

/// The start of the [`Problem`] that reports the node limit.
pub(crate) const NODE_LIMIT: &str = "the rest is not shown: the limit is";

/// The section of a message that a byte belongs to. Each has its own colour in hex dumps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    /// The size prefix.
    Frame,
    /// The header of a request or response.
    Header,
    /// The body: fields of a message.
    Body,
    /// The header of a record batch, or a legacy message (magic 0 or 1).
    Batch,
    /// A record.
    Record,
    /// A section of tagged fields.
    Tagged,
    /// Undecodable or trailing bytes.
    Unread,
}

impl Part {
    /// All parts, in wire order.
    pub const ALL: [Self; 7] = [
        Self::Frame,
        Self::Header,
        Self::Body,
        Self::Batch,
        Self::Record,
        Self::Tagged,
        Self::Unread,
    ];

    /// The name used in text and JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Frame => "frame",
            Self::Header => "header",
            Self::Body => "body",
            Self::Batch => "batch",
            Self::Record => "record",
            Self::Tagged => "tagged fields",
            Self::Unread => "unread",
        }
    }
}

/// The structural role of a node in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// A node that only groups other nodes: a frame, a header, a body, a tagged fields section, or
    /// a single tagged field together with its tag and size.
    Group,
    /// A field with a name and a value.
    Field,
    /// One item of a sequence: an array element, a record batch or a record.
    Element,
    /// Framing for the next node: a length, count, null marker, tag or size.
    Prefix,
    /// The data of a tagged field that is not in the schema.
    Unknown,
    /// Bytes that were not decoded.
    Rest,
}

/// A node's value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// No value of its own; see the node's children.
    None,
    /// Null.
    Null,
    /// A `bool`.
    Bool(bool),
    /// Any integer.
    Int(i64),
    /// A `float64`.
    Float(f64),
    /// A `uuid`.
    Uuid([u8; 16]),
    /// A `string`.
    Text(SmallString),
    /// A byte array, without its length prefix.
    Bytes(Bytes),
    /// Bytes that contain record batches or an embedded message. The node's children hold the
    /// decoded content.
    Opened(Bytes),
    /// The declared element count of an array.
    Count(usize),
    /// A masked secret with this length in bytes.
    Hidden(usize),
}

/// The key for looking up the documentation of a message, struct or field. A message name is either
/// a schema name or the name of a format that has no schema, such as `RecordBatch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// A whole message, identified by name.
    Message(&'static str),
    /// A struct inside of a message.
    Struct {
        /// The message's name.
        message: &'static str,
        /// The struct's name.
        name: &'static str,
    },
    /// A field of a message or of a nested struct.
    Field {
        /// The message's name, such as `ElectLeadersRequest`.
        message: &'static str,
        /// The enclosing struct's name, or the message name for a top-level field.
        owner: &'static str,
        /// The field's name.
        name: &'static str,
    },
}

/// A node in the tree of decoded fields, which describes one range of bytes.
///
/// The children of a node divide its range in order, without gaps or overlaps. Every byte therefore
/// belongs to exactly one leaf.
#[derive(Clone, Debug)]
pub struct Node {
    /// The schema field name, an index such as `[0]`, or a label such as `size`.
    pub name: Cow<'static, str>,
    /// The type, as written in the schema.
    pub ty: Cow<'static, str>,
    /// The node's structural role.
    pub role: Role,
    /// The message section that contains the node.
    pub part: Part,
    /// The decoded value.
    pub value: Value,
    /// How the value, or its length, is encoded.
    pub encoding: &'static str,
    /// The byte offset within the input, or within the enclosing decompressed data.
    pub offset: usize,
    /// The length in bytes, including any prefix.
    pub len: usize,
    /// The size of the length prefix in bytes.
    pub prefix: usize,
    /// An interpretation of the value, such as an error name, a date or attribute flags.
    pub note: Option<Cow<'static, str>>,
    /// The message, struct or field whose documentation describes this node.
    pub place: Option<Place>,
    /// The child nodes, in wire order.
    pub children: Vec<Node>,
    /// The decompressed content, if the node is compressed.
    pub inside: Option<Box<Region>>,
}

impl Node {
    /// The documentation of the node's message, struct or field; empty if there is none.
    pub fn about(&self) -> &'static str {
        self.place.and_then(about::find).unwrap_or_default()
    }

    /// The offset after the node's last byte, within the input or the enclosing decompressed data.
    pub fn end(&self) -> usize {
        self.offset + self.len
    }

    /// Visits this node and all descendants with their depth, including decompressed regions.
    pub fn visit<'a>(&'a self, depth: usize, visit: &mut dyn FnMut(usize, &'a Node)) {
        visit(depth, self);
        for child in &self.children {
            child.visit(depth + 1, visit);
        }
        for node in self.inside.iter().flat_map(|region| &region.nodes) {
            node.visit(depth + 1, visit);
        }
    }

    /// Visits the leaves in byte order, excluding decompressed regions, which have their own
    /// offsets.
    pub fn leaves<'a>(&'a self, visit: &mut dyn FnMut(&'a Node)) {
        if self.children.is_empty() {
            visit(self);
        }
        for child in &self.children {
            child.leaves(visit);
        }
    }
}

/// A decompressed payload and its decoded fields. Byte offsets in these fields count from the start
/// of the decompressed data.
#[derive(Clone, Debug)]
pub struct Region {
    /// A label that says where the bytes came from, such as `decompressed with zstd`.
    pub what: String,
    /// The decompressed bytes.
    pub bytes: Bytes,
    /// The tree nodes decoded from the decompressed bytes.
    pub nodes: Vec<Node>,
}

/// The severity of a [`Problem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Severity {
    /// Informational, such as trailing bytes or a partial batch at the end of a Fetch response.
    Notice,
    /// A protocol violation after which decoding continued.
    Broken,
    /// Decoding could not continue.
    Stopped,
}

impl Severity {
    /// The name used in text and JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Broken => "broken",
            Self::Stopped => "stopped",
        }
    }
}

/// An error or notice from the decoder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// How the problem affected decoding.
    pub severity: Severity,
    /// The byte offset within the input, or within the enclosing decompressed data.
    pub offset: usize,
    /// If the problem is inside decompressed data, the label of that data, such as
    /// `decompressed with zstd`. `None` if the problem is in the original input.
    pub region: Option<String>,
    /// The dot-separated path to the field.
    pub path: String,
    /// A description of the problem.
    pub what: String,
}

/// The alternate form, `{:#}`, has a hexadecimal offset, for use beside a hex dump.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            write!(f, "byte {:#06x}", self.offset)?;
        } else {
            write!(f, "byte {}", self.offset)?;
        }
        if let Some(region) = &self.region {
            write!(f, " ({region})")?;
        }
        if !self.path.is_empty() {
            write!(f, ", {}", self.path)?;
        }
        write!(f, ": {}", self.what)
    }
}

/// Identifies the message that a tree represents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The schema name, such as `ElectLeadersRequest`, if known.
    pub message: Option<&'static str>,
    /// The version of a message other than a request or response.
    pub message_version: Option<i16>,
    /// The API and version of a request or response.
    pub api: Option<ApiVersion>,
    /// Request or response; `None` for other data, such as a record.
    pub direction: Option<Direction>,
    /// The version of the header, if there is one.
    pub header_version: Option<i16>,
    /// The correlation id, if there is a header.
    pub correlation_id: Option<i32>,
    /// The API and the version of the request inside of an Envelope.
    pub inner: Option<ApiVersion>,
}

/// The result of decoding: a tree of fields and any problems.
#[derive(Clone, Debug)]
pub struct Tree {
    /// The message type and version.
    pub subject: Subject,
    /// The input, which node offsets refer to.
    pub bytes: Bytes,
    /// The node that covers the whole input.
    pub root: Node,
    /// The problems, in the order found.
    pub problems: Vec<Problem>,
}

impl Tree {
    /// Whether the input decoded without errors. Notices are not errors.
    pub fn is_sound(&self) -> bool {
        let mut problems = self.problems.iter();
        problems.all(|problem| problem.severity == Severity::Notice)
    }

    /// Whether decoding stopped at [`Limits::nodes`](crate::Limits::nodes). The input may be valid.
    pub fn exceeds_node_limit(&self) -> bool {
        let mut problems = self.problems.iter();
        problems.any(|problem| problem.what.starts_with(NODE_LIMIT))
    }

    /// The sorted byte ranges that contain secrets and must be masked in output.
    pub fn hidden(&self) -> Vec<std::ops::Range<usize>> {
        hidden([&self.root])
    }
}

impl Region {
    /// The sorted byte ranges of this region that contain secrets.
    pub fn hidden(&self) -> Vec<std::ops::Range<usize>> {
        hidden(&self.nodes)
    }
}

fn hidden<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<std::ops::Range<usize>> {
    let mut ranges = Vec::new();
    for node in nodes {
        node.leaves(&mut |leaf| {
            if matches!(leaf.value, Value::Hidden(_)) {
                ranges.push(leaf.offset + leaf.prefix..leaf.end());
            }
        });
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node limit assumes this size, excluding heap-allocated names and notes.
    #[test]
    fn decoded_tree_node_takes_at_most_320_bytes_of_memory() {
        assert!(
            size_of::<Node>() <= 320,
            "tree node is too large: {} bytes",
            size_of::<Node>()
        );
    }
}
