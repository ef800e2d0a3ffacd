use std::fmt;

use klamm_client::{ErrorCode, PartitionError};

/// The result of one partition's election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// A new leader was elected.
    Elected,
    /// The preferred replica was already the leader or, for an unclean election, the partition
    /// already had a leader.
    NotNeeded,
    /// The election failed, or its outcome is unknown.
    Failed(Failure),
}

impl Outcome {
    /// The name used in reports.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Elected => "elected",
            Self::NotNeeded => "not_needed",
            Self::Failed(_) => "failed",
        }
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Failed(failure) => Some(failure),
            _ => None,
        }
    }
}

/// Why a partition's election failed, was not requested, or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Failure {
    /// Kafka's error code, or `None` without a response.
    pub(crate) code: Option<i16>,
    /// The name of the Kafka error code. Without a response, this is [`OUTCOME_UNKNOWN`] if the
    /// request was sent and [`NOT_ASKED`] if it was not.
    pub(crate) name: String,
    /// The server's error message.
    pub(crate) message: Option<String>,
}

/// The error name for a request that got no response. The leader may have changed or may still
/// change.
pub(crate) const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";

/// The error name for an election that was never requested because the command stopped early.
pub(crate) const NOT_ASKED: &str = "NOT_ASKED";

impl From<Result<(), PartitionError>> for Outcome {
    fn from(result: Result<(), PartitionError>) -> Self {
        match result {
            Ok(()) => Self::Elected,
            Err(error) if error.is_election_not_needed() => Self::NotNeeded,
            Err(error) => Self::Failed(Failure::new(error.code, error.message.as_deref())),
        }
    }
}

impl Failure {
    /// A failure reported by the server.
    pub(crate) fn new(code: ErrorCode, message: Option<&str>) -> Self {
        let name = code.name().unwrap_or("UNNAMED_ERROR");
        let message = message.filter(|message| !message.is_empty());
        Self {
            message: message.map(str::to_owned),
            ..Self::of_kafka(code.0, name)
        }
    }

    pub(crate) fn of_kafka(code: i16, name: &str) -> Self {
        Self {
            code: Some(code),
            name: name.to_owned(),
            message: None,
        }
    }

    /// Whether this failure only means that a dry run could not predict the result. That happens if
    /// describing the topic returns TOPIC_AUTHORIZATION_FAILED. A real election may still succeed.
    pub(crate) fn prevents_forecast(&self) -> bool {
        self.code == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED.0)
    }

    pub(crate) fn unknown() -> Self {
        Self {
            code: None,
            name: OUTCOME_UNKNOWN.to_owned(),
            message: None,
        }
    }

    pub(crate) fn not_requested() -> Self {
        Self {
            code: None,
            name: NOT_ASKED.to_owned(),
            message: None,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Some(code) => write!(f, "{} ({code})", self.name),
            None => f.write_str(&self.name),
        }
    }
}
