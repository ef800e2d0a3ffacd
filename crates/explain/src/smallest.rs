mod record;

use bytes::Bytes;
use klamm_protocol::ApiVersion;
use klamm_schema::value::{StructValue, Value, encode, smallest, smallest_with_records};
use thiserror::Error;

use crate::Direction;
use crate::catalog::message_schema;

pub use record::{SmallestRecord, smallest_record};

/// An empty magic 2 record batch, which fills the `records` fields of generated example messages.
///
/// It has base offset 0, length 49, a valid CRC-32C, attributes 0 and last offset delta 0. The
/// leader epoch, timestamps and producer fields are -1.
pub const EMPTY_BATCH: [u8; 61] = [
    0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 49, 0xff, 0xff, 0xff, 0xff, 2, 0x38, 0x30, 0xa8, 0xfa, 0, 0,
    0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
    0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
    0, 0, 0, 0,
];

/// Explains the sample of any message or record to the reader of a reference page.
pub(crate) const SAMPLE_NOTE: &str = "The sample is minimal: numbers are 0, strings are empty, each \
    array has one element, and tagged fields are omitted. Offsets are hexadecimal, and lengths \
    are decimal.";

/// The error for an unsupported API version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{api} is not supported")]
pub struct NoSuchVersion {
    /// The requested API and version.
    pub api: ApiVersion,
}

/// The error for an unsupported record version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{name} has no version {version}")]
pub struct NoSuchRecord {
    /// The name of the record type.
    pub name: &'static str,
    /// The requested version.
    pub version: i16,
}

/// Encodes a minimal example of a request or response, including the size prefix and header.
///
/// Numbers are 0, strings and byte arrays are empty, and each array has one element. Nullable
/// structs are present, `records` fields hold [`EMPTY_BATCH`], and tagged fields have their default
/// values.
pub fn smallest_frame(api: ApiVersion, direction: Direction) -> Result<Bytes, NoSuchVersion> {
    let schema = message_schema(api.key, direction)
        .filter(|schema| schema.valid_versions.contains(api.version))
        .ok_or(NoSuchVersion { api })?;
    let header_schema = direction.header_schema();
    let header_version = direction.header_version(api.key, api.version);
    let mut header: StructValue = smallest(header_schema, header_version);
    if direction == Direction::Request {
        // The header starts with the API key and version.
        let declared = [api.key.0, api.version].map(|number| Value::Int(number.into()));
        header.fields.splice(..declared.len(), declared);
    }
    let header = encode(header_schema, header_version, &header);
    let value = smallest_with_records(schema, api.version, &EMPTY_BATCH);
    let body = encode(schema, api.version, &value);
    let size = (header.len() + body.len()) as u32;
    Ok([&size.to_be_bytes()[..], &header, &body].concat().into())
}

/// Explains the result of [`smallest_frame`] to the reader of a reference page.
pub(crate) fn frame_note(api: ApiVersion) -> String {
    let mut note = format!("{SAMPLE_NOTE} The total size includes the 4-byte size prefix.");

    let is_flexible = message_schema(api.key, Direction::Request)
        .is_some_and(|schema| schema.flexible_versions.contains(api.version));
    if is_flexible {
        note.push_str(" A compact length n is stored as n+1, because 0 means null.");
    }

    note
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_protocol::ApiKey;
    use klamm_protocol::records::RecordBatch;

    #[test]
    fn empty_record_batch_constant_parses_and_has_a_valid_crc() {
        let batch = RecordBatch::parse(Bytes::from_static(&EMPTY_BATCH)).unwrap();
        batch.verify_crc().unwrap();
        let header = batch.header();
        assert_eq!((header.base_offset.0, header.record_count), (0, 0));
        assert_eq!((header.base_timestamp, header.max_timestamp), (-1, -1));
        assert_eq!(
            (
                header.producer_id,
                header.producer_epoch,
                header.base_sequence
            ),
            (-1, -1, -1)
        );
    }

    #[test]
    fn smallest_elect_leaders_frames_have_the_documented_sizes() {
        let sizes = |version| {
            let api = ApiVersion {
                key: ApiKey::ELECT_LEADERS,
                version,
            };
            Direction::BOTH.map(|direction| smallest_frame(api, direction).unwrap().len())
        };
        assert_eq!(sizes(0), [32, 30]);
        assert_eq!(sizes(1), [33, 32]);
        assert_eq!(sizes(2), [29, 28]);
    }
}
