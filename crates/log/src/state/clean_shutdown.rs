//! The clean shutdown marker.

use serde::{Deserialize, Serialize};

use crate::error::LogError;
use crate::storage::Dir;

/// `.kafka_cleanshutdown`: marks a directory whose logs were all closed. Its broker epoch proves to
/// the controller that no data was lost (KIP-966).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The broker epoch at shutdown; `None` in files from older versions.
    pub broker_epoch: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Json {
    version: i32,
    #[serde(rename = "brokerEpoch", default)]
    broker_epoch: Option<i64>,
}

const VERSION: i32 = 0;

impl CleanShutdown {
    /// The file's name.
    pub const FILE_NAME: &'static str = ".kafka_cleanshutdown";

    /// Reads the marker if it exists. A malformed marker is treated as having no epoch.
    pub fn read(dir: &dyn Dir) -> Result<Option<Self>, LogError> {
        let text = super::read(dir, Self::FILE_NAME)?;
        Ok(text.map(|text| Self {
            broker_epoch: serde_json::from_str(&text)
                .ok()
                .and_then(|json: Json| json.broker_epoch),
        }))
    }

    /// Writes the clean shutdown marker file to `dir`.
    pub fn write(self, dir: &dyn Dir) -> Result<(), LogError> {
        let json = Json {
            version: VERSION,
            broker_epoch: self.broker_epoch,
        };
        let text = serde_json::to_string(&json).expect("integers serialize to JSON");
        super::write(dir, Self::FILE_NAME, &text)
    }

    /// Durably deletes the clean shutdown marker file. Call this before modifying the directory.
    pub fn remove(dir: &dyn Dir) -> Result<(), LogError> {
        let removed = dir
            .remove_if_there(Self::FILE_NAME)
            .and_then(|()| dir.sync());
        removed.map_err(LogError::io("remove", dir.file(Self::FILE_NAME)))
    }
}
