//! Applies a broker's client faults to one request, before and after its handler runs.
//!
//! - A request is either failed or has its response dropped. If both faults select the same target,
//!   the older one hits. Otherwise a test would count a hit for an error that no client saw, or for
//!   a request that had no effect.
//! - A response is dropped only if the request succeeded for a selected target.
//! - With a topic selector, an idle client causes no drop or delay: Fetch responses without records
//!   do not count, and Metadata responses are not delayed.
//! - An incremental Fetch request omits partitions, so the broker first resets the fetch session,
//!   and fails the full request that follows.

use bytes::Bytes;
use klamm_protocol::frame::{decode_response, encode_request, peek_request};
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::messages::*;
use klamm_protocol::{ApiKey, ErrorCode, Request};
use tokio::time::timeout;

use super::failure::{Fail, Injection};
use super::outcomes::{self, Outcome};
use super::{ClientFault, ClientFaults, FaultTarget, InjectedFault, errors};
use crate::broker::apis::call::Call;
use crate::broker::apis::{BrokerService, ROUTES};
use crate::rpc::{
    Origin, RequestError, RequestLabel, RequestResult, Response, Route, decode, encode, respond,
};

/// A request from a client, on a broker that has active faults.
struct Interceptor<'a> {
    faults: &'a ClientFaults,
    service: &'a BrokerService,
    call: Call,
    label: RequestLabel,
    frame: Bytes,
}

impl ClientFaults {
    /// Serves a request under the faults that are active before and after its handler.
    pub(in crate::broker::apis) async fn serve(
        &self,
        service: &BrokerService,
        origin: Origin,
        mut frame: Bytes,
    ) -> RequestResult {
        // The faults' futures are boxed, to keep that of an ordinary request small.
        if let Some(request) = Interceptor::new(self, service, &origin, &frame) {
            if let Some(response) = Box::pin(request.fail()).await? {
                return Ok(Some(response));
            }
            frame = request.frame;
        }
        let Some(response) = service.dispatch(origin.clone(), frame.clone()).await? else {
            return Ok(None);
        };
        match Interceptor::new(self, service, &origin, &frame) {
            Some(request) => Box::pin(request.on_response(response)).await.map(Some),
            None => Ok(Some(response)),
        }
    }
}

impl<'a> Interceptor<'a> {
    /// Returns `None` if no fault applies, or if the dispatcher will reject the request.
    fn new(
        faults: &'a ClientFaults,
        service: &'a BrokerService,
        origin: &Origin,
        frame: &Bytes,
    ) -> Option<Self> {
        if !faults.affect(origin.peer.address) {
            return None;
        }
        let api = peek_request(frame).ok()?;
        let route = Route::find(ROUTES, api.key).filter(|it| it.versions.contains(api.version))?;
        let mut request = Self {
            faults,
            service,
            call: service.call(origin.clone(), api.version, route.authorization),
            label: RequestLabel::of(frame),
            frame: frame.clone(),
        };
        request.decline_fetch_session().ok()?;
        Some(request)
    }

    /// Opens no fetch session while a fault fails one topic. A session would lack the failed
    /// partitions, and the consumers of other topics would have theirs reset again and again.
    fn decline_fetch_session(&mut self) -> Result<(), RequestError> {
        let fails_topic =
            |it: &InjectedFault| self.error_of(it).is_some() && it.selector().topic.is_some();
        if self.label.api == ApiKey::FETCH && self.active().iter().any(fails_topic) {
            let (header, mut request) = decode::<fetch::FetchRequest>(&self.frame)?;
            if request.session_epoch == 0 {
                request.session_epoch = -1;
                self.frame = reencode(&header, &request)?;
            }
        }
        Ok(())
    }

    async fn on_response(&self, response: Response) -> Result<Response, RequestError> {
        // A fault can begin while a Fetch waits for records, and reading them had no effect.
        if self.label.api == ApiKey::FETCH
            && let Some(failure) = self.fail().await?
        {
            return Ok(failure);
        }
        let outcomes = self.outcomes(&response).await?;
        for fault in self.active().iter().filter(|it| self.drops(it)) {
            let succeeded = selected(fault, &outcomes, |it| !it.has_error);
            if self.hit(fault, succeeded) {
                return Err(RequestError::Close);
            }
        }
        self.delay(&outcomes).await;
        Ok(response)
    }

    /// Returns the response that replaces the handler's, if a fault fails any part of the request.
    async fn fail(&self) -> Result<Option<Response>, RequestError> {
        macro_rules! fail_as_one_of {
            ($($request:ty,)*) => {
                match self.label.api {
                    $(<$request>::KEY => self.fail_as::<$request>().await?,)*
                    _ => None,
                }
            };
        }
        let response = fail_as_one_of! {
            consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
            end_txn::EndTxnRequest,
            fetch::FetchRequest,
            find_coordinator::FindCoordinatorRequest,
            heartbeat::HeartbeatRequest,
            init_producer_id::InitProducerIdRequest,
            join_group::JoinGroupRequest,
            list_offsets::ListOffsetsRequest,
            metadata::MetadataRequest,
            offset_commit::OffsetCommitRequest,
            offset_fetch::OffsetFetchRequest,
            produce::ProduceRequest,
            sync_group::SyncGroupRequest,
            txn_offset_commit::TxnOffsetCommitRequest,
        };
        if let Some(response) = &response {
            self.delay(&self.outcomes(response).await?).await;
        }
        Ok(response)
    }

    /// Lets each fault fail its part of the request, and passes the rest to the handler.
    async fn fail_as<R: Fail>(&self) -> Result<Option<Response>, RequestError> {
        let (header, request) = decode::<R>(&self.frame)?;
        let has_response = request.has_response();
        let (mut rest, mut responses) = (Some(request), Vec::new());
        let faults = self.active();
        for (index, fault) in faults.iter().enumerate() {
            let (Some(error), Some(request)) = (self.error_of(fault), &rest) else {
                continue;
            };
            let injection = Injection {
                call: &self.call,
                selector: fault.selector(),
                error,
            };
            let older_drop_selects = |target: &FaultTarget| {
                let mut drops = faults[..index].iter().filter(|it| self.drops(it));
                has_response && drops.any(|it| it.selector().matches(target))
            };
            if let Some(reset) = request.reset(&injection) {
                return respond::<R>(&header, &reset);
            }
            let mut part = request.clone();
            let others = match errors::fails_whole_request(R::KEY, error) {
                true => None,
                false => part.split_off(&injection),
            };
            let Some(failure) = part.fail(&injection).await else {
                fault.0.skipped.call_once(|| {
                    tracing::info!(api = %R::KEY, %error, "client fault skips the requests that Apache Kafka would not fail with its error");
                });
                continue;
            };
            let encoded = encode::<R>(&header, &failure)?.into();
            let failed = selected(fault, &self.outcomes(&encoded).await?, |it| it.has_error);
            if !failed.iter().all(older_drop_selects) && self.hit(fault, failed) {
                responses.push(failure);
                rest = others;
            }
        }
        if let Some(rest) = rest.filter(|_| !responses.is_empty()) {
            responses.extend(self.handle(&header, &rest).await?);
        }
        // The handler's response comes last, and provides the top-level fields.
        let Some(mut response) = responses.pop() else {
            return Ok(None);
        };
        for other in responses {
            R::merge(&mut response, other);
        }
        match has_response {
            true => respond::<R>(&header, &response),
            false => Err(RequestError::Close),
        }
    }

    /// Runs the broker's handler on a part of the request.
    async fn handle<R: Request>(
        &self,
        header: &RequestHeader,
        part: &R,
    ) -> Result<Option<R::Response>, RequestError> {
        let (origin, frame) = (self.call.origin.clone(), reencode(header, part)?);
        let Some(response) = self.service.dispatch(origin, frame).await? else {
            return Ok(None);
        };
        let api = R::api_version(self.call.version);
        match decode_response::<R>(&payload(&response).await?, api.version) {
            Ok((_, decoded)) => Ok(Some(decoded.value)),
            Err(error) => Err(RequestError::Decode { api, error }),
        }
    }

    async fn delay(&self, outcomes: &[Outcome]) {
        for fault in self.active() {
            if let ClientFault::DelayResponses(delay) = fault.fault()
                && (self.label.api != ApiKey::METADATA || fault.selector().topic.is_none())
                && self.hit(&fault, selected(&fault, outcomes, |_| true))
            {
                let _ = timeout(delay, self.faults.wait_until_ended(&fault)).await;
            }
        }
    }

    async fn outcomes(&self, response: &Response) -> Result<Vec<Outcome>, RequestError> {
        let image = self.call.broker.published().image;
        Ok(outcomes::list(
            &self.frame,
            &payload(response).await?,
            &image,
        ))
    }

    fn active(&self) -> Vec<InjectedFault> {
        self.faults.active_for(&self.label.client_id)
    }

    fn hit(&self, fault: &InjectedFault, targets: Vec<FaultTarget>) -> bool {
        !targets.is_empty() && self.faults.hit(fault, &self.label, &targets)
    }

    /// Whether the fault drops responses of the request's API.
    fn drops(&self, fault: &InjectedFault) -> bool {
        matches!(fault.fault(), ClientFault::DropResponses { api, .. } if api == self.label.api)
    }

    /// The fault's error, if it fails the request's API.
    fn error_of(&self, fault: &InjectedFault) -> Option<ErrorCode> {
        match fault.fault() {
            ClientFault::FailRequests { api, error, .. } if api == self.label.api => Some(error),
            _ => None,
        }
    }
}

/// The targets that a fault selects, among those whose outcome meets a condition.
fn selected(
    fault: &InjectedFault,
    outcomes: &[Outcome],
    condition: fn(&Outcome) -> bool,
) -> Vec<FaultTarget> {
    let is_idle =
        |it: &Outcome| it.is_empty_fetch && !it.has_error && fault.selector().topic.is_some();
    let outcomes = outcomes.iter().filter(|it| !is_idle(it));
    let selected = outcomes.filter(|it| condition(it) && fault.selector().matches(&it.target));
    selected.map(|it| it.target.clone()).collect()
}

/// Sending a response whose records are unreadable would close the connection too.
async fn payload(response: &Response) -> Result<Bytes, RequestError> {
    response.read_payload().await.or(Err(RequestError::Close))
}

/// Encodes a modified request as the dispatcher expects it, without a size prefix.
fn reencode<R: Request>(header: &RequestHeader, request: &R) -> Result<Bytes, RequestError> {
    let api = R::api_version(header.request_api_version);
    let client_id = header.client_id.as_ref();
    match encode_request(header.correlation_id, client_id, api.version, request) {
        Ok(frame) => Ok(frame.into_bytes().slice(size_of::<i32>()..)),
        Err(error) => Err(RequestError::Encode { api, error }),
    }
}
