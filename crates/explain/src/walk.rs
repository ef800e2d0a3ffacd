//! The schema-driven decoder, which builds a tree of fields.
//!
//! Each decoding function appends tree nodes for exactly the bytes that it consumed. A decoding
//! error ([`Halt`]) aborts only the innermost length-delimited byte range ([`Walk::window`]). The
//! rest of that range is marked as undecoded, and decoding resumes after it.

mod batch;
mod fields;
mod frame;
mod legacy;
mod opened;
mod options;
mod prefix;
mod record;
mod tagged;

use std::borrow::Cow;

use bytes::Bytes;
use klamm_protocol::ApiVersion;
use klamm_schema::{Schema, Struct};

use crate::Contents;
use crate::node::{NODE_LIMIT, Node, Part, Place, Problem, Role, Severity, Value};
use crate::words::{are, bytes, count};

pub use options::{Limits, Options};

pub(crate) use opened::{Embedded, coordinator_type, key_format, value_format};

/// The nesting limit for embedded data: Envelope contents, record values and decompressed records.
const MAX_NESTING: usize = 3;

/// An error that stops the decoding of the innermost length-delimited structure, such as a record
/// batch.
#[derive(Debug)]
pub(crate) struct Halt {
    offset: usize,
    path: String,
    what: String,
    /// Whether a resource limit was reached, which aborts all decoding.
    is_limit: bool,
}

/// The schema, version and message part being decoded.
#[derive(Clone, Copy)]
pub(crate) struct Context {
    pub(crate) schema: &'static Schema,
    pub(crate) version: i16,
    pub(crate) part: Part,
}

impl Context {
    fn place(self, owner: &'static Struct, field: &'static str) -> Place {
        Place::Field {
            message: &self.schema.name,
            owner: &owner.name,
            name: field,
        }
    }
}

/// A component of the field path in error messages.
#[derive(Clone, Copy)]
enum Name {
    Field(&'static str),
    Index(usize),
}

pub(crate) struct Walk {
    bytes: Bytes,
    /// The read position.
    at: usize,
    /// The end offset of the innermost length-delimited byte range being decoded.
    end: usize,
    /// The label of the decompressed data being decoded, such as `decompressed with zstd`; `None`
    /// while decoding the original input.
    region: Option<String>,
    path: Vec<Name>,
    options: Options,
    nodes_left: usize,
    decompressed_left: usize,
    nesting: usize,
    /// Whether undecoded bytes may contain secrets.
    sensitive: bool,
    config: crate::secrets::ConfigContext,
    /// The format of record keys and values.
    contents: Contents,
    /// Whether the last protocol type decoded was `consumer`.
    is_consumer_group: bool,
    /// The API and version of the request embedded in an Envelope. The decoder reads them from an
    /// Envelope request; for an Envelope response, the caller must supply them.
    inner: Option<ApiVersion>,
    /// The schema name and version of the top-level message. Set only if the input starts with its
    /// own type or version, as a metadata record does.
    message: Option<(&'static str, i16)>,
    /// Whether decoding errors are suppressed. This is set inside a truncated batch, because
    /// further errors would only report the same truncation.
    quiet: bool,
    problems: Vec<Problem>,
}

impl Walk {
    pub(crate) fn new(bytes: Bytes, options: &Options) -> Self {
        Self {
            end: bytes.len(),
            bytes,
            at: 0,
            region: None,
            path: Vec::new(),
            options: *options,
            nodes_left: options.limits.nodes,
            decompressed_left: options.limits.decompressed_bytes,
            nesting: 0,
            sensitive: false,
            config: Default::default(),
            contents: Contents::Opaque,
            is_consumer_group: false,
            inner: None,
            message: None,
            quiet: false,
            problems: Vec::new(),
        }
    }

    pub(crate) fn position(&self) -> usize {
        self.at
    }

    /// The number of bytes left in the length-delimited range being decoded.
    pub(crate) fn left(&self) -> usize {
        self.end - self.at
    }

    /// Marks undecoded bytes as possible secrets.
    pub(crate) fn set_sensitive(&mut self) {
        self.sensitive = true;
    }

    /// Sets the format of record keys and values.
    pub(crate) fn set_contents(&mut self, contents: Contents) {
        self.contents = contents;
    }

    /// Sets the API of the response embedded in an Envelope.
    pub(crate) fn set_inner(&mut self, inner: Option<ApiVersion>) {
        self.inner = inner;
    }

    /// Returns the schema name and version of the top-level message. They are known only if the
    /// input starts with its own type or version, as a metadata record does.
    pub(crate) fn message_found(&self) -> Option<(&'static str, i16)> {
        self.message
    }

    /// The API of the request embedded in an Envelope.
    pub(crate) fn inner(&self) -> Option<ApiVersion> {
        self.inner
    }

    pub(crate) fn into_problems(self) -> Vec<Problem> {
        self.problems
    }

    pub(crate) fn halt<T>(&self, offset: usize, what: impl Into<String>) -> Result<T, Halt> {
        Err(Halt {
            offset,
            path: self.path_text(),
            what: what.into(),
            is_limit: false,
        })
    }

    fn path_text(&self) -> String {
        let mut text = String::new();
        for name in &self.path {
            match name {
                Name::Field(name) if text.is_empty() => text.push_str(name),
                Name::Field(name) => text.extend([".", name]),
                Name::Index(index) => text.push_str(&format!("[{index}]")),
            }
        }
        text
    }

    pub(crate) fn problem(&mut self, severity: Severity, offset: usize, what: impl Into<String>) {
        if !self.quiet && self.problems.len() < self.options.limits.problems {
            self.problems.push(Problem {
                severity,
                offset,
                region: self.region.clone(),
                path: self.path_text(),
                what: what.into(),
            });
        }
    }

    fn stopped(&mut self, halt: Halt) {
        let is_kept = halt.is_limit || !self.quiet;
        if is_kept && self.problems.len() < self.options.limits.problems {
            self.problems.push(Problem {
                severity: Severity::Stopped,
                offset: halt.offset,
                region: self.region.clone(),
                path: halt.path,
                what: halt.what,
            });
        }
    }

    /// Reads a frame's size prefix.
    pub(crate) fn read_size(&mut self) -> Result<i64, Halt> {
        self.named("size", |walk| walk.integer(4))
    }

    /// Takes the next `len` bytes.
    fn take(&mut self, len: usize) -> Result<Bytes, Halt> {
        if len > self.left() {
            return self.halt(
                self.at,
                format!("needs {}, {} left", bytes(len), self.left_text()),
            );
        }
        let start = self.at;
        self.at += len;
        Ok(self.bytes.slice(start..self.at))
    }

    fn left_text(&self) -> String {
        let left = self.left();
        format!("{} {}", bytes(left), are(left))
    }

    /// Appends a node to the field tree, or aborts decoding if the tree has reached its node limit.
    pub(crate) fn push(&mut self, out: &mut Vec<Node>, node: Node) -> Result<(), Halt> {
        self.spend_node(node.offset)?;
        out.push(node);
        Ok(())
    }

    /// Counts one more node against the size limit of the field tree. If the limit is exceeded,
    /// rewinds to `offset`, the start of that node, and aborts decoding.
    fn spend_node(&mut self, offset: usize) -> Result<(), Halt> {
        if let Some(left) = self.nodes_left.checked_sub(1) {
            self.nodes_left = left;
            return Ok(());
        }
        // Rewind, so that the node's bytes are reported as unread.
        self.at = offset;
        let limit = self.options.limits.nodes;
        Err(Halt {
            offset,
            path: self.path_text(),
            what: format!("{NODE_LIMIT} {}", count(limit, "node")),
            is_limit: true,
        })
    }

    /// Runs the closure `body` to decode the children of `node`, then appends `node` to `out`. If
    /// `body` fails, any children decoded so far are kept.
    pub(crate) fn group(
        &mut self,
        out: &mut Vec<Node>,
        mut node: Node,
        body: impl FnOnce(&mut Self, &mut Vec<Node>) -> Result<(), Halt>,
    ) -> Result<(), Halt> {
        self.spend_node(self.at)?;
        let mut children = Vec::new();
        node.offset = self.at;
        let result = body(self, &mut children);
        node.len = self.at - node.offset;
        // Spare capacity would multiply the memory that the node limit allows.
        children.shrink_to_fit();
        node.children = children;
        // Omit a group that failed before its first child.
        if result.is_ok() || !node.children.is_empty() {
            out.push(node);
        }
        result
    }

    /// Runs the decoding closure `body` on only the next `len` bytes, and marks any that it does
    /// not consume as undecoded. The caller must check that `len` bytes are available.
    pub(crate) fn window(
        &mut self,
        out: &mut Vec<Node>,
        len: usize,
        body: impl FnOnce(&mut Self, &mut Vec<Node>) -> Result<(), Halt>,
    ) -> Result<(), Halt> {
        let outer = self.end;
        self.end = self.at + len.min(self.left());
        let result = body(self, out);
        let left = self.left();
        let result = match result {
            Err(halt) if halt.is_limit => Err(halt),
            Err(halt) => {
                self.stopped(halt);
                self.rest(out);
                Ok(())
            }
            Ok(()) if left > 0 => {
                self.problem(
                    Severity::Notice,
                    self.at,
                    format!("{} left over", bytes(left)),
                );
                self.rest(out);
                Ok(())
            }
            Ok(()) => Ok(()),
        };
        self.end = outer;
        result
    }

    /// Whether undecoded bytes must be masked as possible secrets. They are masked in messages
    /// marked as sensitive. They are also masked in all metadata log records, because that log
    /// stores credentials and passwords.
    fn hides_unread(&self) -> bool {
        let may_hold = self.sensitive || self.contents == Contents::Metadata;
        may_hold && !self.options.show_secrets
    }

    /// Adds a tree node that marks the rest of the current length-delimited range as undecoded.
    pub(crate) fn rest(&mut self, out: &mut Vec<Node>) {
        let left = self.left();
        if left == 0 {
            return;
        }
        let start = self.at;
        self.at = self.end;
        out.push(Node {
            value: if self.hides_unread() {
                Value::Hidden(left)
            } else {
                Value::Bytes(self.bytes.slice(start..self.end))
            },
            offset: start,
            len: left,
            ..node("not read", "bytes", Role::Rest, Part::Unread)
        });
    }

    /// Finishes decoding: records the error in `result`, if any, and adds a tree node that marks
    /// the remaining input as undecoded.
    pub(crate) fn finish(&mut self, result: Result<(), Halt>, out: &mut Vec<Node>) {
        if let Err(halt) = result {
            self.stopped(halt);
        }
        self.end = self.bytes.len();
        self.rest(out);
    }

    /// Runs `body` with `name` appended to the field path.
    fn named<T>(&mut self, name: &'static str, body: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(Name::Field(name));
        let result = body(self);
        self.path.pop();
        result
    }

    fn indexed<T>(&mut self, index: usize, body: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(Name::Index(index));
        let result = body(self);
        self.path.pop();
        result
    }
}

/// Creates an empty node.
pub(crate) fn node(
    name: impl Into<Cow<'static, str>>,
    ty: impl Into<Cow<'static, str>>,
    role: Role,
    part: Part,
) -> Node {
    Node {
        name: name.into(),
        ty: ty.into(),
        role,
        part,
        value: Value::None,
        encoding: "",
        offset: 0,
        len: 0,
        prefix: 0,
        note: None,
        place: None,
        children: Vec::new(),
        inside: None,
    }
}
