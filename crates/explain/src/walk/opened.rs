//! Decodes messages embedded in byte fields.

use bytes::Bytes;
use klamm_protocol::ApiVersion;
use klamm_protocol::records::{ControlKey, ControlType};
use klamm_schema::{Field, Schema};

use super::prefix::Length;
use super::{Context, Halt, MAX_NESTING, Walk, node};
use crate::catalog::schema;
use crate::node::{Node, Part, Place, Role, Severity, Subject, Value};
use crate::{Contents, RecordType};

/// The format of an embedded message.
#[derive(Clone, Copy)]
pub(crate) enum Embedded {
    /// A request header and body, without the 4-byte size prefix.
    Request,
    /// A response header and body, without the 4-byte size prefix.
    Response(ApiVersion),
    /// An int16 version, then a message.
    Versioned(&'static Schema),
    /// An int16 version, then a message. An unknown newer version is decoded as the latest known
    /// version, and any extra bytes are left undecoded.
    Lenient(&'static Schema),
    /// A message whose first field is its version.
    SelfVersioned(&'static Schema),
    /// A record of the metadata log or of `__remote_log_metadata`: frame version, record type and
    /// record version, then a message.
    Metadata(Contents),
    /// The key of a coordinator record: an int16 record type, then the key's fields in version 0.
    Key(Contents),
}

impl Walk {
    /// The format of the message inside a bytes field, such as a consumer assignment, if known.
    pub(super) fn embedded(&self, message: &Schema, field: &Field) -> Option<Embedded> {
        if self.nesting >= MAX_NESTING {
            return None;
        }
        let subscription = || schema("ConsumerProtocolSubscription").map(Embedded::Lenient);
        let assignment = || schema("ConsumerProtocolAssignment").map(Embedded::Lenient);
        match (message.name.as_str(), field.name.as_str()) {
            ("EnvelopeRequest", "RequestData") if self.nesting == 0 => Some(Embedded::Request),
            ("EnvelopeResponse", "ResponseData") if self.nesting == 0 => {
                self.inner.map(Embedded::Response)
            }
            ("EnvelopeRequest", "RequestPrincipal") => {
                schema("DefaultPrincipalData").map(Embedded::Versioned)
            }
            ("ConsumerGroupMemberMetadataValue", "Metadata") => subscription(),
            ("JoinGroupRequest" | "JoinGroupResponse", "Metadata")
            | ("DescribeGroupsResponse", "MemberMetadata")
            | ("GroupMetadataValue", "subscription")
                if self.is_consumer_group =>
            {
                subscription()
            }
            ("SyncGroupRequest" | "SyncGroupResponse", "Assignment")
            | ("DescribeGroupsResponse", "MemberAssignment")
            | ("GroupMetadataValue", "assignment")
                if self.is_consumer_group =>
            {
                assignment()
            }
            _ => None,
        }
    }

    /// The format of a record key, if known.
    pub(super) fn key_format(&self, is_control: bool) -> Option<Embedded> {
        if self.nesting >= MAX_NESTING {
            return None;
        }
        key_format(self.contents, is_control)
    }

    /// The format of a record value, if known.
    pub(super) fn record_value_format(
        &self,
        is_control: bool,
        key: Option<&[u8]>,
    ) -> Option<Embedded> {
        if self.nesting >= MAX_NESTING {
            return None;
        }
        value_format(self.contents, is_control, key)
    }

    /// Decodes an embedded message after its length prefix. The caller must check that all of the
    /// message's bytes are available.
    pub(super) fn open(
        &mut self,
        embedded: Embedded,
        length: Length,
        content: Bytes,
        mut node: Node,
        part: Part,
        out: &mut Vec<Node>,
    ) -> Result<(), Halt> {
        let len = content.len();
        node.value = Value::Opened(content);
        self.at = length.offset;
        self.nesting += 1;
        let result = self.group(out, node, |walk, out| {
            walk.at = length.offset + length.taken;
            walk.push(out, length.node("length", part))?;
            walk.window(out, len, |walk, out| walk.opened(embedded, out))
        });
        self.nesting -= 1;
        result
    }

    pub(crate) fn opened(&mut self, embedded: Embedded, out: &mut Vec<Node>) -> Result<(), Halt> {
        match embedded {
            Embedded::Request => {
                let mut subject = Subject::default();
                let result = self.request(&mut subject, out);
                self.inner = subject.api;
                result
            }
            Embedded::Response(api) => self.response(api, &mut Subject::default(), out),
            Embedded::Versioned(schema) => {
                let version = self.number(out, ("version", "int16"), Part::Body)?;
                self.versioned(schema, version, out)
            }
            Embedded::Lenient(schema) => {
                let version = self.number(out, ("version", "int16"), Part::Body)?;
                let latest = schema.valid_versions.max;
                if version > latest.into() {
                    let what = format!("version {version} is read as {latest}, the latest known");
                    self.problem(Severity::Notice, self.at, what);
                }
                self.versioned(schema, version.min(latest.into()), out)
            }
            Embedded::SelfVersioned(schema) => match self.peek(0) {
                Some(version) => self.versioned(schema, i16::from_be_bytes(version).into(), out),
                None => self.halt(self.at, "the version prefix is missing"),
            },
            Embedded::Metadata(contents) => {
                let format = self.number(out, ("format", "uvarint"), Part::Body)?;
                if format != METADATA_FORMAT {
                    self.set_sensitive();
                    let what =
                        format!("metadata records have format {METADATA_FORMAT}, not {format}");
                    return self.halt(self.at, what);
                }
                self.typed(contents, out)
            }
            Embedded::Key(contents) => {
                let code = self.number(out, ("type", "int16"), Part::Body)?;
                match contents.record_type(code).and_then(|kind| kind.key) {
                    Some(schema) => self.versioned(schema, 0, out),
                    None => self.halt(self.at, no_type(contents, code)),
                }
            }
        }
    }

    /// Reads a record type and version, then the corresponding message.
    fn typed(&mut self, contents: Contents, out: &mut Vec<Node>) -> Result<(), Halt> {
        let code = self.number(out, ("type", "uvarint"), Part::Body)?;
        let kind = contents.record_type(code);
        if let (Some(kind), Some(node)) = (kind, out.last_mut()) {
            node.note = Some(kind.name.into());
        }
        let version = self.number(out, ("version", "uvarint"), Part::Body)?;
        match kind {
            Some(kind) => self.versioned(kind.value, version, out),
            None => {
                self.set_sensitive();
                self.halt(self.at, no_type(contents, code))
            }
        }
    }

    fn versioned(
        &mut self,
        schema: &'static Schema,
        version: i64,
        out: &mut Vec<Node>,
    ) -> Result<(), Halt> {
        let valid = schema.valid_versions;
        let known = i16::try_from(version)
            .ok()
            .filter(|version| valid.contains(*version));
        let Some(version) = known else {
            self.set_sensitive();
            return self.halt(
                self.at,
                format!("{} has versions {valid}, not {version}", schema.name),
            );
        };
        let group = Node {
            place: Some(Place::Message(&schema.name)),
            ..node(
                "message",
                format!("{} v{version}", schema.name),
                Role::Group,
                Part::Body,
            )
        };
        let context = Context {
            schema,
            version,
            part: Part::Body,
        };
        if self.nesting == 0 && self.message.is_none() {
            self.message = Some((&schema.name, version));
        }
        self.group(out, group, |walk, out| walk.message(context, out))
    }

    /// Reads a framing integer, such as a type or version.
    fn number(
        &mut self,
        out: &mut Vec<Node>,
        (name, ty): (&'static str, &'static str),
        part: Part,
    ) -> Result<i64, Halt> {
        let offset = self.at;
        let (value, encoding) = match ty {
            "int16" => (self.integer(2)?, "2 bytes"),
            _ => (i64::from(self.unsigned_varint()?), "uvarint"),
        };
        let node = Node {
            value: Value::Int(value),
            encoding,
            offset,
            len: self.at - offset,
            ..node(name, ty, Role::Prefix, part)
        };
        self.push(out, node)?;
        Ok(value)
    }
}

/// The frame version of metadata log records.
const METADATA_FORMAT: i64 = 1;

fn no_type(contents: Contents, code: i64) -> String {
    let topic = contents.topic().unwrap_or("the topic");
    format!("unknown record type {code} for {topic}")
}

/// The format of a record key, if known.
pub(crate) fn key_format(contents: Contents, is_control: bool) -> Option<Embedded> {
    match contents {
        _ if is_control => schema("ControlRecordTypeSchema").map(Embedded::Lenient),
        Contents::Groups | Contents::Transactions | Contents::ShareStates => {
            Some(Embedded::Key(contents))
        }
        Contents::Opaque | Contents::Metadata | Contents::RemoteLog => None,
    }
}

/// Returns the format of the value in a record with this `key`, or `None` if the format is unknown.
pub(crate) fn value_format(
    contents: Contents,
    is_control: bool,
    key: Option<&[u8]>,
) -> Option<Embedded> {
    if is_control {
        return match ControlKey::parse(key).ok()?.kind {
            ControlType::Abort | ControlType::Commit => {
                schema("EndTxnMarker").map(Embedded::Versioned)
            }
            ControlType::LeaderChange => schema("LeaderChangeMessage").map(Embedded::SelfVersioned),
            ControlType::SnapshotHeader => {
                schema("SnapshotHeaderRecord").map(Embedded::SelfVersioned)
            }
            ControlType::SnapshotFooter => {
                schema("SnapshotFooterRecord").map(Embedded::SelfVersioned)
            }
            ControlType::KRaftVersion => schema("KRaftVersionRecord").map(Embedded::SelfVersioned),
            ControlType::KRaftVoters => schema("VotersRecord").map(Embedded::SelfVersioned),
            _ => None,
        };
    }
    match contents {
        Contents::Opaque => None,
        Contents::Metadata | Contents::RemoteLog => Some(Embedded::Metadata(contents)),
        Contents::Groups | Contents::Transactions | Contents::ShareStates => {
            let kind = coordinator_type(contents, key)?;
            Some(Embedded::Versioned(kind.value))
        }
    }
}

/// The record type encoded in a coordinator key.
pub(crate) fn coordinator_type(
    contents: Contents,
    key: Option<&[u8]>,
) -> Option<&'static RecordType> {
    let code = i16::from_be_bytes(*key?.first_chunk()?);
    contents.record_type(code.into())
}
