//! The active controller as request handlers see it.

use klamm_controller::runtime::{self, Pending, WriteError};
use klamm_controller::{Decision, View};
use klamm_metadata::Image;
use klamm_protocol::{BrokerId, ErrorCode, Uuid};
use thiserror::Error;

use super::{NodeInfo, Responder};
use crate::metrics::LogLimiter;
use crate::os::Now;
use crate::rpc::{Access, Client};

/// The handle that request handlers receive on the active controller. It provides the controller's
/// state, settings and authorizer.
#[derive(Debug)]
pub(crate) struct Active<'a> {
    pub(crate) runtime: runtime::Active<'a, Responder>,
    pub(crate) rejected_registrations: &'a mut LogLimiter<BrokerId, (Uuid, ErrorCode)>,
    pub(crate) node: &'a NodeInfo,
    pub(crate) now: Now,
    /// The client whose request is being handled.
    pub(crate) by: Option<&'a Client>,
}

/// A request failed without writing to the log.
#[derive(Debug, Error)]
pub(crate) enum CommitError {
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("failed to read the system's random source: {0}")]
    RandomSource(std::io::Error),
}

impl From<&CommitError> for ErrorCode {
    fn from(error: &CommitError) -> Self {
        match error {
            CommitError::Write(error) => error.into(),
            CommitError::RandomSource(_) => Self::UNKNOWN_SERVER_ERROR,
        }
    }
}

impl<'a> Active<'a> {
    pub(crate) fn view(&self) -> Result<View<'_>, CommitError> {
        Ok(self.runtime.view()?)
    }

    pub(crate) fn principal(&self) -> Option<&'a str> {
        self.by.map(|client| &*client.principal)
    }

    /// The client's permissions under the current ACLs.
    pub(crate) fn access<'b>(&'b self, client: &'b Client) -> Access<'b, &'b Image> {
        Access::new(self.node.authorizer.as_ref(), client, || {
            self.runtime.image()
        })
    }

    /// Appends the metadata records that a request produced, and applies them to the image. The
    /// response is held until they commit.
    pub(crate) fn commit<R>(&mut self, decision: Decision<R>) -> Result<Pending<R>, CommitError> {
        Ok(self.runtime.write(decision, self.principal())?)
    }

    /// Wraps the response to a read-only request, so that it is held until the metadata it was
    /// computed from is committed.
    pub(crate) fn read<R>(&self, response: R) -> Pending<R> {
        self.runtime.read(response)
    }
}
