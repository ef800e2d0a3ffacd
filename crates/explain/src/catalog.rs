use std::sync::OnceLock;

use klamm_protocol::{ApiKey, ApiVersion, schemas};
use klamm_schema::Schema;
use thiserror::Error;

use crate::RecordType;

/// The direction of a message: request or response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Direction {
    /// Sent by a client, or by a broker acting as one.
    Request,
    /// Sent by the server.
    Response,
}

impl Direction {
    /// Both directions, with the request first.
    pub const BOTH: [Self; 2] = [Self::Request, Self::Response];

    /// The lowercase name: `request` or `response`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Response => "response",
        }
    }

    /// The header schema for this direction.
    pub fn header_schema(self) -> &'static Schema {
        let name = match self {
            Self::Request => "RequestHeader",
            Self::Response => "ResponseHeader",
        };
        schema(name).expect("the request and response header schemas are built in")
    }

    /// The header version used by a message version.
    ///
    /// As in Apache Kafka, a future version uses the same header as the latest known one.
    pub fn header_version(self, key: ApiKey, version: i16) -> i16 {
        if let Some(removed) = RemovedApi::find(key) {
            let is_flexible = i16::from(version >= removed.first_flexible);
            return match self {
                // The only request whose header has no client ID.
                Self::Request if key == ApiKey::CONTROLLED_SHUTDOWN && version == 0 => 0,
                Self::Request => 1 + is_flexible,
                Self::Response => is_flexible,
            };
        }
        let version = match key.coded_versions() {
            coded if coded.is_empty() => version,
            coded => version.min(coded.max),
        };
        match self {
            Self::Request => key.request_header_version(version),
            Self::Response => key.response_header_version(version),
        }
    }
}

/// Whether this API and version can be decoded. Any ApiVersions response qualifies, because servers
/// fall back to version 0 for an unsupported request version (KIP-511).
pub fn is_readable(api: ApiVersion, direction: Direction) -> bool {
    let answers_any = direction == Direction::Response && api.key == ApiKey::API_VERSIONS;
    api.key.coded_versions().contains(api.version) || (answers_any && api.version >= 0)
}

/// An API of ZooKeeper-based clusters. Its schema no longer lists any versions.
struct RemovedApi {
    first_flexible: i16,
    last_version: i16,
}

impl RemovedApi {
    fn find(key: ApiKey) -> Option<Self> {
        let (first_flexible, last_version) = match key {
            ApiKey::LEADER_AND_ISR => (4, 7),
            ApiKey::STOP_REPLICA => (2, 4),
            ApiKey::UPDATE_METADATA => (6, 8),
            ApiKey::CONTROLLED_SHUTDOWN => (3, 3),
            _ => return None,
        };
        Some(Self {
            first_flexible,
            last_version,
        })
    }
}

/// Whether this version existed in an earlier Apache Kafka release and has been removed.
pub(crate) fn is_removed(api: ApiVersion) -> bool {
    let supported = api.key.coded_versions();
    match RemovedApi::find(api.key) {
        Some(removed) => (0..=removed.last_version).contains(&api.version),
        None => !supported.is_empty() && (0..supported.min).contains(&api.version),
    }
}

/// The error for an unknown API name or key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown API {name:?}")]
pub struct UnknownApi {
    /// The name that was looked up.
    pub name: String,
    /// Similar API and record type names to suggest, closest first.
    pub similar: Vec<&'static str>,
}

/// Looks up a schema by name, such as `ElectLeadersRequest`. Schemas are parsed on first use.
pub fn schema(name: &str) -> Option<&'static Schema> {
    static PARSED: OnceLock<Box<[OnceLock<Schema>]>> = OnceLock::new();
    let index = schemas::ALL
        .binary_search_by_key(&name, |schema| schema.name)
        .ok()?;
    let parsed = PARSED.get_or_init(|| schemas::ALL.iter().map(|_| OnceLock::new()).collect());
    Some(parsed[index].get_or_init(|| {
        Schema::parse(schemas::ALL[index].text)
            .expect("klamm-protocol was generated from this schema")
    }))
}

/// The definition of a schema, such as `ElectLeadersRequest`, in Apache Kafka's JSON format.
pub fn schema_source(name: &str) -> Option<&'static str> {
    schemas::find(name).map(|schema| schema.text)
}

/// The schema of a request or response.
pub fn message_schema(key: ApiKey, direction: Direction) -> Option<&'static Schema> {
    let suffix = match direction {
        Direction::Request => "Request",
        Direction::Response => "Response",
    };
    schema(&format!("{}{suffix}", key.name()?))
}

/// All APIs that have a supported version, ordered by key.
pub fn apis() -> impl Iterator<Item = ApiKey> {
    ApiKey::all().filter(|key| !key.coded_versions().is_empty())
}

/// Finds an API by key (`43`) or case-insensitive name (`ElectLeaders`), with an optional `Request`
/// or `Response` suffix. ElectLeaders also has its name from KIP-183, `ElectPreferredLeaders`.
pub fn find_api(text: &str) -> Result<ApiKey, UnknownApi> {
    if let Ok(key) = text.parse::<i16>()
        && ApiKey(key).name().is_some()
    {
        return Ok(ApiKey(key));
    }
    let lower = text.to_ascii_lowercase();
    let stem = ["request", "response"]
        .iter()
        .find_map(|suffix| lower.strip_suffix(suffix))
        .unwrap_or(&lower);
    ApiKey::from_name(&lower)
        .or_else(|| ApiKey::from_name(stem))
        .or_else(|| (stem == "electpreferredleaders").then_some(ApiKey::ELECT_LEADERS))
        .ok_or_else(|| UnknownApi {
            name: text.to_owned(),
            similar: similar(stem),
        })
}

/// The maximum number of similar names suggested for an unknown API.
const SUGGESTIONS: usize = 5;

fn similar(text: &str) -> Vec<&'static str> {
    // No name is close to a longer text, and comparing it would be slow.
    const MAX_LEN: usize = 64;
    if text.len() > MAX_LEN {
        return Vec::new();
    }
    let records = RecordType::all().map(|kind| kind.name);
    let mut found: Vec<(usize, &'static str)> = ApiKey::all()
        .filter_map(ApiKey::name)
        .chain(records)
        .filter_map(|name| {
            let lower = name.to_ascii_lowercase();
            let distance = if !text.is_empty() && lower.contains(text) {
                0
            } else {
                strsim::levenshtein(text, &lower)
            };
            (distance <= 1 + text.len() / 4).then_some((distance, name))
        })
        .collect();
    found.sort();
    found.truncate(SUGGESTIONS);
    found.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_schema_parses_and_is_found_by_name() {
        for text in schemas::ALL {
            assert_eq!(
                schema(text.name).map(|schema| schema.name.as_str()),
                Some(text.name)
            );
        }
        assert_eq!(schema("Nothing").map(|schema| &schema.name), None);
        assert_eq!(apis().count(), 91);
        for key in apis() {
            for direction in Direction::BOTH {
                let schema = message_schema(key, direction).unwrap();
                assert_eq!(schema.api_key, Some(key.0));
            }
        }
    }

    /// The parser accepts comments, but the readers of `klamm explain --schema` do not.
    #[test]
    fn schema_sources_are_plain_json() {
        for schema in schemas::ALL {
            let source = schema_source(schema.name).unwrap();
            let value: serde_json::Value = serde_json::from_str(source).unwrap();
            assert_eq!(value["name"], schema.name);
        }
    }

    #[test]
    fn api_lookup_accepts_an_api_name_or_a_numeric_api_key() {
        for text in [
            "ElectLeaders",
            "electleaders",
            "43",
            "ElectPreferredLeaders",
            "ElectPreferredLeadersResponse",
            "ElectLeadersRequest",
            "ELECTLEADERSRESPONSE",
        ] {
            assert_eq!(
                find_api(text),
                Ok(ApiKey::ELECT_LEADERS),
                "{text} must resolve to ElectLeaders"
            );
        }
        let similar = |text: &str| find_api(text).unwrap_err().similar;
        assert_eq!(similar("ElectLeader"), ["ElectLeaders"]);
        assert_eq!(similar("ElctLeaders"), ["ElectLeaders"]);
        assert_eq!(
            similar("quorum"),
            ["BeginQuorumEpoch", "DescribeQuorum", "EndQuorumEpoch"]
        );
        assert!(similar("xyzzy").is_empty());
        assert!(find_api("99").is_err());
    }

    #[test]
    fn header_version_is_inferred_for_unknown_api_versions() {
        let header = Direction::Request.header_version(ApiKey::API_VERSIONS, 99);
        assert_eq!(header, 2);
        assert_eq!(
            Direction::Response.header_version(ApiKey::API_VERSIONS, 99),
            0
        );
        assert_eq!(Direction::Request.header_version(ApiKey(999), 3), 1);
    }
}
