use std::fmt;

use klamm_client::ErrorCode;
use klamm_client::leadership::Outcome;
use klamm_plan::Obstacle;

/// The error name for a request that got no response. The leader may have changed or may still
/// change.
pub(crate) const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";

/// The error name for an election that was never requested because the command stopped early.
pub(crate) const NOT_ASKED: &str = "NOT_ASKED";

/// The error name for a paced election that was not requested because its broker is faulty.
pub(crate) const FAULTY_BROKER: &str = "FAULTY_BROKER";

/// The error name for an election that was not requested because its replica lags.
pub(crate) const LAGGING: &str = "LAGGING";

/// The error name for an election that was not requested because of its broker's address.
pub(crate) const BAD_ADDRESS: &str = "BAD_ADDRESS";

/// The error name for an election that was not requested because of a stalled link.
pub(crate) const LINK_STALLED: &str = "LINK_STALLED";

/// The error name for a paced election whose broker was not admitted as a leader.
pub(crate) const NOT_ADMITTED: &str = "NOT_ADMITTED";

/// How reports show an election that failed, was not requested, or has an unknown outcome.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure<'a> {
    /// Kafka's error code, or `None` without a response.
    pub(crate) code: Option<i16>,
    /// The name of the error code, or one of this module's constants.
    pub(crate) name: &'static str,
    /// The server's error message.
    pub(crate) message: Option<&'a str>,
}

impl<'a> Failure<'a> {
    pub(crate) fn of(outcome: &'a Outcome) -> Option<Self> {
        let (code, name, message) = match outcome {
            Outcome::Changed | Outcome::NotNeeded => return None,
            Outcome::Failed(error) => (
                Some(error.code.0),
                error.code.name().unwrap_or("UNNAMED_ERROR"),
                error.message.as_deref().filter(|text| !text.is_empty()),
            ),
            Outcome::Unknown => (None, OUTCOME_UNKNOWN, None),
            Outcome::Pending => (None, NOT_ASKED, None),
            Outcome::Skipped(Obstacle::Lagging(_)) => (None, LAGGING, None),
            Outcome::Skipped(Obstacle::BadAddress(_)) => (None, BAD_ADDRESS, None),
            Outcome::Skipped(Obstacle::NotAdmitted(_)) => (None, NOT_ADMITTED, None),
            Outcome::Skipped(Obstacle::LinkStalled { .. }) => (None, LINK_STALLED, None),
            Outcome::Skipped(_) => (None, FAULTY_BROKER, None),
        };
        Some(Self {
            code,
            name,
            message,
        })
    }

    /// Whether this failure only means that a dry run could not predict the result. That happens if
    /// describing the topic returns TOPIC_AUTHORIZATION_FAILED. A real election may still succeed.
    pub(crate) fn prevents_forecast(&self) -> bool {
        self.code == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED.0)
    }
}

impl fmt::Display for Failure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Some(code) => write!(f, "{} ({code})", self.name),
            None => f.write_str(self.name),
        }
    }
}
