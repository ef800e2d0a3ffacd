//! The active controller as request handlers see it.

use klamm_controller::runtime::{self, WriteError};
use klamm_protocol::{ApiVersion, BrokerId, ErrorCode, Uuid};
use klamm_raft::UpgradeError;
use thiserror::Error;

use super::Responder;
use crate::metrics::{LogLimiter, MetricsRecorder};
use crate::os::Now;
use crate::rpc::Client;

/// The handle that the broker lifecycle handlers receive on the active controller.
#[derive(Debug)]
pub(crate) struct Active<'a> {
    pub(crate) runtime: runtime::Active<'a, Responder>,
    pub(crate) metrics: &'a mut MetricsRecorder,
    pub(crate) rejected_registrations: &'a mut LogLimiter<BrokerId, (Uuid, ErrorCode)>,
    pub(crate) now: Now,
    /// The client whose request is being handled.
    pub(crate) by: Option<&'a Client>,
}

/// A request failed as a whole.
#[derive(Debug, Error)]
pub(crate) enum CommitError {
    /// If this node stepped down after the write, the records may still be committed.
    #[error("this node is not the active controller")]
    NotController,
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("the request generates more than {0} bytes of metadata records; split it up")]
    TooLarge(usize),
    #[error("Invalid update version {0} for feature kraft.version: {1}")]
    KRaftVersion(i16, UpgradeError),
    #[error("failed to read the system's random source: {0}")]
    RandomSource(std::io::Error),
}

impl CommitError {
    /// Logs the error if it is the controller's own, and returns the code for the response.
    pub(super) fn log(&self, api: ApiVersion) -> ErrorCode {
        let code = match self {
            Self::NotController => return ErrorCode::NOT_CONTROLLER,
            Self::TooLarge(_) => return ErrorCode::POLICY_VIOLATION,
            Self::KRaftVersion(..) => return ErrorCode::INVALID_UPDATE_VERSION,
            Self::Write(error) => error.into(),
            Self::RandomSource(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
        };
        tracing::error!(%api, error = %self, "request failed");
        code
    }
}

impl<'a> Active<'a> {
    pub(crate) fn principal(&self) -> Option<&'a str> {
        self.by.map(|client| &*client.principal)
    }
}
