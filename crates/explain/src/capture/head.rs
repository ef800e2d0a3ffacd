//! Heuristics that recognise Kafka frames by their first bytes.

use klamm_protocol::{ApiKey, ApiVersion};

use super::scan::{Progress, Scan};
use super::shared::Plans;
use crate::Direction;
use crate::catalog::is_removed;

/// The length of the size prefix.
pub(super) const SIZE: usize = 4;
/// The number of bytes that identify a request: size prefix, API key, version and correlation ID.
pub(crate) const REQUEST: usize = 12;
/// The number of bytes that identify a response: size prefix and correlation ID.
pub(super) const RESPONSE: usize = 8;

/// The largest plausible frame size.
const MAX_FRAME_BYTES: u32 = 1 << 30;
/// The largest request size accepted during protocol detection. Brokers accept 100 MiB by default.
const MAX_LIKELY_BYTES: u32 = 128 << 20;
/// The smallest request size: API key, version, correlation ID and a null client ID.
const MIN_REQUEST_BYTES: u32 = 10;
const MIN_RESPONSE_BYTES: u32 = 4;
/// The most requests that are decoded in one TCP segment in order to identify the client.
const MAX_CANDIDATES: usize = 16;
/// The size of a record batch's header, which every useful Produce request has.
const MIN_PRODUCE_BYTES: u32 = 61;

/// The fixed-size fields at the start of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestHead {
    /// The frame size, excluding the prefix.
    pub(super) size: u32,
    pub(crate) api: ApiVersion,
    pub(super) correlation_id: i32,
}

/// The fixed-size fields at the start of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ResponseHead {
    pub(super) size: u32,
    pub(super) correlation_id: i32,
}

impl RequestHead {
    pub(crate) fn parse(bytes: &[u8; REQUEST]) -> Self {
        let [s0, s1, s2, s3, k0, k1, v0, v1, id @ ..] = *bytes;
        Self {
            size: u32::from_be_bytes([s0, s1, s2, s3]),
            api: ApiVersion {
                key: ApiKey(i16::from_be_bytes([k0, k1])),
                version: i16::from_be_bytes([v0, v1]),
            },
            correlation_id: i32::from_be_bytes(id),
        }
    }

    /// Whether this could be a request header, possibly of a future API or version. This lenient
    /// check is for positions that are known to be frame boundaries.
    pub(super) fn is_possible(&self) -> bool {
        const MAX_KEY: i16 = 1000;
        const MAX_VERSION: i16 = 100;
        (MIN_REQUEST_BYTES..=MAX_FRAME_BYTES).contains(&self.size)
            && (0..=MAX_KEY).contains(&self.api.key.0)
            && (0..=MAX_VERSION).contains(&self.api.version)
    }

    /// Whether this could be a request header, and has a size that a broker would accept.
    pub(crate) fn is_possible_with_usual_size(&self) -> bool {
        self.is_possible() && self.size <= MAX_LIKELY_BYTES
    }

    /// Whether this is a plausible request header with a known API and version. This strict check
    /// is for protocol detection.
    pub(crate) fn is_likely(&self) -> bool {
        let ApiVersion { key, version } = self.api;
        // Newer clients open the connection with a newer ApiVersions version.
        const LATER_VERSIONS: i16 = 20;
        (MIN_REQUEST_BYTES..=MAX_LIKELY_BYTES).contains(&self.size)
            && (is_removed(self.api)
                || key.coded_versions().contains(version)
                || key == ApiKey::API_VERSIONS && (0..=LATER_VERSIONS).contains(&version))
    }
}

impl ResponseHead {
    pub(super) fn parse(bytes: &[u8; RESPONSE]) -> Self {
        let [s0, s1, s2, s3, id @ ..] = *bytes;
        Self {
            size: u32::from_be_bytes([s0, s1, s2, s3]),
            correlation_id: i32::from_be_bytes(id),
        }
    }

    pub(super) fn is_possible(&self) -> bool {
        (MIN_RESPONSE_BYTES..=MAX_FRAME_BYTES).contains(&self.size)
    }
}

/// Whether the first frame of a connection, whose header is plausible, shows it to carry Kafka.
///
/// Other protocols have a size prefix too. The login of ZooKeeper reads as Produce v0, and that of
/// PostgreSQL as Metadata v0. `is_complete` is false if the capture lacks a part of the frame.
pub(super) fn opens_kafka_connection(api: ApiVersion, scan: &Scan, is_complete: bool) -> bool {
    // Two bytes of ZooKeeper's last transaction id can read as a client ID.
    const MIN_PRODUCE_V0_ID_BYTES: usize = 3;

    let client_id = scan.findings.client_id.as_deref().unwrap_or_default();
    let is_unprintable = |c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER;
    let is_named = !client_id.is_empty() && !client_id.contains(is_unprintable);

    // The body of a removed version has no schema, so only the client ID is evidence.
    if is_removed(api) {
        let is_zeros = api.key == ApiKey::PRODUCE && api.version == 0;
        return is_named && (!is_zeros || client_id.len() >= MIN_PRODUCE_V0_ID_BYTES);
    }

    let fits_schema = scan.progress == Progress::Done { left_over: 0 };
    is_named || fits_schema || !is_complete || api.key == ApiKey::API_VERSIONS
}

/// Finds the byte position of the first request in data that may start mid-frame.
pub(super) fn find_request(bytes: &[u8]) -> Option<usize> {
    (0..bytes.len()).find(|at| begins_request(&bytes[*at..]))
}

/// Whether `bytes` has a request that shows its sender to be the client.
///
/// A plausible header does not suffice: a response's correlation ID of 3 also reads as Produce v3,
/// and its first topic name as a client ID.
pub(super) fn identifies_client(bytes: &[u8], plans: &mut Plans) -> bool {
    (0..bytes.len())
        .filter(|&at| begins_request(&bytes[at..]))
        .take(MAX_CANDIDATES)
        .any(|at| is_credible_request(bytes, at, plans))
}

/// Whether the request at a position of a TCP segment has a body that fits its header.
fn is_credible_request(segment: &[u8], position: usize, plans: &mut Plans) -> bool {
    let bytes = &segment[position..];
    let Some(head) = bytes.first_chunk().map(RequestHead::parse) else {
        return false;
    };
    let Some(plan) = plans.find(head.api, Direction::Request) else {
        return false;
    };

    let end = SIZE + head.size as usize;
    let is_complete = bytes.len() >= end;
    let mut scan = Scan::default();
    scan.push(plans.get(plan), &bytes[SIZE..end.min(bytes.len())]);

    // A malformed request is worth showing, unless it could be a part of a response.
    let is_produce = head.api.key == ApiKey::PRODUCE;
    let has_client_id = scan.findings.client_id.is_some_and(|id| !id.is_empty());
    if position == 0 && is_complete && has_client_id && !is_produce {
        return true;
    }

    let lacks_records = is_produce && head.size < MIN_PRODUCE_BYTES;
    let has_valid_acks = matches!(scan.findings.acks, Some(-1..=1));
    match scan.progress {
        // The zeros of a short response can decode as an empty Produce request.
        Progress::Done { left_over } => is_complete && left_over == 0 && !lacks_records,
        // Almost any bytes can begin a long request, so this needs more evidence. Only a producer
        // sends so much that none of its requests may start a segment.
        Progress::Within => !is_complete && (position == 0 || has_valid_acks),
        Progress::Broken => false,
        // klamm has no schema of this version.
        Progress::Lost => true,
    }
}

/// Whether `bytes` appears to start with a Kafka request. The fixed header fields must be
/// plausible, and the client ID must be printable. A complete frame must end at another request or
/// at the end of the data. An incomplete frame must have a non-empty client ID.
fn begins_request(bytes: &[u8]) -> bool {
    let Some((head, rest)) = bytes.split_first_chunk() else {
        return false;
    };
    let head = RequestHead::parse(head);
    if !head.is_likely() || head.correlation_id < 0 {
        return false;
    }
    let Some((len, rest)) = rest.split_first_chunk() else {
        return false;
    };
    let len = i16::from_be_bytes(*len);
    if len < -1 || i64::from(len) + i64::from(MIN_REQUEST_BYTES) > i64::from(head.size) {
        return false;
    }
    // Without a client ID as evidence, the frame must end at another request or the end of the
    // data.
    let id = &rest[..rest.len().min(len.max(0) as usize)];
    let is_name = std::str::from_utf8(id).is_ok_and(|id| !id.chars().any(char::is_control));
    let next = bytes.get(SIZE + head.size as usize..);
    // Any four zero bytes look like Produce v0, so a removed version needs both kinds of evidence.
    if is_removed(head.api) && (id.is_empty() || next.is_none()) {
        return false;
    }
    match next {
        Some([]) => is_name,
        Some(next) => {
            is_name
                && next
                    .first_chunk()
                    .is_some_and(|next| RequestHead::parse(next).is_likely())
        }
        None => is_name && !id.is_empty(),
    }
}

/// Whether bytes begin with the header of a TLS record.
pub(super) fn is_tls(bytes: &[u8]) -> bool {
    // Change cipher spec, alert, handshake, application data; SSL 3.0 to TLS 1.3.
    matches!(bytes, [20..=23, 3, 0..=4, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_boundary_is_found_in_the_middle_of_a_tcp_stream() {
        let request = crate::smallest_frame(
            ApiVersion {
                key: ApiKey::ELECT_LEADERS,
                version: 2,
            },
            crate::Direction::Request,
        )
        .unwrap();
        for before in [&b""[..], &[0; 100], &[0xff; 33], b"and so on"] {
            let bytes = [before, &request[..]].concat();
            assert_eq!(find_request(&bytes), Some(before.len()));
            let twice = [before, &request[..], &request[..]].concat();
            assert_eq!(find_request(&twice), Some(before.len()));
            let other = [before, &request[..], &[0; 50]].concat();
            assert_eq!(find_request(&other), None);
        }
        assert_eq!(find_request(&[0; 100]), None);
        assert_eq!(find_request(&request[..10]), None);
        assert!(is_tls(&[22, 3, 1, 2, 0, 1]));
        assert!(!is_tls(&request));
    }
}
