//! The context of a request, and the path of those that the controller's own task handles: Raft,
//! the broker lifecycle and connection setup. They never wait in the decision queue.
//!
//! The connection's task decodes the request and queues it as a closure. The controller's task
//! authorizes the request and runs the handler. The handler's records are appended and applied
//! immediately, so that the next request sees them. The response is held until all metadata that
//! the handler saw is committed, even for a read-only request. The connection's task then encodes
//! the response.

use std::convert::identity;

use bytes::Bytes;
use klamm_metadata::Image;
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::{ErrorCode, Request};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::error_counts::{CountErrors, respond};
use crate::controller::admin_log::AdminChanges;
use crate::controller::handle::Lane;
use crate::controller::{Active, CommitError, Controller, Handle, NodeInfo, Pending};
use crate::rpc::{
    Access, Authorization, Client, ErrorResponse, Origin, RequestError, RequestResult, Route,
    decode,
};

/// The largest request that is processed on a thread that also serves Raft traffic. Real Raft and
/// broker lifecycle requests have a few kilobytes at most.
const MAX_INLINE_BYTES: usize = 64 << 10;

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

/// A broker lifecycle API, which only the active controller serves.
pub(super) trait ActiveHandler: CountErrors {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self>;

    /// Describes the administrative change that led to `response`, if any.
    fn admin_change(&self, _response: &Self::Response) -> Option<String> {
        None
    }
}

/// A cheap read-only API that standby controllers serve too.
pub(super) trait ReadHandler: CountErrors {
    /// Whether the handler reads uncommitted metadata, in which case the response is held until
    /// that metadata is committed. Must be false for APIs used during connection setup. Holding
    /// those responses would deadlock, because voters must connect before they can commit anything.
    const READS_UNCOMMITTED: bool = true;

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

    /// Authorizes the client and any forwarding broker. Returns the request's result if either is
    /// not authorized. While the metadata may still lack ACLs, only super users are.
    pub(super) fn denial<R: ErrorResponse>(
        &self,
        request: &R,
        node: &NodeInfo,
        image: &Image,
        has_all_acls: bool,
    ) -> Option<Result<R::Response, RequestError>> {
        let authorizer = node.authorizer.as_ref()?;
        let broker = self.envelope.iter().map(|(broker, _)| broker);
        let mut clients = broker.chain(std::iter::once(&self.origin.client));
        if self.authorization != Authorization::Open
            && !has_all_acls
            && !clients.all(|client| authorizer.admits_while_loading(client))
        {
            let text = Some("the controller has not loaded the ACLs yet");
            return Some(self.fail(request, ErrorCode::NOT_CONTROLLER, text));
        }
        let allows = |client: &Client, operation| {
            Access::new(Some(authorizer), client, || image).allows_on_cluster(operation)
        };
        if let Some((broker, Authorization::Cluster(operation))) = &self.envelope
            && !allows(broker, *operation)
        {
            let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
            return Some(Err(RequestError::Envelope(error)));
        }
        let is_allowed = |operation| allows(&self.origin.client, operation);
        let denial = self.authorization.denial(request, self.version, is_allowed);
        denial.map(Ok)
    }

    /// Decodes a request for [`Call::submit`]. Its size limits the time that it can take.
    pub(super) fn decode_small<R: Request>(
        &self,
        frame: &Bytes,
    ) -> Result<(RequestHeader, R), RequestError> {
        match frame.len() <= MAX_INLINE_BYTES {
            true => decode(frame),
            false => Err(RequestError::TooLarge {
                api: R::api_version(self.version),
                limit: MAX_INLINE_BYTES,
            }),
        }
    }

    /// Queues a request for the controller task and waits for the result. That task authorizes the
    /// client and any forwarding broker, and then runs `work`. If the client is not authorized, the
    /// result is `denied(error_response)` instead.
    pub(super) async fn submit<R: ErrorResponse, T: Send + 'static>(
        self,
        lane: Lane,
        request: R,
        denied: fn(R::Response) -> T,
        work: impl FnOnce(&mut Controller, R, Self, Reply<T>) + Send + 'static,
    ) -> Result<T, RequestError> {
        let (reply, result) = oneshot::channel();
        let (reply, queue) = (Reply(reply), self.controller.clone());
        let queued = queue.run_in(lane, move |controller| {
            let (node, image) = (controller.node(), controller.image());
            match self.denial(&request, node, image, controller.has_all_acls()) {
                Some(denial) => reply.send(denial.map(denied)),
                None => work(controller, request, self, reply),
            }
        });
        queued.await.map_err(|_| RequestError::Close)?;
        result.await.unwrap_or(Err(RequestError::Close))
    }

    async fn serve<R: CountErrors>(
        self,
        frame: Bytes,
        work: fn(&mut Controller, R, Self, Reply<R::Response>),
    ) -> RequestResult {
        let (header, request) = self.decode_small::<R>(&frame)?;
        respond::<R>(
            &header,
            &self.submit(Lane::Other, request, identity, work).await?,
        )
    }

    pub(super) fn fail<R: ErrorResponse>(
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

/// Runs `process`, whose cost grows with the size of the frame. A large frame is processed on
/// another thread, because the threads of the async runtime also serve the Raft connections.
pub(super) async fn with_frame<T: Send + 'static>(
    frame: Bytes,
    process: impl FnOnce(&Bytes) -> Result<T, RequestError> + Send + 'static,
) -> Result<T, RequestError> {
    if frame.len() <= MAX_INLINE_BYTES {
        return process(&frame);
    }
    let processed = spawn_blocking(move || process(&frame)).await;
    processed.unwrap_or(Err(RequestError::Close))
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

fn run_active<R: ActiveHandler>(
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
            let change = request.admin_change(&response);
            if let Some(changes) = AdminChanges::new(&call.origin.client, change) {
                changes.log(is_committed);
            }
            reply.send(match is_committed {
                true => Ok(response),
                false => call.fail(&request, ErrorCode::NOT_CONTROLLER, None),
            });
        }),
        Err(error) => {
            let code = error.log(R::api_version(call.version));
            reply.send(call.fail(&request, code, Some(&error.to_string())));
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
        true => controller.respond_after(controller.end(), move |_| reply.send(Ok(response))),
        false => reply.send(Ok(response)),
    }
}
