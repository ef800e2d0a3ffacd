//! Schema errors.

use std::path::PathBuf;

use thiserror::Error;

/// Why a schema cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SchemaError {
    /// A file or folder cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file or folder.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A schema file is invalid.
    #[error("{}: {source}", path.display())]
    File {
        /// The path of the invalid schema file.
        path: PathBuf,
        /// The error in the file.
        source: Box<SchemaError>,
    },
    /// The text is not JSON.
    #[error("not JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// A property is missing or invalid.
    #[error("{place}: {problem}")]
    Invalid {
        /// The location of the problem in the schema, such as `Struct.Field`.
        place: String,
        /// A description of the problem.
        problem: String,
    },
}

impl SchemaError {
    pub(crate) fn invalid(place: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Invalid {
            place: place.into(),
            problem: problem.into(),
        }
    }
}
