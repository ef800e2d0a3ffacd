//! Decodes request and response headers and bodies.

use klamm_protocol::{ApiKey, ApiVersion};

use super::{Context, Halt, Walk, node};
use crate::Direction;
use crate::catalog::{is_removed, message_schema};
use crate::node::{Node, Part, Place, Role, Severity, Subject, Value};
use crate::secrets::resembles_sasl_token;

impl Walk {
    /// Reads a request: its header, then the body that the header announces.
    pub(crate) fn request(
        &mut self,
        subject: &mut Subject,
        out: &mut Vec<Node>,
    ) -> Result<(), Halt> {
        let start = self.position();
        let api = self
            .peek_i16(0)
            .zip(self.peek_i16(2))
            .map(|(key, version)| ApiVersion {
                key: ApiKey(key),
                version,
            });
        subject.direction = Some(Direction::Request);

        // The fields of a header would show the first bytes of a token, and a failure the rest.
        let is_known = api.is_some_and(|api| api.key.coded_versions().contains(api.version));
        if !is_known && resembles_sasl_token(&self.bytes[self.at..self.end]) {
            let what = "not a request; the frame has the form of a raw SASL token";
            self.problem(Severity::Broken, start, what);
            return self.token(out);
        }

        let header = api.map_or(1, |api| {
            Direction::Request.header_version(api.key, api.version)
        });
        subject.api = api;
        subject.correlation_id = self.peek_i32(4);
        self.header(Direction::Request, header, subject, out)?;
        let Some(api) = api else { return Ok(()) };
        self.check_api(api, start)?;
        self.body(api, Direction::Request, subject, out)
    }

    /// Reads the response to a request.
    pub(crate) fn response(
        &mut self,
        api: ApiVersion,
        subject: &mut Subject,
        out: &mut Vec<Node>,
    ) -> Result<(), Halt> {
        let start = self.position();
        subject.direction = Some(Direction::Response);
        subject.api = Some(api);
        subject.correlation_id = self.peek_i32(0);
        let header = Direction::Response.header_version(api.key, api.version);
        self.header(Direction::Response, header, subject, out)?;
        let api = self.response_version(api);
        self.check_api(api, start)?;
        self.body(api, Direction::Response, subject, out)
    }

    /// The version in which to decode the response body. This is the request's version, except that
    /// an ApiVersions response with `UNSUPPORTED_VERSION` uses version 0 (KIP-511).
    fn response_version(&mut self, api: ApiVersion) -> ApiVersion {
        const UNSUPPORTED_VERSION: i16 = 35;
        let says_unsupported = self.peek_i16(0) == Some(UNSUPPORTED_VERSION);
        if api.key != ApiKey::API_VERSIONS || api.version == 0 || !says_unsupported {
            return api;
        }
        self.problem(
            Severity::Notice,
            self.position(),
            "the server does not support the request version and responded with version 0",
        );
        ApiVersion { version: 0, ..api }
    }

    /// Reads only the correlation ID of a response whose request is unknown.
    pub(crate) fn unmatched_response(
        &mut self,
        subject: &mut Subject,
        out: &mut Vec<Node>,
    ) -> Result<(), Halt> {
        subject.direction = Some(Direction::Response);
        subject.correlation_id = self.peek_i32(0);
        self.header(Direction::Response, 0, subject, out)?;
        // An unknown message may contain secrets.
        self.set_sensitive();
        let at = self.position();
        self.halt(at, "cannot decode the body without the matching request")
    }

    /// Reads a raw SASL token.
    pub(crate) fn token(&mut self, out: &mut Vec<Node>) -> Result<(), Halt> {
        let offset = self.position();
        let content = self.take(self.left())?;
        let len = content.len();
        let token = Node {
            value: if self.options.show_secrets || len == 0 {
                Value::Bytes(content)
            } else {
                Value::Hidden(len)
            },
            encoding: "raw",
            offset,
            len,
            ..node("token", "bytes", Role::Field, Part::Body)
        };
        self.push(out, token)
    }

    /// Reads a request or response body.
    pub(crate) fn body(
        &mut self,
        mut api: ApiVersion,
        direction: Direction,
        subject: &mut Subject,
        out: &mut Vec<Node>,
    ) -> Result<(), Halt> {
        if direction == Direction::Response {
            api = self.response_version(api);
        }
        self.check_api(api, self.position())?;
        let Some(schema) = message_schema(api.key, direction) else {
            return Ok(());
        };
        subject.message = Some(&schema.name);
        subject.direction = Some(direction);
        subject.api = Some(api);
        let context = Context {
            schema,
            version: api.version,
            part: Part::Body,
        };
        let group = Node {
            place: Some(Place::Message(&schema.name)),
            ..node(
                "body",
                format!("{} v{}", schema.name, api.version),
                Role::Group,
                Part::Body,
            )
        };
        self.group(out, group, |walk, out| walk.message(context, out))
    }

    fn header(
        &mut self,
        direction: Direction,
        version: i16,
        subject: &mut Subject,
        out: &mut Vec<Node>,
    ) -> Result<(), Halt> {
        let schema = direction.header_schema();
        subject.header_version = Some(version);
        let context = Context {
            schema,
            version,
            part: Part::Header,
        };
        let group = Node {
            place: Some(Place::Message(&schema.name)),
            ..node(
                "header",
                format!("{} v{version}", schema.name),
                Role::Group,
                Part::Header,
            )
        };
        self.group(out, group, |walk, out| walk.message(context, out))
    }

    /// Halts if the API or version is unsupported, reporting the error at `start`.
    fn check_api(&mut self, api: ApiVersion, start: usize) -> Result<(), Halt> {
        let coded = api.key.coded_versions();
        if coded.contains(api.version) {
            return Ok(());
        }
        // An unknown message may contain secrets.
        self.set_sensitive();
        let what = match api.key.name() {
            None => format!("unknown API key {}", api.key.0),
            Some(_) if is_removed(api) => {
                format!("{api} was removed from Apache Kafka 4; its body is not decoded")
            }
            Some(name) if coded.is_empty() => {
                format!("{name} ({}) is no longer supported", api.key.0)
            }
            Some(name) => format!(
                "{name} ({}) has versions {coded}, not {}",
                api.key.0, api.version
            ),
        };
        self.halt(start, what)
    }

    fn peek_i16(&self, at: usize) -> Option<i16> {
        self.peek(at).map(i16::from_be_bytes)
    }

    fn peek_i32(&self, at: usize) -> Option<i32> {
        self.peek(at).map(i32::from_be_bytes)
    }

    /// Returns the `N` bytes that start `at` bytes after the read position, without consuming them.
    pub(super) fn peek<const N: usize>(&self, at: usize) -> Option<[u8; N]> {
        self.bytes[self.at..self.end]
            .get(at..)?
            .first_chunk()
            .copied()
    }
}
