use std::fmt;
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use klamm_protocol::Segments;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The longest frame that is accepted unless another limit is set: Kafka's
/// `socket.request.max.bytes`, 100 MiB.
pub const DEFAULT_MAX_FRAME_BYTES: usize = 100 * 1024 * 1024;

/// The minimum read buffer space, so that one read can return several small frames.
const READ_BYTES: usize = 8 * 1024;

/// The maximum number of buffers per vectored write. It must not exceed Linux's limit of 1,024.
const MAX_SLICES: usize = 64;

/// A framing error.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum FrameError {
    /// A frame's length prefix is zero, negative or over the size limit.
    #[error("{}", length_text(*.length, *.limit, *.looks_like))]
    Length {
        /// The length in the frame.
        length: i32,
        /// The limit, in bytes.
        limit: usize,
        /// The protocol that the peer appears to use instead of Kafka's, such as HTTP or TLS. It is
        /// guessed from the four bytes of the length prefix.
        looks_like: Option<OtherProtocol>,
    },
    /// The stream ended within a frame.
    #[error("the server closed the connection in the middle of a response; check the server's log")]
    Truncated,
    /// An I/O error.
    #[error("connection error ({0})")]
    Io(Arc<io::Error>),
}

impl FrameError {
    /// Whether a retry on a new connection may succeed.
    pub fn is_retriable(&self) -> bool {
        !matches!(self, Self::Length { .. })
    }
}

/// A non-Kafka protocol, recognized by its first four bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OtherProtocol {
    /// `HTTP`: a web server's response.
    Http,
    /// A TLS alert or handshake record: the listener expects TLS.
    Tls,
    /// `SSH-`: a secure shell server's greeting.
    Ssh,
}

impl OtherProtocol {
    fn recognize(length: i32) -> Option<Self> {
        match length.to_be_bytes() {
            [b'H', b'T', b'T', b'P'] => Some(Self::Http),
            [b'S', b'S', b'H', b'-'] => Some(Self::Ssh),
            // Content type 21 (alert) or 22 (handshake), then version 3.x.
            [21 | 22, 3, 0..=4, _] => Some(Self::Tls),
            _ => None,
        }
    }
}

impl fmt::Display for OtherProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Http => "this is an HTTP server, not a Kafka server; check the port",
            Self::Tls => {
                "this listener requires TLS; set security.protocol to SSL or SASL_SSL, or check the port"
            }
            Self::Ssh => "this is an SSH server, not a Kafka server; check the port",
        })
    }
}

fn length_text(length: i32, limit: usize, looks_like: Option<OtherProtocol>) -> String {
    match looks_like {
        Some(other) => other.to_string(),
        None if length <= 0 => {
            format!(
                "the server sent a frame of length {length}; it may not be a Kafka server: check the address"
            )
        }
        None => format!(
            "the server sent a frame of {length} bytes, over the limit of {limit}; \
             it may not be a Kafka server: check the address"
        ),
    }
}

/// Reads frames from a stream. The buffer grows as bytes arrive, so a length prefix alone cannot
/// force a large allocation.
#[derive(Debug)]
pub struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    max_frame_bytes: usize,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// A reader that refuses frames longer than `max_frame_bytes`.
    pub fn new(stream: R, max_frame_bytes: usize) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
            max_frame_bytes,
        }
    }

    /// Changes the size limit for the frames that have not been returned yet.
    pub fn set_max_frame_bytes(&mut self, max_frame_bytes: usize) {
        self.max_frame_bytes = max_frame_bytes;
    }

    /// Returns the next frame without its length prefix, or `None` if the stream ends between frames.
    ///
    /// Cancel safe, like all methods of this type: the next call resumes an interrupted read.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some((len, _)) = self.peek(usize::MAX).await? else {
            return Ok(None);
        };
        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(len).freeze()))
    }

    /// Like [`FrameReader::next`], but allocates space for the whole frame at once. The caller must
    /// already have budgeted that memory.
    ///
    /// A frame too large for the reader's buffer is read into a new buffer. The reader switches
    /// back to its old buffer afterwards, unless the call is cancelled.
    pub async fn next_preallocated(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some((len, _)) = self.peek(0).await? else {
            return Ok(None);
        };
        let capacity = 4 + len + READ_BYTES;
        if self.buffer.capacity() >= capacity {
            return self.next().await;
        }
        let mut reused = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(capacity));
        self.buffer.extend_from_slice(&reused);
        let frame = self.next().await?;
        reused.clear();
        reused.extend_from_slice(&self.buffer);
        self.buffer = reused;
        Ok(frame)
    }

    /// Looks at the next frame without consuming it. Returns the frame's length and up to `count`
    /// of its first bytes. Returns `None` if the stream ends between frames.
    pub async fn peek(&mut self, count: usize) -> Result<Option<(usize, &[u8])>, FrameError> {
        loop {
            let len = self.frame_len()?;
            let end = 4 + len.unwrap_or(0).min(count);
            let missing = end.saturating_sub(self.buffer.len());
            if let (Some(len), 0) = (len, missing) {
                return Ok(Some((len, &self.buffer[4..end])));
            }
            // Grow by no more than has been received so far.
            self.buffer
                .reserve(missing.min(self.buffer.len()).max(READ_BYTES));
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(0) if self.buffer.is_empty() => return Ok(None),
                Ok(0) => return Err(FrameError::Truncated),
                Ok(_) => {}
                Err(error) => return Err(FrameError::Io(Arc::new(error))),
            }
        }
    }

    /// Moves the unread bytes to a new buffer, so that the old one is freed with its last frame.
    pub(crate) fn release_buffer(&mut self) {
        self.buffer = BytesMut::from(&self.buffer[..]);
    }

    fn frame_len(&self) -> Result<Option<usize>, FrameError> {
        let Some(length) = self
            .buffer
            .first_chunk()
            .map(|bytes| i32::from_be_bytes(*bytes))
        else {
            return Ok(None);
        };
        match usize::try_from(length) {
            Ok(len) if 0 < len && len <= self.max_frame_bytes => Ok(Some(len)),
            _ => Err(FrameError::Length {
                length,
                limit: self.max_frame_bytes,
                looks_like: OtherProtocol::recognize(length),
            }),
        }
    }
}

/// Writes a frame, with as few system calls as its segments allow, and flushes it.
pub async fn write_segments<W: AsyncWrite + Unpin>(
    stream: &mut W,
    segments: &Segments,
) -> io::Result<()> {
    let mut segments = segments.iter();
    loop {
        let mut slices = [IoSlice::new(&[]); MAX_SLICES];
        let mut count = 0;
        for (slot, segment) in slices.iter_mut().zip(segments.by_ref()) {
            *slot = IoSlice::new(segment);
            count += 1;
        }
        if count == 0 {
            return stream.flush().await;
        }
        let mut slices = &mut slices[..count];
        while !slices.is_empty() {
            let written = stream.write_vectored(slices).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut slices, written);
        }
    }
}

#[cfg(test)]
mod tests;
