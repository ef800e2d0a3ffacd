//! Serves one connection over any transport: reads requests and writes their responses in order.
//!
//! As in Apache Kafka, a request starts only after the previous response has been written. The
//! idempotent producer depends on this. A producer snapshot holds only a producer's last batch, so
//! a restarted leader would not recognize the retry of an earlier, still unacknowledged one.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_net::{FrameError, FrameReader, accept_tls};
use klamm_protocol::ApiKey;
use klamm_security::server::ListenerSecurity;
use tokio::io::AsyncRead;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::limits::ConnectionPermit;
use super::memory::{Account, HOLD_TIMEOUT, Reservation, SMALL_REQUEST_BYTES};
use super::response::{ResponseSink, WriteError};
use super::sasl::{Authenticator, Failure};
use super::write_timeout::WriteTimeout;
use super::{Origin, RequestError, RequestLabel, Service};
use crate::os::or_pending;
use crate::settings::ConnectionSettings;

/// How long the TLS handshake and the first SASL login may each take.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);

// Boxed, so that the request loop is compiled once for plaintext and TLS.
type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn ResponseSink + Send + Sync>;

/// An accepted connection.
#[derive(Debug)]
pub(super) struct Connection<S> {
    pub(super) origin: Origin,
    pub(super) address: SocketAddr,
    pub(super) service: S,
    pub(super) settings: Arc<ConnectionSettings>,
    pub(super) security: Arc<ListenerSecurity>,
    pub(super) memory: Account,
    pub(super) is_paused: Option<watch::Receiver<bool>>,
}

/// A request that has been read in full.
struct Received {
    frame: Bytes,
    reservation: Option<Reservation>,
}

enum CloseReason {
    /// The peer closed the connection, the connection broke, or a handler asked to close it.
    Disconnected,
    /// The peer neither sent a request nor read a response for `connections.max.idle.ms`.
    Idle,
    /// The peer sent a request that cannot be served, or held request memory for too long.
    BadRequest(String),
    /// The TLS handshake or a SASL login failed, or the SASL session expired.
    Unauthenticated(String),
    /// The records of a partly sent response were truncated or are unreadable.
    FileError(io::Error),
}

impl<S: Service> Connection<S> {
    /// Serves requests until the connection closes, and logs why it did.
    pub(super) async fn accept(&mut self, socket: TcpStream, permit: &ConnectionPermit) {
        tracing::debug!(address = %self.address, listener = %self.origin.listener, "connected");
        if self.security.tls.is_some() {
            // A paused node completes no handshake, and does not time out the waiting client.
            self.wait_while_paused().await;
        }
        let reason = match with_authentication_timeout(self.open_transport(socket)).await {
            Ok((read, write)) => self.serve(read, write).await,
            Err(reason) => reason,
        };
        if let CloseReason::Unauthenticated(_) = reason {
            permit.record_failed_authentication();
        }
        self.log_close(reason);
    }

    /// On a TLS listener, performs the handshake and takes the principal from the certificate.
    async fn open_transport(&mut self, socket: TcpStream) -> Result<(Reader, Writer), CloseReason> {
        let Some(tls) = &self.security.tls else {
            let (read, write) = socket.into_split();
            return Ok((Box::new(read), Box::new(write)));
        };
        let (stream, user) =
            accept_tls(tls, socket)
                .await
                .map_err(|error| match error.is_retriable() {
                    true => CloseReason::Disconnected,
                    false => CloseReason::Unauthenticated(error.to_string()),
                })?;
        if let Some(user) = user {
            // A forwarded request carries the principal as a protocol string.
            if i16::try_from(user.len()).is_err() {
                let reason = "the certificate's principal name exceeds 32767 bytes";
                return Err(CloseReason::Unauthenticated(reason.to_owned()));
            }
            self.origin.client.principal = format!("User:{user}");
            tracing::debug!(principal = self.origin.client.principal, "authenticated");
        }
        let (read, write) = tokio::io::split(stream);
        Ok((Box::new(read), Box::new(write)))
    }

    fn log_close(&self, reason: CloseReason) {
        let (address, listener) = (self.address, &self.origin.listener);
        match reason {
            CloseReason::Disconnected => tracing::debug!(%address, "disconnected"),
            CloseReason::Idle => tracing::debug!(%address, "closed idle connection"),
            CloseReason::BadRequest(reason) => {
                tracing::warn!(%address, %listener, reason, "connection closed");
            }
            CloseReason::Unauthenticated(reason) => {
                tracing::warn!(%address, %listener, reason, "authentication failed");
            }
            CloseReason::FileError(error) => {
                tracing::warn!(%address, %listener, %error, "connection closed in the middle of a response");
            }
        }
    }

    async fn serve(&self, read: Reader, write: Writer) -> CloseReason {
        let mut write = WriteTimeout::new(write, self.settings.max_idle);
        let mut frames = FrameReader::new(read, self.settings.max_request_bytes);
        let mut origin = self.origin.clone();
        let logged_in =
            with_authentication_timeout(self.log_in(&mut origin, &mut frames, &mut write));
        let mut sasl = match logged_in.await {
            Ok(sasl) => sasl,
            Err(reason) => return reason,
        };
        // A read outlives the turns of the loop, so that it keeps its place in the memory queue.
        let receive = |mut frames| async move { (self.receive(&mut frames).await, frames) };
        let mut receiving = pin!(receive(frames));
        let mut in_progress = None;
        let mut busy_token: Option<Arc<()>> = None;
        let mut must_finish = false;
        let mut next: Option<Received> = None;
        // The timer of a throttled client. No request starts until it fires.
        let mut throttle = None;
        loop {
            if let Some(request) = next.take_if(|_| in_progress.is_none() && throttle.is_none()) {
                if let Some(sasl) = &mut sasl
                    && sasl.intercepts(&request.frame)
                {
                    match with_authentication_timeout(self.authenticate(
                        sasl,
                        &mut origin,
                        request.frame,
                        &mut write,
                    ))
                    .await
                    {
                        Ok(()) => continue,
                        Err(reason) => return reason,
                    }
                }
                let label = RequestLabel::of(&request.frame);
                busy_token = busy_token.or_else(|| self.service.busy_token(&label));
                self.wait_until_reachable(&label).await;
                must_finish = self.service.finishes_after_disconnect(&request.frame);
                let origin = origin.clone();
                in_progress = Some(Box::pin(async move {
                    let _reservation = request.reservation;
                    (self.service.serve(origin, request.frame).await, label)
                }));
            }
            let (is_idle, is_throttled) = (in_progress.is_none(), throttle.is_some());
            tokio::select! {
                biased;
                (result, label) = or_pending(in_progress.as_mut()) => {
                    in_progress = None;
                    let Some(result) = result.transpose() else {
                        continue;
                    };
                    self.wait_until_reachable(&label).await;
                    let response = match result {
                        Ok(response) => response,
                        Err(RequestError::Close) => return CloseReason::Disconnected,
                        Err(error) => return CloseReason::BadRequest(error.to_string()),
                    };
                    throttle = response.throttle.map(|time| Box::pin(sleep(time)));
                    tokio::select! {
                        biased;
                        written = response.write(&mut write) => if let Err(error) = written {
                            return error.into();
                        },
                        reason = self.memory_timeout() => return reason,
                    }
                }
                // Reading one request ahead detects a disconnect while a response is pending.
                (result, frames) = &mut receiving, if next.is_none() => match result {
                    Ok(request) => {
                        next = Some(request);
                        receiving.set(receive(frames));
                    }
                    Err(CloseReason::Disconnected) if must_finish && !is_idle => {
                        return tokio::select! {
                            _ = or_pending(in_progress.as_mut()) => CloseReason::Disconnected,
                            () = self.idle_timeout() => CloseReason::Idle,
                            reason = self.memory_timeout() => reason,
                        };
                    }
                    Err(reason) => return reason,
                },
                // No further request is readable, even with a fresh task budget.
                () = yield_now(), if is_idle && busy_token.is_some() => busy_token = None,
                () = or_pending(throttle.as_mut()) => throttle = None,
                // Behind a queued request a disconnect goes unnoticed, and the peer chooses how
                // long a response may take.
                () = self.idle_timeout(), if is_idle || next.is_some() => return CloseReason::Idle,
                reason = self.memory_timeout(), if !is_idle || is_throttled => return reason,
            }
        }
    }

    /// On a SASL listener, handles frames until the client has logged in.
    async fn log_in(
        &self,
        origin: &mut Origin,
        frames: &mut FrameReader<Reader>,
        write: &mut WriteTimeout<Writer>,
    ) -> Result<Option<Authenticator<'_>>, CloseReason> {
        let Some(config) = &self.security.sasl else {
            return Ok(None);
        };
        let mut sasl = Authenticator::new(config);
        frames.set_max_frame_bytes(config.max_request_bytes);
        while !sasl.is_authenticated() {
            let frame = frames
                .next()
                .await
                .map_err(|error| CloseReason::of_frame(error, "sasl.server.max.receive.size"))?;
            self.authenticate(
                &mut sasl,
                origin,
                frame.ok_or(CloseReason::Disconnected)?,
                write,
            )
            .await?;
        }
        frames.set_max_frame_bytes(self.settings.max_request_bytes);
        Ok(Some(sasl))
    }

    /// Passes a frame to the authenticator and writes its response.
    async fn authenticate(
        &self,
        sasl: &mut Authenticator<'_>,
        origin: &mut Origin,
        frame: Bytes,
        write: &mut WriteTimeout<Writer>,
    ) -> Result<(), CloseReason> {
        self.wait_until_reachable(&RequestLabel::of(&frame)).await;
        let (response, result) = match sasl.handle(&self.service, origin, frame).await {
            Ok(response) => (response, Ok(())),
            Err(Failure { reason, response }) => (
                response.map(|it| *it),
                Err(CloseReason::Unauthenticated(reason)),
            ),
        };
        match response {
            Some(response) => result.and(response.write(write).await.map_err(Into::into)),
            None => result,
        }
    }

    /// Reads the next request, first waiting for memory if it is large.
    async fn receive(
        &self,
        frames: &mut FrameReader<impl AsyncRead + Unpin>,
    ) -> Result<Received, CloseReason> {
        // Waiting for the first part means that a stray length prefix reserves nothing.
        let (frame, reservation) = match frames.peek(SMALL_REQUEST_BYTES).await? {
            Some((len, &[high, low, ..])) if len > SMALL_REQUEST_BYTES => {
                let api = ApiKey(i16::from_be_bytes([high, low]));
                let reservation = self.memory.reserve(api, len).await;
                let frame = tokio::select! {
                    biased;
                    frame = frames.next_preallocated() => frame?,
                    () = reservation.expired() => return Err(CloseReason::BadRequest(format!(
                        "a request of {len} bytes is incomplete after {HOLD_TIMEOUT:?} and request \
                         memory is exhausted (queued.max.request.bytes)"
                    ))),
                };
                (frame, Some(reservation))
            }
            Some(_) => (frames.next().await?, None),
            None => (None, None),
        };
        let frame = frame.ok_or(CloseReason::Disconnected)?;
        Ok(Received { frame, reservation })
    }

    /// Completes when request memory is exhausted and this connection has held its share for too
    /// long. The caller must then close the connection. Without this timeout, a long poll or an
    /// unread response could block other connections.
    async fn memory_timeout(&self) -> CloseReason {
        self.memory.expired().await;
        CloseReason::BadRequest(format!(
            "a response is still pending or unread after {HOLD_TIMEOUT:?} and request memory is \
             exhausted (queued.max.request.bytes)"
        ))
    }

    async fn idle_timeout(&self) {
        match self.settings.max_idle {
            Some(max_idle) => sleep(max_idle).await,
            None => pending().await,
        }
    }

    /// Holds the connection while an embedded cluster cuts it off or pauses the node. The
    /// connection reads nothing meanwhile, so it does not notice a disconnect either.
    async fn wait_until_reachable(&self, request: &RequestLabel) {
        // Either fault can begin during the wait for the other.
        while self.service.wait_while_cut(&self.origin, request).await
            || self.wait_while_paused().await
        {}
    }

    /// Returns whether the node was paused and has been resumed.
    async fn wait_while_paused(&self) -> bool {
        let Some(is_paused) = self.is_paused.as_ref().filter(|it| *it.borrow()) else {
            return false;
        };
        self.service.held_by_pause();
        // Dropping the sender resumes the node too.
        let mut is_paused = is_paused.clone();
        is_paused.wait_for(|is_paused| !is_paused).await.is_ok()
    }
}

/// Limits the time of an authentication step. The step is boxed to keep connection tasks small.
fn with_authentication_timeout<T>(
    step: impl Future<Output = Result<T, CloseReason>>,
) -> impl Future<Output = Result<T, CloseReason>> {
    let step = timeout(AUTHENTICATION_TIMEOUT, Box::pin(step));
    async {
        step.await.map_err(|_| {
            CloseReason::Unauthenticated(format!("timed out after {AUTHENTICATION_TIMEOUT:?}"))
        })?
    }
}

impl From<WriteError> for CloseReason {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Disconnected => Self::Disconnected,
            WriteError::Idle => Self::Idle,
            WriteError::Unreadable(error) => Self::FileError(error),
        }
    }
}

impl From<FrameError> for CloseReason {
    fn from(error: FrameError) -> Self {
        Self::of_frame(error, "socket.request.max.bytes")
    }
}

impl CloseReason {
    fn of_frame(error: FrameError, limit_key: &str) -> Self {
        let FrameError::Length {
            length,
            limit,
            looks_like,
        } = error
        else {
            return Self::Disconnected;
        };
        Self::BadRequest(match looks_like {
            Some(_) => "the peer uses another protocol, such as TLS or HTTP".into(),
            None => {
                format!("invalid request size {length}: must be 1 to {limit} bytes ({limit_key})")
            }
        })
    }
}

#[cfg(test)]
mod tests;
