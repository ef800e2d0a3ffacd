//! Runs the handlers of the APIs that a broker serves itself.

use std::sync::Arc;

use klamm_controller::View;
use klamm_metadata::Operation;
use klamm_protocol::{Request, SmallString};

use super::ApiContext;
use crate::rpc::{
    Access, Authorization, ErrorResponse, Origin, RequestError, Route, decode, respond,
};

/// The context of a request.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) version: i16,
    pub(super) authorization: Authorization,
    pub(super) origin: Origin,
    /// The client id in the request's header. Only [`local`] routes set it.
    pub(super) client_id: Option<SmallString>,
    pub(super) broker: Arc<ApiContext>,
}

/// A response, or the reason to close the connection.
pub(super) type Outcome<R> = Result<<R as Request>::Response, RequestError>;

/// An API that the broker serves itself.
pub(super) trait Handler: Request {
    fn handle(self, call: Call) -> impl Future<Output = Outcome<Self>> + Send;
}

impl Call {
    /// Calls `read` with a `View` of this broker's current metadata. `View` is the read-only
    /// metadata interface that the controller's request handlers also use.
    pub(super) fn with_view<T>(
        &self,
        read: impl FnOnce(&View<'_>) -> T,
    ) -> Result<T, RequestError> {
        let published = self.broker.published();
        // There is always a view: the listeners start after `metadata.version` is known.
        let view = View::new(&published.image, &self.broker.settings.configs);
        Ok(read(&view.ok_or(RequestError::Close)?))
    }

    /// The client's permissions under the current ACLs.
    pub(super) fn access(&self) -> Access<'_> {
        let (authorizer, client) = (self.broker.authorizer.as_ref(), &self.origin.client);
        Access::new(authorizer, client, || self.broker.published().image)
    }
}

/// Builds the route for an API that the broker serves without forwarding. The route does no
/// authorization, so the API must be open to all clients or authorize in its handler.
pub(super) const fn local<R: Handler>(authorization: Authorization) -> Route<Call> {
    assert!(matches!(
        authorization,
        Authorization::Open | Authorization::InHandler
    ));
    Route::new::<R>(authorization, |mut call: Call, frame| {
        Box::pin(async move {
            let (mut header, request) = decode::<R>(&frame)?;
            call.client_id = header.client_id.take();
            respond::<R>(&header, &request.handle(call).await?)
        })
    })
}

/// Builds the route of an API that requires permission for `operation` on the cluster resource.
pub(super) const fn on_cluster<R: Handler + ErrorResponse>(operation: Operation) -> Route<Call> {
    Route::new::<R>(Authorization::Cluster(operation), |call: Call, frame| {
        Box::pin(async move {
            let (header, request) = decode::<R>(&frame)?;
            let is_allowed = |operation| call.access().allows_on_cluster(operation);
            match call
                .authorization
                .denial(&request, call.version, is_allowed)
            {
                Some(response) => respond::<R>(&header, &response),
                None => respond::<R>(&header, &request.handle(call).await?),
            }
        })
    })
}
