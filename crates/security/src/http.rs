//! A blocking HTTP/1.1 client for token and credential endpoints: one request per connection, no
//! redirects and no proxies. It shares the TLS settings and store formats of Kafka connections.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use httparse::Status;

use crate::environment::Environment;
use crate::error::Invalid;
use crate::files::MAX_BYTES;
use crate::options::Options;
use crate::{SecurityError, TlsClient};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Endpoint {
    /// The host and the optional port, as in the URL.
    pub(crate) authority: String,
    pub(crate) host: String,
    port: u16,
    path: String,
    tls: Option<TlsClient>,
    pub(crate) connect_timeout: Duration,
    read_timeout: Duration,
}

/// A complete HTTP response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body, without chunk framing.
    pub body: Vec<u8>,
}

impl Endpoint {
    /// Creates an HTTP client for a URL. `tls_options` holds the `ssl.*` settings for `https`.
    pub(crate) fn new(url: &str, tls_options: &Options, env: &Environment) -> Result<Self, String> {
        let malformed = || "the URL must have the form http[s]://host[:port][/path]".to_owned();
        let Some((scheme @ ("http" | "https"), rest)) = url.split_once("://") else {
            return Err(malformed());
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port) = match authority
            .rsplit_once(':')
            .filter(|_| !authority.ends_with(']'))
        {
            Some((host, port)) => (host, port.parse().map_err(|_| malformed())?),
            None => (authority, if scheme == "https" { 443 } else { 80 }),
        };
        if host.is_empty() || host.contains('@') || !url.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(malformed());
        }
        if env.java_property(&format!("{scheme}.proxyHost")).is_some() {
            return Err(format!(
                "HTTP proxies are not supported; remove {scheme}.proxyHost from KAFKA_OPTS"
            ));
        }
        let tls = (scheme == "https")
            .then(|| TlsClient::new(tls_options, env))
            .transpose();
        Ok(Self {
            authority: authority.to_owned(),
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            path: path.strip_prefix('/').unwrap_or(path).to_owned(),
            tls: tls.map_err(|Invalid { key, message }| {
                format!("failed to set up HTTPS: {key}: {message}")
            })?,
            connect_timeout: DEFAULT_TIMEOUT,
            read_timeout: DEFAULT_TIMEOUT,
        })
    }

    /// Sets the connect and read timeouts from the two named options, whose values are in `unit`.
    pub(crate) fn set_timeouts(
        &mut self,
        options: &Options,
        [connect, read]: [&'static str; 2],
        unit: Duration,
    ) -> Result<(), Invalid> {
        self.connect_timeout = options
            .positive(connect)?
            .map_or(DEFAULT_TIMEOUT, |count| unit * count);
        self.read_timeout = options
            .positive(read)?
            .map_or(DEFAULT_TIMEOUT, |count| unit * count);
        Ok(())
    }

    /// Sends a request to the endpoint's URL with `suffix` appended, and `form` as the body. I/O
    /// errors and the statuses 429 and 5xx are returned as retriable errors.
    pub(crate) fn send(
        &self,
        method: &str,
        suffix: &str,
        headers: &[(&str, &str)],
        form: &str,
    ) -> Result<Response, SecurityError> {
        let Self {
            authority, path, ..
        } = self;
        let mut lines = vec![
            format!("{method} /{path}{suffix} HTTP/1.1"),
            format!("Host: {authority}"),
            format!("Content-Length: {}", form.len()),
        ];
        lines.extend(["Connection: close", "User-Agent: klamm"].map(String::from));
        lines.extend(
            (!form.is_empty())
                .then(|| "Content-Type: application/x-www-form-urlencoded".to_owned()),
        );
        lines.extend(
            headers
                .iter()
                .map(|(name, value)| format!("{name}: {value}")),
        );
        if lines.iter().any(|line| line.contains(['\r', '\n'])) {
            return Err(SecurityError::Login(format!(
                "a header for {authority} contains a line break"
            )));
        }
        let request = format!("{}\r\n\r\n{form}", lines.join("\r\n"));

        tracing::debug!(endpoint = authority, "requesting credentials");
        let unavailable = |cause: String| {
            SecurityError::Unavailable(format!(
                "failed to fetch credentials from {authority}: {cause}"
            ))
        };
        let stream = self
            .connect()
            .map_err(|error| unavailable(error.to_string()))?;
        let response = match &self.tls {
            None => self.round_trip(stream, &request),
            Some(tls) => match tls.connect_blocking(&self.host, stream) {
                Ok(stream) => self.round_trip(stream, &request),
                Err(error) if error.is_retriable() => {
                    Err(io::Error::other("the TLS handshake was interrupted"))
                }
                Err(error) => {
                    return Err(SecurityError::Login(format!(
                        "{authority}: {error} (for a token endpoint, set the ssl.* options in sasl.jaas.config)"
                    )));
                }
            },
        };
        match response {
            Ok(Response {
                status: status @ (429 | 500..),
                ..
            }) => Err(unavailable(format!("HTTP {status}"))),
            Ok(response) => Ok(response),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                Err(unavailable("timed out".into()))
            }
            Err(error) => Err(unavailable(error.to_string())),
        }
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = Err(io::Error::other("the host has no address"));
        for address in (self.host.as_str(), self.port).to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, self.connect_timeout));
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.read_timeout))?;
        stream.set_write_timeout(Some(self.read_timeout))?;
        Ok(stream)
    }

    fn round_trip(&self, mut stream: impl Read + Write, request: &str) -> io::Result<Response> {
        stream.write_all(request.as_bytes())?;
        let start = Instant::now();
        let (mut received, mut buffer) = (Vec::new(), [0; 16 << 10]);
        while start.elapsed() < self.read_timeout {
            let count = stream.read(&mut buffer)?;
            received.extend_from_slice(&buffer[..count]);
            if let Some(response) = parse_response(&received, count == 0) {
                return Ok(response);
            }
            if count == 0 || received.len() > MAX_BYTES {
                return Err(io::Error::other(
                    "the HTTP response is malformed, truncated or too large",
                ));
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

/// Parses the HTTP response at the start of `bytes`, or returns `None` if it is incomplete or
/// malformed. `is_closed` means that the server closed the connection, which ends a body without a
/// declared length.
pub fn parse_response(bytes: &[u8], is_closed: bool) -> Option<Response> {
    let mut headers = [httparse::EMPTY_HEADER; 100];
    let mut head = httparse::Response::new(&mut headers);
    let Ok(Status::Complete(head_length)) = head.parse(bytes) else {
        return None;
    };
    let rest = &bytes[head_length..];
    let header = |name| {
        head.headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case(name))
    };
    let body = match (header("transfer-encoding"), header("content-length")) {
        (Some(_), _) => join_chunks(rest)?,
        (None, Some(length)) => rest
            .get(..str::from_utf8(length.value).ok()?.parse::<usize>().ok()?)?
            .to_vec(),
        (None, None) => is_closed.then(|| rest.to_vec())?,
    };
    Some(Response {
        status: head.code?,
        body,
    })
}

fn join_chunks(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    while let Ok(Status::Complete((start, size))) = httparse::parse_chunk_size(bytes) {
        if size == 0 {
            return Some(body);
        }
        let (chunk, rest) = bytes[start..].split_at_checked(size.try_into().ok()?)?;
        body.extend_from_slice(chunk);
        bytes = rest.strip_prefix(b"\r\n")?;
    }
    None
}

/// Encodes a query string or a form body.
pub(crate) fn encode_form(pairs: &[(&str, &str)]) -> String {
    let pairs = pairs
        .iter()
        .map(|(name, value)| format!("{name}={}", percent_encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Escapes all but the unreserved characters of RFC 3986, as AWS signatures require.
pub(crate) fn percent_encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            encoded += &format!("%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_returned_only_when_complete() {
        for rest in [
            "Content-Length: 5\r\n\r\nhello",
            "transfer-encoding: chunked\r\n\r\n2\r\nhe\r\n3;x\r\nllo\r\n0\r\n",
        ] {
            let bytes = format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes();
            assert_eq!(parse_response(&bytes, false).expect(rest).body, b"hello");
            assert!(
                (0..bytes.len()).all(|length| parse_response(&bytes[..length], true).is_none())
            );
        }
    }
}
