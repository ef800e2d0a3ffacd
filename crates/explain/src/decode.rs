//! Decodes frames, messages and record batches into [`Tree`]s.
//!
//! A frame that has the form of a raw SASL token is masked even if the input lacks its
//! SaslHandshake.
//!
//! Decoding stops after 2,000,000 nodes of one message or batch. An ElectLeaders response has 5
//! nodes per partition and 5 per topic. At that limit, text output takes about 900 MiB in a debug
//! build on 64-bit Linux.

use bytes::Bytes;
use klamm_protocol::ApiVersion;
use klamm_schema::Schema;

use crate::capture::{RequestHead, Tokens};
use crate::node::{Node, Part, Place, Problem, Role, Severity, Subject, Tree, Value};
use crate::secrets::resembles_sasl_token;
use crate::walk::{Context, Embedded, Halt, Options, Walk, node};
use crate::words::{are, bytes, does};
use crate::{Contents, Direction};

/// The length of the size prefix.
const SIZE: usize = 4;

/// Decodes a request frame: size, header and body.
pub fn request(frame: Bytes, options: &Options) -> Tree {
    sized(frame, "request", options, |walk, subject, out| {
        walk.request(subject, out)
    })
}

/// Decodes a response frame of the given API and version.
pub fn response(frame: Bytes, api: ApiVersion, options: &Options) -> Tree {
    response_with(frame, api, None, options)
}

/// Like [`response`], but also decodes the response embedded in an Envelope. Take `inner` from the
/// request's [`Subject::inner`].
pub fn response_with(
    frame: Bytes,
    api: ApiVersion,
    inner: Option<ApiVersion>,
    options: &Options,
) -> Tree {
    sized(frame, "response", options, |walk, subject, out| {
        walk.set_inner(inner);
        walk.response(api, subject, out)
    })
}

/// Decodes only the size and correlation ID of a response whose request is unknown.
pub fn unmatched_response(frame: Bytes, options: &Options) -> Tree {
    sized(frame, "response", options, |walk, subject, out| {
        walk.unmatched_response(subject, out)
    })
}

/// Decodes a raw SASL token, which follows SaslHandshake v0 without a header (KIP-43).
pub fn token(frame: Bytes, direction: Direction, options: &Options) -> Tree {
    sized(frame, direction.name(), options, |walk, subject, out| {
        subject.direction = Some(direction);
        walk.token(out)
    })
}

/// Decodes a body without size prefix or header.
pub fn body(bytes: Bytes, api: ApiVersion, direction: Direction, options: &Options) -> Tree {
    whole(
        bytes,
        node(direction.name(), "body", Role::Group, Part::Body),
        options,
        |walk, subject, out| walk.body(api, direction, subject, out),
    )
}

/// Decodes a message of any schema, such as a metadata record or a coordinator key.
pub fn message(bytes: Bytes, schema: &'static Schema, version: i16, options: &Options) -> Tree {
    let root = node(
        "message",
        format!("{} v{version}", schema.name),
        Role::Group,
        Part::Body,
    );
    whole(bytes, root, options, |walk, subject, out| {
        subject.message = Some(&schema.name);
        subject.message_version = Some(version);
        let context = Context {
            schema,
            version,
            part: Part::Body,
        };
        walk.message(context, out)
    })
}

/// Decodes record batches from a records field or log segment.
pub fn records(bytes: Bytes, contents: Contents, options: &Options) -> Tree {
    let root = node("records", "records", Role::Group, Part::Body);
    whole(bytes, root, options, |walk, _, out| {
        walk.set_contents(contents);
        walk.batches(out)
    })
}

/// Decodes a record's key or value in the format that `embedded` specifies.
pub(crate) fn opened(bytes: Bytes, embedded: Embedded, options: &Options) -> Tree {
    let root = node("message", "message", Role::Group, Part::Body);
    whole(bytes, root, options, |walk, subject, out| {
        let result = walk.opened(embedded, out);
        if let Some((message, version)) = walk.message_found() {
            (subject.message, subject.message_version) = (Some(message), Some(version));
        }
        result
    })
}

fn sized(
    frame: Bytes,
    name: &'static str,
    options: &Options,
    read: impl FnOnce(&mut Walk, &mut Subject, &mut Vec<Node>) -> Result<(), Halt>,
) -> Tree {
    let root = node(name, "frame", Role::Group, Part::Frame);
    whole(frame, root, options, |walk, subject, out| {
        let size = walk.size(out)?;
        let there = walk.left();
        let Ok(size) = usize::try_from(size) else {
            walk.set_sensitive();
            return walk.halt(0, format!("size {size} is negative"));
        };
        if size > there {
            let what = format!(
                "size prefix declares that {} follow{}, but only {there} {} present",
                bytes(size),
                does(size),
                are(there)
            );
            walk.problem(Severity::Broken, 0, what);
        }
        walk.window(out, size.min(there), |walk, out| read(walk, subject, out))
    })
}

fn whole(
    bytes: Bytes,
    mut root: Node,
    options: &Options,
    read: impl FnOnce(&mut Walk, &mut Subject, &mut Vec<Node>) -> Result<(), Halt>,
) -> Tree {
    let mut subject = Subject::default();
    let mut walk = Walk::new(bytes.clone(), options);
    let len = bytes.len();
    let mut children = Vec::new();
    let result = walk.window(&mut children, len, |walk, out| {
        read(walk, &mut subject, out)
    });
    walk.finish(result, &mut children);
    subject.inner = walk.inner();
    root.len = len;
    root.children = children;
    Tree {
        subject,
        bytes,
        root,
        problems: walk.into_problems(),
    }
}

impl Walk {
    fn size(&mut self, out: &mut Vec<Node>) -> Result<i64, Halt> {
        let size = self.read_size()?;
        let node = Node {
            value: Value::Int(size),
            encoding: "4 bytes",
            offset: 0,
            len: SIZE,
            place: Some(Place::Field {
                message: "frame",
                owner: "frame",
                name: "size",
            }),
            ..node("size", "int32", Role::Prefix, Part::Frame)
        };
        self.push(out, node)?;
        Ok(size)
    }
}

/// Turns a header and body into a frame by prepending their size.
pub fn with_size(message: &[u8]) -> Bytes {
    let size = i32::try_from(message.len()).unwrap_or(i32::MAX);
    [&size.to_be_bytes()[..], message].concat().into()
}

/// Whether input in no other known format may be frames, even if they are malformed or truncated.
pub fn may_be_frames(bytes: &Bytes) -> bool {
    let Some(head) = bytes.first_chunk().map(RequestHead::parse) else {
        // A few bytes show no format, and may be a truncated frame.
        return true;
    };

    head.is_possible_with_usual_size()
        || is_framed(bytes)
        || lacks_size(bytes, None, &Options::default())
}

/// Whether `bytes` splits into complete frames.
fn is_framed(bytes: &Bytes) -> bool {
    Frames::new(bytes.clone()).all(|frame| {
        frame.bytes.split_first_chunk().is_some_and(|(size, rest)| {
            !rest.is_empty() && u32::from_be_bytes(*size) as usize == rest.len()
        })
    })
}

/// Whether `bytes` appears to be a message without its 4-byte size prefix. This is the case if it
/// does not split into complete frames, but is exactly one header and body, or a SASL token.
fn lacks_size(bytes: &Bytes, response_to: Option<ApiVersion>, options: &Options) -> bool {
    if is_framed(bytes) {
        return false;
    }
    if response_to.is_none() && resembles_sasl_token(bytes) {
        return true;
    }

    let root = node("message", "message", Role::Group, Part::Frame);
    let mut is_valid = false;
    let tree = whole(bytes.clone(), root, options, |walk, subject, out| {
        match response_to {
            Some(api) => walk.response(api, subject, out)?,
            None => walk.request(subject, out)?,
        }
        is_valid = walk.left() == 0;
        Ok(())
    });
    is_valid && tree.is_sound()
}

/// An iterator that decodes consecutive frames. It yields each frame's field tree and byte
/// position, and recognises raw SASL tokens. If the input is a single request without a size
/// prefix, the prefix is added.
#[derive(Clone, Debug)]
pub struct Stream {
    frames: Frames,
    answered: Option<ApiVersion>,
    is_single: bool,
    tokens: Tokens,
    options: Options,
    /// A notice that the input seems to lack its size prefix. It is reported with the first decoded
    /// frame.
    notice: Option<&'static str>,
}

impl Stream {
    /// Creates a decoder for the frames in `bytes`. If `answered` is set, the frames are responses
    /// of that API and version. Otherwise they are requests.
    pub fn new(bytes: Bytes, answered: Option<ApiVersion>, options: &Options) -> Self {
        let (bytes, notice) = match (lacks_size(&bytes, answered, options), answered) {
            (false, _) => (bytes, None),
            (true, None) => (
                with_size(&bytes),
                Some("the input has no size prefix; these 4 bytes were added"),
            ),
            // A truncated response can look the same, with its size in place of the correlation ID.
            (true, Some(_)) => (
                bytes,
                Some("the input may have no size prefix; if so, use --no-size"),
            ),
        };
        let frames = Frames::new(bytes);
        Self {
            notice,
            is_single: frames.clone().nth(1).is_none(),
            frames,
            answered,
            tokens: Tokens::default(),
            options: *options,
        }
    }

    /// Whether the whole input contains at most one frame.
    pub fn is_single(&self) -> bool {
        self.is_single
    }

    /// Counts the remaining frames.
    pub fn left(self) -> usize {
        self.frames.count()
    }

    fn explain(&mut self, frame: Bytes) -> Tree {
        let options = &self.options;
        if let Some(api) = self.answered {
            if self.tokens.are_expected() {
                return token(frame, Direction::Response, options);
            }
            self.tokens.requested(api);
            return response(frame, api, options);
        }
        let head = frame.first_chunk().map(RequestHead::parse);
        if self.tokens.is_token(head.as_ref()) {
            return token(frame, Direction::Request, options);
        }
        if let Some(head) = head {
            self.tokens.requested(head.api);
        }
        request(frame, options)
    }
}

impl Iterator for Stream {
    type Item = (usize, Tree);

    fn next(&mut self) -> Option<Self::Item> {
        let frame = self.frames.next()?;
        let mut tree = self.explain(frame.bytes);
        tree.problems
            .extend(self.notice.take().map(|notice| Problem {
                severity: Severity::Notice,
                offset: 0,
                region: None,
                path: "size".to_owned(),
                what: notice.to_owned(),
            }));
        Some((frame.offset, tree))
    }
}

/// An undecoded frame from a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamFrame {
    /// The frame's byte position in the stream.
    pub offset: usize,
    /// The frame, including its size prefix. The last frame may be truncated.
    pub bytes: Bytes,
}

/// An iterator that splits a byte stream into frames. If a size prefix is negative or too large,
/// the rest of the stream is returned as one frame.
#[derive(Clone, Debug)]
pub struct Frames {
    stream: Bytes,
    at: usize,
}

impl Frames {
    /// Creates an iterator over the frames of `stream`.
    pub fn new(stream: Bytes) -> Self {
        Self { stream, at: 0 }
    }
}

impl Iterator for Frames {
    type Item = StreamFrame;

    fn next(&mut self) -> Option<StreamFrame> {
        let rest = self.stream.slice(self.at..);
        if rest.is_empty() {
            return None;
        }
        let size = rest.first_chunk().map(|size| i32::from_be_bytes(*size));
        let len = match size.map(usize::try_from) {
            Some(Ok(size)) => (SIZE + size).min(rest.len()),
            _ => rest.len(),
        };
        let offset = self.at;
        self.at += len;
        Some(StreamFrame {
            offset,
            bytes: rest.slice(..len),
        })
    }
}
