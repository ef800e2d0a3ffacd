//! The result of a controller check.

use std::fmt::Display;

use klamm_metadata::MetadataVersion;
use klamm_protocol::Offset;

/// The result of [`check_controller`](crate::check_controller). It contains no secrets.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CheckReport {
    /// What must be corrected before the migration.
    pub problems: Vec<CheckFinding>,
    /// What klamm would ignore or do differently.
    pub changes: Vec<CheckFinding>,
    /// What the check could not establish, and why.
    pub unverified: Vec<String>,
    /// Settings that are advisable with a klamm controller.
    pub recommendations: Vec<String>,
    /// The offset after the last replayed record, if the metadata log was replayed.
    pub end_offset: Option<Offset>,
    /// The finalized `metadata.version`, if the metadata log was replayed and has one.
    pub metadata_version: Option<MetadataVersion>,
}

/// A problem or a change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckFinding {
    /// What the finding is about.
    pub kind: CheckKind,
    /// The topic, for a finding about a topic's configs.
    pub topic: Option<String>,
    /// A description that names the key, file or node.
    pub detail: String,
}

/// What a [`CheckFinding`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CheckKind {
    /// An entry of the properties file.
    Config,
    /// An entry of the properties file that names a Java class.
    Plugin,
    /// The metadata log directory.
    Storage,
    /// A feature level, or the release of a controller.
    Feature,
    /// A config in the metadata log.
    StoredConfig,
    /// The address of a controller, or the connection to it.
    Address,
    /// When brokers are fenced.
    Fencing,
}

impl CheckKind {
    /// The name in machine-readable output, such as `stored_config`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Plugin => "plugin",
            Self::Storage => "storage",
            Self::Feature => "feature",
            Self::StoredConfig => "stored_config",
            Self::Address => "address",
            Self::Fencing => "fencing",
        }
    }
}

impl CheckFinding {
    pub(super) fn new(kind: CheckKind, detail: impl Display) -> Self {
        Self {
            kind,
            topic: None,
            detail: detail.to_string(),
        }
    }
}

impl CheckReport {
    pub(super) fn problem(&mut self, kind: CheckKind, detail: impl Display) {
        self.problems.push(CheckFinding::new(kind, detail));
    }

    pub(super) fn change(&mut self, kind: CheckKind, detail: impl Display) {
        self.changes.push(CheckFinding::new(kind, detail));
    }

    pub(super) fn unverified(&mut self, subject: impl Display, reason: impl Display) {
        self.unverified.push(format!("{subject}: {reason}"));
    }
}
