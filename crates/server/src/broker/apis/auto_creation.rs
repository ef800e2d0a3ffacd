//! Creates missing topics on demand.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use klamm_protocol::frame::{decode_response, encode_request};
use klamm_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use klamm_protocol::{DecodeError, EncodeError, ErrorCode, Request, SmallString};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::ApiContext;
use super::call::Call;
use super::forward::envelope;
use crate::broker::channel::ChannelError;
use crate::metrics::LogLimiter;
use crate::os::Clock;
use crate::settings::AutoCreationSettings;

/// The maximum time that a request waits for a topic to be auto-created. Creation normally takes
/// milliseconds. Apache Kafka does not wait at all, and librdkafka then backs off for a second
/// before it retries.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The most topics being created at once. Further topics are created when their clients retry.
const MAX_IN_FLIGHT: usize = 1_000;
/// The maximum number of distinct error codes in the log rate limiter for failed topic creations.
const MAX_LOGGED_CODES: usize = 32;

/// The state of a broker's topic auto-creation.
#[derive(Debug)]
pub(crate) struct AutoCreation {
    pub(super) settings: AutoCreationSettings,
    in_flight: watch::Sender<HashSet<SmallString>>,
    /// Rate-limits the logging of failed topic creations, per error code. The key `None` stands for
    /// a failure of the whole CreateTopics request.
    failures: Mutex<LogLimiter<Option<i16>, ()>>,
    clock: Clock,
}

/// A CreateTopics request got no response.
#[derive(Debug, Error)]
enum SendError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error("the controller rejected the forwarded request with {0}")]
    Envelope(ErrorCode),
    #[error("failed to encode the request: {0}")]
    Encode(#[from] EncodeError),
    #[error("failed to decode the controller's response: {0}")]
    Decode(#[from] DecodeError),
}

impl AutoCreation {
    pub(crate) fn new(settings: AutoCreationSettings) -> Self {
        Self {
            settings,
            in_flight: watch::Sender::default(),
            failures: Mutex::new(LogLimiter::new(MAX_LOGGED_CODES)),
            clock: Clock::start(),
        }
    }

    /// Marks the named topics as being created, and returns their CreateTopics entries. Skips
    /// topics whose creation is already in progress.
    fn begin(&self, names: &[&str]) -> Vec<CreatableTopic> {
        let mut begun = Vec::new();
        self.in_flight.send_modify(|in_flight| {
            let room = MAX_IN_FLIGHT - in_flight.len();
            let topics = names.iter().filter_map(|it| self.settings.definition(it));
            let new = topics.filter(|topic| in_flight.insert(topic.name.clone()));
            begun.extend(new.take(room));
        });
        begun
    }

    /// Handles the result of a CreateTopics request and logs any failures. The topics no longer
    /// count as being created, so a later request can try again.
    fn finish(&self, topics: &[CreatableTopic], result: Result<CreateTopicsResponse, SendError>) {
        match result {
            Err(error) => self.log_failure(&topics[0].name, None, &error.to_string()),
            Ok(response) => {
                for topic in response.topics.into_iter().filter(|it| !exists(it)) {
                    let code = ErrorCode(topic.error_code);
                    let error = format!("{code}: {}", topic.error_message.unwrap_or_default());
                    self.log_failure(&topic.name, Some(code.0), &error);
                }
            }
        }
        self.in_flight.send_modify(|in_flight| {
            for topic in topics {
                in_flight.remove(&topic.name);
            }
        });
    }

    fn log_failure(&self, topic: &str, code: Option<i16>, error: &str) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(suppressed) = failures.admit(code, (), self.clock.elapsed()) {
            tracing::warn!(topic, error, suppressed, "failed to auto-create topic");
        }
    }
}

impl ApiContext {
    /// Auto-creates the named topics. Waits up to `MAX_WAIT` for each topic to appear in this
    /// broker's metadata or to fail. The controller applies the ACLs and quotas of the client of
    /// `call`. Internal topics pass `None`, which uses this broker's own principal.
    pub(super) async fn auto_create(self: &Arc<Self>, names: &[&str], call: Option<&Call>) {
        self.start_auto_create(names, call);
        let mut in_flight = self.auto_creation.in_flight.subscribe();
        let finished = in_flight.wait_for(|topics| !names.iter().any(|it| topics.contains(*it)));
        // After a timeout, the client retries.
        let _ = timeout(MAX_WAIT, finished).await;
    }

    /// Like [`Self::auto_create`], without the wait.
    pub(super) fn start_auto_create(self: &Arc<Self>, names: &[&str], call: Option<&Call>) {
        let topics = self.auto_creation.begin(names);
        if !topics.is_empty() {
            // A separate task outlives the request and the client's connection.
            tokio::spawn(Arc::clone(self).create_topics(topics, call.cloned()));
        }
    }

    async fn create_topics(self: Arc<Self>, topics: Vec<CreatableTopic>, call: Option<Call>) {
        let timeout_ms = self.settings.request_timeout.as_millis();
        let request = CreateTopicsRequest {
            topics,
            timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let result = self.send_create_topics(&request, call).await;
        if let Ok(response) = &result {
            let mut published = self.published.clone();
            let visible = published.wait_for(|now| {
                let mut created = response.topics.iter().filter(|it| exists(it));
                created.all(|topic| now.image.topics().by_name(&topic.name).is_some())
            });
            // The topic may already have been deleted again.
            let _ = timeout(MAX_WAIT, visible).await;
        }
        self.auto_creation.finish(&request.topics, result);
    }

    async fn send_create_topics(
        &self,
        request: &CreateTopicsRequest,
        call: Option<Call>,
    ) -> Result<CreateTopicsResponse, SendError> {
        let deadline = Instant::now() + self.settings.request_timeout;
        let Some(call) = call else {
            return Ok(self.forwarding.send(request, deadline).await?);
        };
        let latest = CreateTopicsRequest::STABLE.max;
        let offered = self.forwarding.offered(CreateTopicsRequest::KEY);
        let version = offered.map_or(latest, |offered| offered.max.min(latest));
        let frame = encode_request(0, call.client_id.as_ref(), version, request)?.into_bytes();
        // An envelope carries the request without its size prefix.
        let envelope = envelope(&call.origin.client, frame.slice(size_of::<i32>()..));
        let response = self.forwarding.send(&envelope, deadline).await?;
        match (ErrorCode(response.error_code), response.response_data) {
            (ErrorCode::NONE, Some(bytes)) => {
                let (_, response) = decode_response::<CreateTopicsRequest>(&bytes, version)?;
                Ok(response.value)
            }
            (code, _) => Err(SendError::Envelope(code)),
        }
    }
}

/// Whether a CreateTopics result means that the topic now exists. TOPIC_ALREADY_EXISTS counts as
/// success, because another broker may have created the topic first.
fn exists(result: &CreatableTopicResult) -> bool {
    matches!(
        ErrorCode(result.error_code),
        ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS
    )
}
