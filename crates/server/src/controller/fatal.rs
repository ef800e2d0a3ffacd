//! Errors that stop a controller.

use klamm_controller::runtime;
use thiserror::Error;

use crate::quorum::StoreError;

/// An error that stopped the controller.
#[derive(Debug, Error)]
pub enum Fatal {
    /// The metadata log cannot be read or written.
    #[error("{}{}", .0, .0.next_step())]
    Store(#[from] StoreError),
    /// The directory has no bootstrap records for a new cluster.
    #[error(
        "the metadata log is empty, and the directory was formatted without bootstrap records; \
         format it again with klamm format"
    )]
    NoBootstrap,
    /// The records that a controller appends on becoming active could not be written, or it must
    /// not become active at the cluster's `metadata.version`.
    #[error("failed to activate the controller: {0}")]
    Activation(String),
}

impl Fatal {
    pub(super) fn from_runtime(error: runtime::Error<StoreError>) -> Self {
        match error {
            runtime::Error::Storage(error) => Self::Store(error),
            runtime::Error::NoBootstrap => Self::NoBootstrap,
            error => Self::Activation(error.to_string()),
        }
    }
}
