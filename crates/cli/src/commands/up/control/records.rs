//! `POST /api/records`: a topic's committed records, with their bytes in Base64.

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::StatusCode;
use klamm_protocol::Bytes;
use klamm_server::{CommittedRecord, EmbeddedCluster, ReadTopicError, TopicReader};
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::parse;
use super::error::ApiError;
use super::wait::Timeout;

/// A read that may have to wait for its records to be committed.
pub(super) struct PendingRead {
    reader: TopicReader,
    timeout: Timeout,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    topic: String,
    #[serde(default)]
    timeout: Timeout,
}

impl PendingRead {
    pub(super) fn parse(body: &[u8]) -> Result<Self, ApiError> {
        let Parameters { topic, timeout } = parse(body)?;
        let reader = TopicReader::new(topic);
        Ok(Self { reader, timeout })
    }

    /// Returns `None` while the read must wait.
    pub(super) fn attempt(&mut self, cluster: &EmbeddedCluster) -> Result<Option<Value>, ApiError> {
        match self.reader.try_read(cluster) {
            Ok(records) => {
                let records: Value = records.into_iter().map(to_json).collect();
                Ok(Some(Value::from_iter([("records", records)])))
            }
            Err(ReadTopicError::Pending(cause)) => {
                let cause = ApiError::new(StatusCode::GATEWAY_TIMEOUT, cause);
                self.timeout.check("committed records", cause)?;
                Ok(None)
            }
            Err(error @ ReadTopicError::UnknownTopic(_)) => Err(ApiError::not_found(error)),
            Err(error @ ReadTopicError::TooLarge) => Err(ApiError::conflict(error)),
            Err(error) => Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error)),
        }
    }
}

fn to_json(record: CommittedRecord) -> Value {
    let encode = |bytes: Option<Bytes>| bytes.map(|it| BASE64_STANDARD.encode(it));
    let headers = record.headers.into_iter();
    let headers = headers.map(|(key, value)| json!({ "key": key, "value": encode(value) }));
    json!({
        "partition": record.partition.0,
        "offset": record.offset.0,
        "timestamp": record.timestamp,
        "key": encode(record.key),
        "value": encode(record.value),
        "headers": Value::from_iter(headers),
    })
}
