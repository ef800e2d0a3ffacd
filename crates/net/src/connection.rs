//! A client connection with pipelined requests.

mod counting;
mod sasl;

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::atomic::{AtomicI32, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::{ApiKey, ApiVersion, DecodeError, Request, Segments, SmallString, frame};
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::counting::CountingReader;
use self::sasl::Authenticator;
use crate::connector::RESOLVER;
use crate::frame::write_segments;
use crate::{
    Cause, Connector, DEFAULT_MAX_FRAME_BYTES, FrameError, FrameReader, NetError, ServerAddress,
    Transport,
};

/// The maximum number of in-flight requests per connection. Further requests are queued.
pub const MAX_IN_FLIGHT_REQUESTS: usize = 64;

/// How long to keep reading after a write fails, in case the server sent an error before closing.
const READ_GRACE: Duration = Duration::from_millis(200);

/// The number of bytes that must arrive for each [extension](Connection::extending_by) of a
/// deadline, so that a server cannot hold a call with a trickle.
const MIN_PROGRESS_BYTES: u64 = 8 * 1024;

/// The size from which a response's buffer is freed. A client can have hundreds of connections.
const LARGE_RESPONSE_BYTES: usize = 64 * 1024;

/// Per-connection settings.
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    /// The `client.id` in each request.
    pub client_id: Option<SmallString>,
    /// The maximum response size, in bytes.
    pub max_frame_bytes: usize,
}

impl Default for ConnectionOptions {
    fn default() -> Self {
        Self {
            client_id: None,
            max_frame_bytes: DEFAULT_MAX_FRAME_BYTES,
        }
    }
}

/// A connection to a server. Requests are pipelined, and responses arrive in order.
///
/// A background task owns the stream. It closes the stream when the last handle is dropped, the
/// server disconnects, or the server violates the protocol; calls then fail with that cause. A call
/// that times out keeps its place in the response queue, so the connection remains usable.
#[derive(Clone, Debug)]
pub struct Connection {
    commands: mpsc::UnboundedSender<Command>,
    shared: Arc<Shared>,
    extension: Duration,
}

impl Connection {
    /// Connects to a server before `deadline`, without negotiating versions or authenticating.
    pub async fn open(
        connector: &dyn Connector,
        server: &ServerAddress,
        options: ConnectionOptions,
        deadline: Instant,
    ) -> Result<Self, NetError> {
        let start = Instant::now();
        let fail = |cause| NetError {
            server: server.clone(),
            cause,
            sent: false,
        };
        match timeout_at(deadline, connector.connect(server)).await {
            Ok(Ok(stream)) => Ok(Self::on(stream, server.clone(), options)),
            Ok(Err(cause)) => Err(fail(cause)),
            Err(_) if RESOLVER.is_resolving(server) => Err(fail(Cause::ResolveTimeout {
                after: start.elapsed(),
            })),
            Err(_) => Err(fail(Cause::ConnectTimeout {
                after: start.elapsed(),
            })),
        }
    }

    /// Takes ownership of a connected stream. Must be called within a tokio runtime.
    pub fn on(
        stream: Box<dyn Transport>,
        server: ServerAddress,
        options: ConnectionOptions,
    ) -> Self {
        let (commands, queue) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            server,
            options,
            slots: Arc::new(Semaphore::new(MAX_IN_FLIGHT_REQUESTS)),
            next_correlation_id: AtomicI32::new(0),
            pending: Mutex::default(),
            muted_until: Mutex::default(),
            closed: OnceLock::new(),
            received_bytes: AtomicU64::new(0),
        });
        tokio::spawn(drive(stream, shared.clone(), queue));
        Self {
            commands,
            shared,
            extension: Duration::ZERO,
        }
    }

    /// Returns a handle whose calls do not time out while a large response is still arriving. Each
    /// time that a deadline passes during such a transfer, it is extended by `extension`.
    #[must_use]
    pub fn extending_by(&self, extension: Duration) -> Self {
        Self {
            extension,
            ..self.clone()
        }
    }

    /// The number of bytes received so far, including those of an incomplete response.
    pub fn received_bytes(&self) -> u64 {
        self.shared.received_bytes.load(Ordering::Relaxed)
    }

    /// The server at the other end.
    pub fn server(&self) -> &ServerAddress {
        &self.shared.server
    }

    /// Whether the connection is closed.
    pub fn is_closed(&self) -> bool {
        self.shared.closed.get().is_some()
    }

    /// The number of queued and in-flight requests, including those that timed out.
    pub fn in_flight(&self) -> usize {
        MAX_IN_FLIGHT_REQUESTS - self.shared.slots.available_permits()
    }

    /// Sends a request and waits for its response until `deadline`.
    ///
    /// `throttle` extracts the throttle time from the response. The connection sends no further
    /// requests until that time has passed (KIP-219).
    pub async fn call<R: Request>(
        &self,
        version: i16,
        request: &R,
        deadline: Instant,
        throttle: impl FnOnce(&R::Response) -> Duration + Send + 'static,
    ) -> Result<R::Response, NetError> {
        let decode = move |bytes: &Bytes| {
            let (_header, decoded) = frame::decode_response::<R>(bytes, version)?;
            // Apache's clients ignore bytes after a body, and so does this one.
            let pause = throttle(&decoded.value);
            Ok((decoded.value, pause))
        };
        self.call_decoding(version, request, deadline, decode).await
    }

    /// Like [`Connection::call`], but with a custom response decoder. ApiVersions needs this,
    /// because its error response may be in version 0. `decode` takes the whole frame, including
    /// the header, and returns the response and its throttle time.
    pub(crate) async fn call_decoding<R: Request, T: Send + 'static>(
        &self,
        version: i16,
        request: &R,
        deadline: Instant,
        decode: impl FnOnce(&Bytes) -> Result<(T, Duration), DecodeError> + Send + 'static,
    ) -> Result<T, NetError> {
        let api = R::api_version(version);
        let (correlation_id, segments) = self
            .shared
            .encode(version, request)
            .map_err(|cause| self.error(cause, false))?;
        let (sender, response) = oneshot::channel();
        let deliver = move |bytes: &Bytes| {
            let (value, outcome) = match decode(bytes) {
                Ok((value, pause)) => (Ok(value), Ok(pause)),
                Err(error) => (Err(error), Err(Cause::Decode { api, error })),
            };
            // The caller may have timed out.
            let _ = sender.send(value);
            outcome
        };
        let ticket = Ticket::default();
        let pending = Pending {
            correlation_id,
            api,
            deliver: Box::new(deliver),
            _slot: None,
        };
        let outgoing = Outgoing {
            segments,
            pending,
            ticket: ticket.0.clone(),
        };

        let start = Instant::now();
        match self.wait(deadline, self.submit(outgoing, response)).await {
            Ok(Some(Ok(value))) => Ok(value),
            Ok(Some(Err(error))) => Err(self.error(Cause::Decode { api, error }, true)),
            Ok(None) => Err(self.closed_error(api, ticket.cancel().is_err())),
            Err(_) => Err(self.timeout_error(api, start, ticket.cancel().is_err())),
        }
    }

    async fn wait<T>(
        &self,
        mut deadline: Instant,
        response: impl Future<Output = T>,
    ) -> Result<T, Elapsed> {
        let mut response = pin!(response);
        loop {
            let before = self.received_bytes();
            let result = timeout_at(deadline, &mut response).await;
            let is_arriving = self.received_bytes() - before >= MIN_PROGRESS_BYTES;
            match deadline.checked_add(self.extension) {
                Some(later) if result.is_err() && is_arriving && later > deadline => {
                    deadline = later
                }
                _ => return result,
            }
        }
    }

    async fn submit<T>(&self, mut outgoing: Outgoing, response: oneshot::Receiver<T>) -> Option<T> {
        outgoing.pending._slot = Some(self.shared.slots.clone().acquire_owned().await.ok()?);
        self.commands.send(Command::Send(outgoing)).ok()?;
        response.await.ok()
    }

    fn error(&self, cause: Cause, sent: bool) -> NetError {
        NetError {
            server: self.server().clone(),
            cause,
            sent,
        }
    }

    fn closed_error(&self, api: ApiVersion, sent: bool) -> NetError {
        let cause = match self.shared.closed.get() {
            Some(Cause::Closed { .. }) if sent => Cause::Closed {
                waiting_for: Some(api),
            },
            Some(cause) => cause.clone(),
            None => Cause::ClosedHere,
        };
        self.error(cause, sent)
    }

    fn timeout_error(&self, api: ApiVersion, start: Instant, sent: bool) -> NetError {
        let now = Instant::now();
        let after = now - start;
        let cause = match *lock(&self.shared.muted_until) {
            Some(until) if !sent && until > now => Cause::Throttled {
                api,
                after,
                left: until - now,
            },
            _ => Cause::Timeout { api, after },
        };
        self.error(cause, sent)
    }
}

#[derive(Debug)]
struct Shared {
    server: ServerAddress,
    options: ConnectionOptions,
    slots: Arc<Semaphore>,
    next_correlation_id: AtomicI32,
    /// The requests that were sent and await a response, oldest first.
    pending: Mutex<VecDeque<Pending>>,
    muted_until: Mutex<Option<Instant>>,
    closed: OnceLock<Cause>,
    received_bytes: AtomicU64,
}

impl Shared {
    /// Assigns a correlation ID and encodes the request.
    fn encode<R: Request>(&self, version: i16, request: &R) -> Result<(i32, Segments), Cause> {
        // Kafka's ids wrap around to 0, and so are never negative.
        let id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed) & i32::MAX;
        let api = R::api_version(version);
        let segments = frame::encode_request(id, self.options.client_id.as_ref(), version, request);
        Ok((id, segments.map_err(|error| Cause::Encode { api, error })?))
    }

    /// Records why the connection closed, unless a cause is already set. Call this before dropping
    /// any pending request, so that the request's caller can see the cause.
    fn close(&self, cause: Cause) {
        let _ = self.closed.set(cause);
    }
}

enum Command {
    Send(Outgoing),
    Authenticate {
        authenticator: Authenticator,
        deadline: Instant,
        done: oneshot::Sender<()>,
    },
}

/// A callback that passes a response frame to the waiting caller and returns the response's
/// throttle time. If it returns an error, the connection is closed.
type Deliver = Box<dyn FnOnce(&Bytes) -> Result<Duration, Cause> + Send>;

struct Outgoing {
    segments: Segments,
    pending: Pending,
    ticket: Arc<AtomicU8>,
}

/// The atomic state of a request: queued, sent or cancelled. It ensures that a request is either
/// cancelled by its caller or sent by the connection task, never both.
#[derive(Default)]
struct Ticket(Arc<AtomicU8>);

const QUEUED: u8 = 0;
const SENT: u8 = 1;
const CANCELLED: u8 = 2;

impl Ticket {
    /// Prevents the request from being sent. Fails if it has been sent already.
    fn cancel(&self) -> Result<u8, u8> {
        self.0
            .compare_exchange(QUEUED, CANCELLED, Ordering::AcqRel, Ordering::Acquire)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let _ = self.cancel();
    }
}

struct Pending {
    correlation_id: i32,
    api: ApiVersion,
    deliver: Deliver,
    _slot: Option<OwnedSemaphorePermit>,
}

impl std::fmt::Debug for Pending {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} with id {}", self.api, self.correlation_id)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the connection's I/O until it closes. Reads and writes run concurrently. Otherwise the
/// connection could deadlock, because a server may stop reading requests until the client reads its
/// responses.
async fn drive(
    stream: Box<dyn Transport>,
    shared: Arc<Shared>,
    mut queue: mpsc::UnboundedReceiver<Command>,
) {
    let (reads, writes) = split(stream);
    let writer = Writer {
        stream: writes,
        shared: &shared,
        reauthentication: None,
    };
    tokio::select! {
        biased;
        () = read_responses(reads, &shared) => {}
        () = writer.run(&mut queue) => {}
    }
    // Wakes the waiting callers, which then read the recorded cause.
    lock(&shared.pending).clear();
}

async fn read_responses(stream: ReadHalf<Box<dyn Transport>>, shared: &Shared) {
    let stream = CountingReader {
        stream,
        count: &shared.received_bytes,
    };
    let mut frames = FrameReader::new(stream, shared.options.max_frame_bytes);
    let cause = loop {
        let bytes = match frames.next().await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => break Cause::Closed { waiting_for: None },
            Err(FrameError::Io(error)) => break Cause::from_io(error),
            Err(error) => break Cause::Frame(error),
        };
        match deliver_response(&bytes, shared) {
            // The next Fetch response reuses the buffer.
            Ok(api) if api != ApiKey::FETCH && bytes.len() >= LARGE_RESPONSE_BYTES => {
                frames.release_buffer()
            }
            Ok(_) => {}
            Err(cause) => break cause,
        }
    };
    shared.close(cause);
}

fn deliver_response(bytes: &Bytes, shared: &Shared) -> Result<ApiKey, Cause> {
    let Some(pending) = lock(&shared.pending).pop_front() else {
        return Err(Cause::Unrequested { bytes: bytes.len() });
    };
    // The cause must be recorded before dropping `deliver` wakes the caller.
    let fail = |cause: Cause| {
        shared.close(cause.clone());
        cause
    };
    let Pending {
        correlation_id: expected,
        api,
        deliver,
        _slot,
    } = pending;
    match frame::peek_correlation_id(bytes) {
        Err(error) => return Err(fail(Cause::Decode { api, error })),
        Ok(got) if got != expected => return Err(fail(Cause::Correlation { expected, got })),
        Ok(_) => {}
    }
    let pause = deliver(bytes)?;
    if !pause.is_zero() {
        let until = Instant::now() + pause;
        let mut muted_until = lock(&shared.muted_until);
        *muted_until = (*muted_until).max(Some(until));
    }
    Ok(api.key)
}

struct Writer<'a> {
    stream: WriteHalf<Box<dyn Transport>>,
    shared: &'a Shared,
    /// How and when to renew the SASL session, if it expires.
    reauthentication: Option<(Authenticator, Instant)>,
}

impl Writer<'_> {
    async fn run(mut self, queue: &mut mpsc::UnboundedReceiver<Command>) {
        // On failure, the cause must be recorded before the command is dropped and wakes its caller.
        while let Some(command) = queue.recv().await {
            match command {
                Command::Authenticate {
                    authenticator,
                    deadline,
                    done,
                } => match self.authenticate(authenticator, deadline).await {
                    Ok(()) => _ = done.send(()),
                    Err(cause) => return self.shared.close(cause),
                },
                Command::Send(Outgoing {
                    segments,
                    pending,
                    ticket,
                }) => {
                    unmuted(self.shared).await;
                    if let Err(cause) = self.reauthenticate_if_due().await {
                        return self.shared.close(cause);
                    }
                    let claimed =
                        ticket.compare_exchange(QUEUED, SENT, Ordering::AcqRel, Ordering::Acquire);
                    if claimed.is_ok()
                        && let Err(cause) = self.send(&segments, pending).await
                    {
                        return self.shared.close(cause);
                    }
                }
            }
        }
        self.shared.close(Cause::ClosedHere);
        // The stream is dropped either way.
        let _ = self.stream.shutdown().await;
    }

    async fn send(&mut self, segments: &Segments, pending: Pending) -> Result<(), Cause> {
        // The response can arrive before the write returns.
        lock(&self.shared.pending).push_back(pending);
        let Err(error) = write_segments(&mut self.stream, segments).await else {
            return Ok(());
        };
        // The reader may still receive something that explains the failure better.
        sleep(READ_GRACE).await;
        Err(Cause::from_io(Arc::new(error)))
    }
}

async fn unmuted(shared: &Shared) {
    loop {
        let until = *lock(&shared.muted_until);
        match until {
            Some(until) if until > Instant::now() => sleep_until(until).await,
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests;
