//! The path of a request that waits in the decision queue: every request that is not part of Raft,
//! the broker lifecycle or connection setup.
//!
//! A worker thread decodes and authorizes the request, runs its handler and encodes the response.
//! The response is held until all metadata that the handler saw is committed, even for a read-only
//! request.

use bytes::Bytes;
use klamm_controller::{Decision, MutationQuota, View};
use klamm_metadata::{Feature, Image};
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::{ErrorCode, Request};

use super::call::{Call, with_frame};
use super::error_counts::{CountErrors, respond};
use crate::controller::admin_log::{AdminChanges, describe, feature_level};
use crate::controller::decisions::{DecisionInput, Proposal};
use crate::controller::{CommitError, NodeInfo};
use crate::os::Now;
use crate::rpc::{Access, Authorization, RequestError, RequestResult, Route, decode};

/// An API whose requests are decided on a worker thread.
pub(super) trait Handler: CountErrors {
    /// Whether standby controllers serve the API too. Its handler must then return no records.
    const ON_STANDBY: bool = false;

    /// Decides the request. This can run several times for one request, of which only the last
    /// takes effect.
    fn decide(&self, context: &Context<'_>) -> Decided<Self>;
}

pub(super) type Decided<R> = Result<Proposal<<R as Request>::Response>, CommitError>;

/// What a handler reads.
pub(super) struct Context<'a> {
    pub(super) call: &'a Call,
    pub(super) view: View<'a>,
    /// The client's permissions.
    pub(super) access: Access<'a, &'a Image>,
    pub(super) node: &'a NodeInfo,
    pub(super) now: Now,
    header: &'a RequestHeader,
    input: &'a DecisionInput,
}

impl Context<'_> {
    pub(super) fn kraft_version(&self) -> i16 {
        self.input.kraft_version
    }

    /// Decides a request that counts against the client's `controller_mutation_rate`.
    pub(super) fn with_quota<T>(
        &self,
        decide: impl FnOnce(&mut MutationQuota) -> Decision<T>,
    ) -> Proposal<T> {
        let (quotas, principal) = (&self.input.quotas, &self.call.origin.client.principal);
        let mut quota = quotas.quota(&self.view, principal, self.header, self.now.into());
        let decision = decide(&mut quota);
        Proposal {
            quota: Some(quota),
            ..decision.into()
        }
    }
}

pub(super) const fn queued<R: Handler>(authorization: Authorization) -> Route<Call> {
    Route::new::<R>(authorization, |call, frame| {
        Box::pin(serve::<R>(call, frame))
    })
}

pub(super) async fn serve<R: Handler>(call: Call, frame: Bytes) -> RequestResult {
    let decide = {
        let (call, frame) = (call.clone(), frame.clone());
        move |input: &DecisionInput| decide::<R>(&call, &frame, input)
    };
    let principal = &call.origin.client.principal;
    let decided = call.controller.decide(principal, decide).await;
    match decided.map_err(|_| RequestError::Close)? {
        Ok(result) => result,
        Err(CommitError::NotController) => {
            fail::<R>(call, frame, ErrorCode::NOT_CONTROLLER, None).await
        }
        Err(error) => {
            let code = error.log(R::api_version(call.version));
            fail::<R>(call, frame, code, Some(error.to_string())).await
        }
    }
}

/// Fails the whole request.
pub(super) async fn fail<R: CountErrors>(
    call: Call,
    frame: Bytes,
    error: ErrorCode,
    text: Option<String>,
) -> RequestResult {
    let failed = with_frame(frame, move |frame| {
        let (header, request) = decode::<R>(frame)?;
        respond::<R>(&header, &call.fail(&request, error, text.as_deref())?)
    });
    failed.await
}

fn decide<R: Handler>(
    call: &Call,
    frame: &Bytes,
    input: &DecisionInput,
) -> Result<Proposal<RequestResult>, CommitError> {
    let reject = |result| Ok(Decision::answer(result).into());
    let (header, request) = match decode::<R>(frame) {
        Ok(decoded) => decoded,
        Err(error) => return reject(Err(error)),
    };
    let (node, image) = (&*input.node, input.basis.image());
    if let Some(denial) = call.denial(&request, node, image, input.has_all_acls) {
        return reject(denial.and_then(|response| respond::<R>(&header, &response)));
    }
    let view = input.basis.view(&node.settings.controller);
    let view = view.filter(|_| R::ON_STANDBY || input.basis.is_active());
    let mut proposal = request.decide(&Context {
        call,
        view: view.ok_or(CommitError::NotController)?,
        access: Access::new(node.authorizer.as_ref(), &call.origin.client, || image),
        node,
        now: input.now,
        header: &header,
        input,
    })?;
    let upgrade = proposal.kraft_upgrade.filter(|it| !it.validate_only);
    let upgrade = upgrade.map(|it| feature_level(Feature::KRAFT_VERSION.name, it.level));
    let changes = describe(R::KEY, &proposal.decision.records, image).chain(upgrade);
    proposal.admin_changes = AdminChanges::new(&call.origin.client, changes);
    let quota = proposal.quota.as_ref();
    let throttle_time_ms = quota.map_or(0, MutationQuota::throttle_time_ms);
    Ok(proposal.map(|response| {
        let encoded = respond::<R>(&header, &response)?;
        Ok(encoded.map(|response| response.with_throttle(throttle_time_ms)))
    }))
}
