use klamm_schema::{Field, Kind, Schema, Struct, Type};

use super::Target;

/// The wire encoding of a length prefix or array count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// The length plus one, as an unsigned varint.
    Compact,
    Int16,
    Int32,
}

/// An instruction for the message scanner, which extracts a few fields and skips the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Skip this many bytes.
    Skip(u32),
    /// Read an int16 and store it as the given target field, such as an error code.
    Number(Target),
    /// Skip a length-prefixed value.
    Sized(Form),
    /// Extract a string.
    Text(Form, Target),
    /// Skip an array whose elements have this fixed size.
    FixedArray(Form, u32),
    /// Read an array's length, then repeat the following operations for each element. The `usize`
    /// is the index of the [`Op::End`] that closes the loop.
    Array(Form, usize),
    /// The end of an array element.
    End,
    /// Read a nullable struct's null marker, and skip the struct's operations if it is null. The
    /// `usize` is the index of the last operation to skip.
    Nullable(usize),
    /// Skip a section of tagged fields.
    Tags,
    /// Read the error code of an ApiVersions response. Stop on UNSUPPORTED_VERSION, because the
    /// rest of the response is then encoded as version 0.
    UnlessUnsupported,
    /// Stop, because the rest of the layout is unknown.
    Unknown,
}

/// The instructions for scanning one version of a message, compiled from its schema. Each
/// instruction tells the scanner what to extract or skip next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::capture) struct Plan {
    pub(super) ops: Vec<Op>,
}

impl Plan {
    /// Compiles the scanner operations for a message. `parts` lists the schema and version of each
    /// part in wire order, such as the header and then the body.
    pub(in crate::capture) fn new(parts: &[(&Schema, i16)]) -> Self {
        let mut plan = Self::default();
        for (schema, version) in parts {
            Planner {
                schema,
                version: *version,
            }
            .structure(&schema.root, &mut plan.ops);
        }
        plan
    }

    /// Creates a plan that scans only the header. Used when the message body has no schema.
    pub(in crate::capture) fn header_only(header: (&Schema, i16)) -> Self {
        let mut plan = Self::new(&[header]);
        plan.ops.push(Op::Unknown);
        plan
    }

    /// Shortens a plan for an ApiVersions response so that scanning stops after the error code.
    /// Used when the response version is unknown: the error code has the same position in every
    /// version.
    pub(in crate::capture) fn of_unknown_version(mut self) -> Self {
        let code = self.ops.iter().position(|op| *op == Op::UnlessUnsupported);
        self.ops.truncate(code.map_or(0, |code| code + 1));
        self.ops.push(Op::Unknown);
        self
    }
}

struct Planner<'a> {
    schema: &'a Schema,
    version: i16,
}

impl Planner<'_> {
    fn structure(&self, owner: &Struct, ops: &mut Vec<Op>) {
        for field in &owner.fields {
            if field.versions.contains(self.version) && !field.is_tagged(self.version) {
                self.field(field, ops);
            }
        }
        if self.schema.flexible_versions.contains(self.version) {
            ops.push(Op::Tags);
        }
    }

    fn field(&self, field: &Field, ops: &mut Vec<Op>) {
        let is_nullable = field.nullable_versions.contains(self.version);
        if let Type::Struct(_) = field.ty
            && is_nullable
        {
            let marker = ops.len();
            ops.push(Op::Nullable(0));
            self.value(field, &field.ty, ops);
            ops[marker] = Op::Nullable(ops.len() - 1);
            // Prevent the next skip from merging with the struct's last operation.
            ops.push(Op::Skip(0));
            return;
        }
        self.value(field, &field.ty, ops);
    }

    fn value(&self, field: &Field, ty: &Type, ops: &mut Vec<Op>) {
        let form = match ty {
            _ if self.schema.is_compact(field, self.version) => Form::Compact,
            Type::String => Form::Int16,
            _ => Form::Int32,
        };
        match ty {
            Type::Struct(name) => {
                if let Some(owner) = self.schema.find(name) {
                    self.structure(owner, ops);
                }
            }
            Type::Array(element) => self.array(field, element, form, ops),
            Type::String => match self.kept(field) {
                Some(kept) => ops.push(Op::Text(form, kept)),
                None => ops.push(Op::Sized(form)),
            },
            Type::Bytes | Type::Records => match self.kept(field) {
                Some(kept) => ops.push(Op::Text(form, kept)),
                None => ops.push(Op::Sized(form)),
            },
            _ => match self.kept(field) {
                Some(_) if self.schema.name == "ApiVersionsResponse" => {
                    ops.push(Op::UnlessUnsupported);
                }
                Some(kept) => ops.push(Op::Number(kept)),
                None => skip(ty.fixed_size().unwrap_or(0) as u32, ops),
            },
        }
    }

    fn array(&self, field: &Field, element: &Type, form: Form, ops: &mut Vec<Op>) {
        let start = ops.len();
        ops.push(Op::Array(form, 0));
        // Prevent the element's first skip from merging with the preceding one.
        let mut body = Vec::new();
        self.value(field, element, &mut body);
        let size = match body[..] {
            [] => Some(0),
            [Op::Skip(size)] => Some(size),
            _ => None,
        };
        if let Some(size) = size {
            ops[start] = Op::FixedArray(form, size);
            return;
        }
        let offset = ops.len();
        ops.extend(body.into_iter().map(|op| moved(op, offset)));
        ops[start] = Op::Array(form, ops.len());
        ops.push(Op::End);
    }

    /// Identifies `field` as one that the scanner extracts, such as the client ID. Returns `None`
    /// if the scanner skips the field.
    fn kept(&self, field: &Field) -> Option<Target> {
        match (self.schema.kind, field.name.as_str()) {
            (Kind::Response, name) if field.ty == Type::Int16 && name.ends_with("ErrorCode") => {
                Some(Target::ErrorCode)
            }
            (Kind::Header, "ClientId") => Some(Target::ClientId),
            (Kind::Request, "Acks") if self.schema.name == "ProduceRequest" => Some(Target::Acks),
            (Kind::Request, "RequestData") if self.schema.name == "EnvelopeRequest" => {
                Some(Target::Inner)
            }
            (Kind::Request, "ClientSoftwareName") => Some(Target::SoftwareName),
            (Kind::Request, "ClientSoftwareVersion") => Some(Target::SoftwareVersion),
            _ => None,
        }
    }
}

/// Appends an operation that skips bytes, merging it with a preceding skip operation.
fn skip(len: u32, ops: &mut Vec<Op>) {
    match ops.last_mut() {
        Some(Op::Skip(before)) => *before += len,
        _ => ops.push(Op::Skip(len)),
    }
}

/// Adds `offset` to the jump target of a scanner instruction, if it has one. Needed when
/// instructions move within their list.
fn moved(op: Op, offset: usize) -> Op {
    match op {
        Op::Array(form, end) => Op::Array(form, end + offset),
        Op::Nullable(end) => Op::Nullable(end + offset),
        other => other,
    }
}
