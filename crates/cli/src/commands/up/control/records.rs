//! `POST /api/records`: a topic's committed records, with their bytes in Base64.

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::StatusCode;
use klamm_protocol::Bytes;
use klamm_server::{CommittedRecord, EmbeddedCluster, ReadTopicError, TopicReader};
use serde::{Deserialize, Serialize, Serializer};

use super::api::{ok, parse};
use super::error::ApiError;
use super::wait::Timeout;
use crate::ui::http::Reply;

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

#[derive(Serialize)]
struct Response {
    #[serde(serialize_with = "serialize_records")]
    records: Vec<CommittedRecord>,
}

#[derive(Serialize)]
struct Record<'a> {
    headers: Vec<Header<'a>>,
    key: Option<String>,
    offset: i64,
    partition: i32,
    timestamp: i64,
    value: Option<String>,
}

#[derive(Serialize)]
struct Header<'a> {
    key: &'a str,
    value: Option<String>,
}

impl PendingRead {
    pub(super) fn parse(body: &[u8]) -> Result<Self, ApiError> {
        let Parameters { topic, timeout } = parse(body)?;
        let reader = TopicReader::new(topic);
        Ok(Self { reader, timeout })
    }

    /// Returns `None` while the read must wait.
    pub(super) fn attempt(&mut self, cluster: &EmbeddedCluster) -> Result<Option<Reply>, ApiError> {
        match self.reader.try_read(cluster) {
            Ok(records) => Ok(Some(ok(&Response { records }))),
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

/// Encodes one record at a time, because a JSON tree of them all takes many times their size.
fn serialize_records<S: Serializer>(
    records: &[CommittedRecord],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let encode = |bytes: &Option<Bytes>| bytes.as_ref().map(|it| BASE64_STANDARD.encode(it));
    serializer.collect_seq(records.iter().map(|record| {
        let headers = record.headers.iter().map(|(key, value)| Header {
            key,
            value: encode(value),
        });
        Record {
            headers: headers.collect(),
            key: encode(&record.key),
            offset: record.offset.0,
            partition: record.partition.0,
            timestamp: record.timestamp,
            value: encode(&record.value),
        }
    }))
}
