//! The path of a request through the controller.
//!
//! The connection's task decodes the request and queues it as a closure. The controller's task
//! authorizes the request and runs the handler. The handler's records are appended and applied
//! immediately, so that the next request sees them. The response is held until all metadata that
//! the handler saw is committed, even for a read-only request. The connection's task then encodes
//! the response.

use std::convert::identity;

use bytes::Bytes;
use klamm_controller::View;
use klamm_protocol::{ErrorCode, Request};
use tokio::sync::oneshot;

use crate::controller::{Active, CommitError, Controller, Handle, Pending};
use crate::rpc::{
    Authorization, Client, ErrorResponse, Origin, RequestError, RequestResult, Route, decode,
    respond,
};

/// The context of a request.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) version: i16,
    pub(super) authorization: Authorization,
    /// The request's connection and client. For a forwarded request, the client is the one that the
    /// Envelope names.
    pub(super) origin: Origin,
    /// For a request inside an Envelope: the forwarding broker's identity, and the permission
    /// needed to forward. `None` if the request was not forwarded.
    pub(super) envelope: Option<(Client, Authorization)>,
    pub(super) arrived: klamm_controller::Now,
    pub(super) controller: Handle,
}

/// A handler's result. On success it holds a response and a metadata offset. The response is sent
/// once that offset is committed.
pub(super) type Outcome<R> = Result<Pending<<R as Request>::Response>, CommitError>;

/// An API that only the active controller serves.
pub(super) trait ActiveHandler: ErrorResponse {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self>;
}

/// A read-only API that standby controllers serve too.
pub(super) trait ReadHandler: ErrorResponse {
    /// Whether the handler reads uncommitted metadata, in which case the response is held until
    /// that metadata is committed. Must be false for APIs used during connection setup. Holding
    /// those responses would deadlock, because voters must connect before they can commit anything.
    const READS_UNCOMMITTED: bool = true;

    /// Whether a loss of leadership fails the request with NOT_CONTROLLER. This applies while the
    /// response is waiting for metadata to be committed.
    const FAILS_ON_STEP_DOWN: bool = false;

    fn handle(&self, call: &Call, controller: &Controller) -> Self::Response;
}

/// The channel that carries a request's result from the controller task back to the connection
/// task.
pub(super) struct Reply<T>(oneshot::Sender<Result<T, RequestError>>);

impl<T> Reply<T> {
    pub(super) fn send(self, result: Result<T, RequestError>) {
        // The client may have disconnected.
        let _ = self.0.send(result);
    }
}

impl Call {
    pub(super) fn is_forwarded(&self) -> bool {
        self.envelope.is_some()
    }

    /// Computes a response from the controller's metadata. Responds with NOT_CONTROLLER if a standby
    /// has not replayed any metadata yet.
    pub(super) fn with_view<R: ErrorResponse>(
        &self,
        request: &R,
        controller: &Controller,
        read: impl FnOnce(&View<'_>) -> R::Response,
    ) -> R::Response {
        match View::new(controller.image(), &controller.node.settings.controller) {
            Some(view) => read(&view),
            None => request.error_response(self.version, ErrorCode::NOT_CONTROLLER, None),
        }
    }

    /// Queues a request for the controller task and waits for the result. That task authorizes the
    /// client and any forwarding broker, and then runs `work`. If the client is not authorized, the
    /// result is `denied(error_response)` instead.
    pub(super) async fn submit<R: ErrorResponse, T: Send + 'static>(
        self,
        request: R,
        denied: fn(R::Response) -> T,
        work: impl FnOnce(&mut Controller, R, Self, Reply<T>) + Send + 'static,
    ) -> Result<T, RequestError> {
        let (reply, result) = oneshot::channel();
        let (reply, queue) = (Reply(reply), self.controller.clone());
        let queued = queue.run(move |controller| {
            let broker = self.envelope.iter().map(|(broker, _)| broker);
            let mut clients = broker.chain(std::iter::once(&self.origin.client));
            if self.authorization != Authorization::Open
                && !clients.all(|client| controller.can_authorize(client))
            {
                let text = Some("the controller has not loaded the ACLs yet");
                let response = self.fail(&request, ErrorCode::NOT_CONTROLLER, text);
                return reply.send(response.map(denied));
            }
            if let Some((broker, Authorization::Cluster(operation))) = &self.envelope
                && !controller.access(broker).allows_on_cluster(*operation)
            {
                let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
                return reply.send(Err(RequestError::Envelope(error)));
            }
            let access = controller.access(&self.origin.client);
            let is_allowed = |operation| access.allows_on_cluster(operation);
            match self
                .authorization
                .denial(&request, self.version, is_allowed)
            {
                Some(response) => reply.send(Ok(denied(response))),
                None => work(controller, request, self, reply),
            }
        });
        queued.await.map_err(|_| RequestError::Close)?;
        result.await.unwrap_or(Err(RequestError::Close))
    }

    async fn serve<R: ErrorResponse>(
        self,
        frame: Bytes,
        work: fn(&mut Controller, R, Self, Reply<R::Response>),
    ) -> RequestResult {
        let (header, request) = decode::<R>(&frame)?;
        respond::<R>(&header, &self.submit(request, identity, work).await?)
    }

    fn fail<R: ErrorResponse>(
        &self,
        request: &R,
        error: ErrorCode,
        text: Option<&str>,
    ) -> Result<R::Response, RequestError> {
        match error {
            // The broker retries at the active controller, and its client never sees this error.
            ErrorCode::NOT_CONTROLLER if self.is_forwarded() => Err(RequestError::Envelope(error)),
            _ => Ok(request.error_response(self.version, error, text)),
        }
    }
}

pub(super) const fn active<R: ActiveHandler>(authorization: Authorization) -> Route<Call> {
    Route::new::<R>(authorization, |call: Call, frame| {
        Box::pin(call.serve(frame, run_active::<R>))
    })
}

pub(super) const fn read<R: ReadHandler>(authorization: Authorization) -> Route<Call> {
    Route::new::<R>(authorization, |call: Call, frame| {
        Box::pin(call.serve(frame, run_read::<R>))
    })
}

pub(super) fn run_active<R: ActiveHandler>(
    controller: &mut Controller,
    request: R,
    call: Call,
    reply: Reply<R::Response>,
) {
    let Some(mut active) = controller.active() else {
        return reply.send(call.fail(&request, ErrorCode::NOT_CONTROLLER, None));
    };
    active.by = Some(&call.origin.client);
    match request.handle(&call, &mut active) {
        Ok(Pending { response, at, .. }) => controller.respond_after(at, move |is_committed| {
            reply.send(match is_committed {
                true => Ok(response),
                false => call.fail(&request, ErrorCode::NOT_CONTROLLER, None),
            });
        }),
        Err(error) => {
            tracing::error!(api = %R::api_version(call.version), %error, "request failed");
            reply.send(call.fail(&request, (&error).into(), Some(&error.to_string())));
        }
    }
}

fn run_read<R: ReadHandler>(
    controller: &mut Controller,
    request: R,
    call: Call,
    reply: Reply<R::Response>,
) {
    let response = request.handle(&call, controller);
    match R::READS_UNCOMMITTED && controller.runtime.is_active() {
        true => controller.respond_after(controller.end(), move |is_committed| {
            reply.send(match is_committed || !R::FAILS_ON_STEP_DOWN {
                true => Ok(response),
                false => call.fail(&request, ErrorCode::NOT_CONTROLLER, None),
            });
        }),
        false => reply.send(Ok(response)),
    }
}
