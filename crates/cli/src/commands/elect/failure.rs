use std::fmt;

use klamm_client::ErrorCode;
use klamm_client::leadership::Outcome;
use klamm_plan::Obstacle;

/// The error name for a request that got no response. The leader may have changed or may still
/// change.
pub(crate) const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";

/// The error name for an election that was never requested because the command stopped early.
pub(crate) const NOT_ASKED: &str = "NOT_ASKED";

/// How reports show an election that failed, was not requested, or has an unknown outcome.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure<'a> {
    /// Kafka's error code, or `None` without a response.
    pub(crate) code: Option<i16>,
    /// The name of the error code, or of the reason why there is none.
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
            Outcome::Skipped(obstacle) => (None, obstacle_name(*obstacle), None),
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

/// The error name for an election that was not requested because of `obstacle`.
fn obstacle_name(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Lagging(_) => "LAGGING",
        Obstacle::BadAddress(_) => "BAD_ADDRESS",
        Obstacle::Gap(_) => "GAP",
        Obstacle::NotAdmitted(_) => "NOT_ADMITTED",
        Obstacle::LinkStalled { .. } => "LINK_STALLED",
        Obstacle::Unclean(obstacle) => super::unclean::error_name(obstacle),
        _ => "FAULTY_BROKER",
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
