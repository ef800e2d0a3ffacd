//! Raw requests over a plain socket, so that a test sees a server's responses without klamm's
//! client in between.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::{Request, frame};

/// Longer than any request takes on a busy machine.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// A blocking connection to a broker or a controller.
///
/// Its methods panic on a timeout, and on a message that cannot be encoded or decoded.
#[derive(Debug)]
pub struct Wire {
    stream: TcpStream,
    correlation_id: i32,
}

impl Wire {
    /// Connects, or panics.
    pub fn connect(address: &str) -> Self {
        Self::try_connect(address).unwrap_or_else(|error| panic!("{address}: {error}"))
    }

    /// Connects.
    pub fn try_connect(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            correlation_id: 0,
        })
    }

    /// Sends a request and returns its response. Panics if the server closes the connection.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.correlation_id += 1;
        let id = self.correlation_id;
        let frame = frame::encode_request(id, Some(&"raw".into()), version, request);
        let frame = frame.expect("the version supports the request's fields");
        let response = self.exchange(&frame.into_bytes());
        let response = response.expect("the server closed the connection");
        Self::decode::<R>(&response, version, id)
    }

    /// Encodes a request with its length prefix, for a test to corrupt and send.
    pub fn frame<R: Request>(version: i16, request: &R) -> Vec<u8> {
        let frame = frame::encode_request(1, None, version, request);
        let frame = frame.expect("the version supports the request's fields");
        frame.into_bytes().to_vec()
    }

    /// Decodes a response, which must have this correlation id and no trailing bytes.
    pub fn decode<R: Request>(response: &Bytes, version: i16, correlation_id: i32) -> R::Response {
        let (header, body) = frame::decode_response::<R>(response, version)
            .unwrap_or_else(|error| panic!("{} v{version}: {error} in {response:?}", R::NAME));
        assert_eq!(header.correlation_id, correlation_id);
        assert_eq!(body.left, 0, "trailing bytes in {response:?}");
        body.value
    }

    /// Sends bytes unchanged. Panics if the connection is closed.
    pub fn send(&mut self, bytes: &[u8]) {
        self.stream
            .write_all(bytes)
            .expect("the connection is open");
    }

    /// Returns the next frame without its length prefix, or `None` if the server closes the
    /// connection before the frame begins.
    pub fn read(&mut self) -> Option<Bytes> {
        let mut len = [0; 4];
        unless_closed(self.stream.read_exact(&mut len))?;
        let len = usize::try_from(i32::from_be_bytes(len)).expect("the length is not negative");
        let mut frame = vec![0; len];
        let read = self.stream.read_exact(&mut frame);
        read.expect("the frame is complete");
        Some(frame.into())
    }

    /// Sends a frame and reads the next one. Returns `None` if the server closes the connection.
    pub fn exchange(&mut self, request: &[u8]) -> Option<Bytes> {
        unless_closed(self.stream.write_all(request))?;
        self.read()
    }
}

fn unless_closed(result: io::Result<()>) -> Option<()> {
    let Err(error) = result else { return Some(()) };
    let closed = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset];
    let is_closed = closed.contains(&error.kind());
    assert!(is_closed, "neither a response nor a disconnect: {error}");
    None
}
