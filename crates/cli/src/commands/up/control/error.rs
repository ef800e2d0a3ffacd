//! The error responses of the control API.

use hyper::StatusCode;
use klamm_server::{ClientFaultError, CreateTopicError, ElectionError, EmbeddedError};

use crate::ui::http::BodyError;

#[derive(Debug)]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { status, message }
    }

    pub(super) fn bad_request(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn not_found(message: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// The request is impossible in the cluster's current state.
    pub(super) fn conflict(message: impl ToString) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(super) fn unavailable(message: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge => Self::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body exceeds {} bytes", super::api::MAX_BODY_BYTES),
            ),
            BodyError::TimedOut => {
                Self::new(StatusCode::REQUEST_TIMEOUT, "timed out reading the body")
            }
            BodyError::Interrupted(cause) => {
                Self::bad_request(format!("failed to read the body: {cause}"))
            }
        }
    }
}

/// Impossible actions are rejected beforehand, so the node itself has failed.
impl From<EmbeddedError> for ApiError {
    fn from(error: EmbeddedError) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error)
    }
}

impl From<CreateTopicError> for ApiError {
    fn from(error: CreateTopicError) -> Self {
        match error {
            CreateTopicError::Unavailable(_) => Self::unavailable(error),
            _ => Self::bad_request(error),
        }
    }
}

impl From<ElectionError> for ApiError {
    fn from(error: ElectionError) -> Self {
        Self::unavailable(error)
    }
}

impl From<ClientFaultError> for ApiError {
    fn from(error: ClientFaultError) -> Self {
        match error {
            ClientFaultError::TooMany => Self::conflict(error),
            _ => Self::bad_request(error),
        }
    }
}
