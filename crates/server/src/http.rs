//! An HTTP/1.1 server for in-memory responses, used for metrics and by `klamm explain --serve`.
//!
//! Limits and timeouts protect the handler from slow, numerous or misbehaving clients.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The pause after a failed accept, which usually means that file descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// How long a connection must have been open before it may be closed to make room for a new one.
const EVICTION_GRACE: Duration = Duration::from_secs(1);
/// How long a closing connection may take to finish its response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits on the resources that clients can use.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// The maximum number of connections. At the limit, a new connection evicts the oldest one,
    /// which first finishes any pending response.
    pub connections: usize,
    /// The timeout for reading request headers, which also limits idle time.
    pub head_time: Duration,
    /// The maximum lifetime of a connection.
    pub connection_time: Duration,
    /// The maximum buffer size of a connection.
    pub buffered_bytes: usize,
}

/// The byte stream of a connection.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// A source of connections.
pub trait Accept: Send {
    /// The byte stream of an accepted connection.
    type Stream: Stream;

    /// Waits for the next connection.
    fn accept(&mut self) -> impl Future<Output = io::Result<Self::Stream>> + Send;
}

impl Accept for TcpListener {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<TcpStream> {
        Ok(Self::accept(self).await?.0)
    }
}

/// A request handler.
pub trait HttpServer: Send + Sync + 'static {
    /// Returns the response to a request.
    fn answer(
        &self,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Full<Bytes>>> + Send;
}

/// Accepts and serves connections within the limits, and never returns. Open connections are closed
/// when `closing` becomes true.
pub async fn accept(
    mut incoming: impl Accept,
    server: Arc<impl HttpServer>,
    limits: HttpLimits,
    closing: watch::Receiver<bool>,
) -> ! {
    let permits = Arc::new(Semaphore::new(limits.connections));
    // Oldest first. Idle clients must not lock out health checks.
    let mut evictions: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    loop {
        let Ok(stream) = incoming.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        evictions.retain(|evict| !evict.is_closed());
        if permits.available_permits() == 0
            && let Some(evict) = evictions.pop_front()
        {
            // The connection may have just closed.
            let _ = evict.send(());
        }
        // The semaphore is never closed.
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            continue;
        };
        let (evict, evicted) = oneshot::channel();
        evictions.push_back(evict);
        let (server, closing) = (Arc::clone(&server), closing.clone());
        tokio::spawn(async move {
            serve(stream, server, limits, closing, evicted).await;
            drop(permit);
        });
    }
}

/// Serves one connection until it closes. I/O errors and timeouts close it silently.
pub async fn connection(
    stream: impl Stream,
    server: Arc<impl HttpServer>,
    limits: HttpLimits,
    closing: watch::Receiver<bool>,
) {
    let (_evict, evicted) = oneshot::channel();
    serve(stream, server, limits, closing, evicted).await;
}

/// Serves one connection until it closes or is evicted.
async fn serve(
    stream: impl Stream,
    server: Arc<impl HttpServer>,
    limits: HttpLimits,
    mut closing: watch::Receiver<bool>,
    evicted: oneshot::Receiver<()>,
) {
    let grace_deadline = Instant::now() + EVICTION_GRACE;
    let has_request = Arc::new(AtomicBool::new(false));
    let saw_request = Arc::clone(&has_request);
    let service = service_fn(move |request| {
        saw_request.store(true, Ordering::Relaxed);
        let server = Arc::clone(&server);
        async move { Ok::<_, !>(server.answer(request).await) }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_time)
        .max_buf_size(limits.buffered_bytes)
        .serve_connection(TokioIo::new(stream), service);
    let mut served = pin!(served);
    let is_evicted = tokio::select! {
        _ = &mut served => return,
        () = sleep(limits.connection_time) => false,
        // Dropping the sender also closes the connection.
        _ = closing.wait_for(|closing| *closing) => false,
        Ok(()) = evicted => true,
    };
    if is_evicted {
        // The first request may still be in transit.
        let ended = timeout_at(grace_deadline, &mut served).await.is_ok();
        if ended || !has_request.load(Ordering::Relaxed) {
            return;
        }
    }
    served.as_mut().graceful_shutdown();
    let _ = timeout(DRAIN_TIMEOUT, served).await;
}

#[cfg(test)]
mod tests;
