use std::path::PathBuf;

/// A node's `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Controller and broker in one process.
    Combined,
    /// A broker only.
    Broker,
    /// A controller only.
    Controller,
}

/// The implementation that a node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Program {
    /// Apache Kafka.
    Apache,
    /// The `klamm` binary at this path.
    Klamm(PathBuf),
}

impl Program {
    /// Returns whether this is klamm.
    pub fn is_klamm(&self) -> bool {
        matches!(self, Self::Klamm(_))
    }
}
