//! Rotation through the addresses of a host name.
//!
//! An address counts as failed if a connection attempt ends before the server sends a byte. That
//! covers refused connections, dropped SYNs, and proxies that accept and then close or hang. The
//! failure is recorded when the attempt is dropped, so an attempt cancelled by the caller's
//! deadline counts too.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The age at which a failed connection attempt to an address may be forgotten.
const RETENTION: Duration = Duration::from_secs(600);

/// Locks the table that holds the time of each address's last connection failure.
///
/// The table is process-wide. After one connection times out on an address, all other connections
/// avoid that address too. `TcpConnector` could not own the table anyway, because it is `Copy`.
fn failures() -> MutexGuard<'static, BTreeMap<SocketAddr, Instant>> {
    static FAILURES: Mutex<BTreeMap<SocketAddr, Instant>> = Mutex::new(BTreeMap::new());
    FAILURES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Moves failed addresses to the end, with the most recent failure last.
pub(super) fn sort(addresses: &mut [SocketAddr]) {
    let failures = failures();
    addresses.sort_by_key(|address| failures.get(address).copied());
}

/// A guard for one connection attempt. If it is dropped before the server responds, the address is
/// recorded as failed.
pub(super) struct Attempt {
    /// The address being tried; `None` once the server has responded.
    pending: Option<SocketAddr>,
}

impl Attempt {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self {
            pending: Some(address),
        }
    }

    fn succeed(&mut self) {
        if let Some(address) = self.pending.take() {
            failures().remove(&address);
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(address) = self.pending {
            let mut failures = failures();
            failures.retain(|_, failed_at| failed_at.elapsed() < RETENTION);
            failures.insert(address, Instant::now());
        }
    }
}

/// A stream that marks its connection [`Attempt`] as successful on the first received byte.
pub(super) struct TrackedStream {
    pub(super) stream: TcpStream,
    pub(super) attempt: Attempt,
}

impl AsyncRead for TrackedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let poll = Pin::new(&mut self.stream).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.attempt.succeed();
        }
        poll
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
