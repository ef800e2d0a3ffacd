//! API keys, supported versions and header versions.

use core::fmt;

use crate::VersionRange;

/// A Kafka API key. It can also hold a key that this release does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ApiKey(pub i16);

/// An API key and version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ApiVersion {
    /// The API's key.
    pub key: ApiKey,
    /// The version of request and response.
    pub version: i16,
}

/// The type of listener that serves an API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Listener {
    /// A broker listener, used by clients and other brokers.
    Broker,
    /// A controller listener, used by brokers, other controllers and admin clients (KIP-919).
    Controller,
}

/// An API's properties from its schemas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Known {
    name: &'static str,
    coded: VersionRange,
    stable: VersionRange,
    flexible: VersionRange,
    listeners: &'static [Listener],
}

// Constants for every key, and the table indexed by key: generated from the schemas.
include!(concat!(env!("OUT_DIR"), "/api_keys.rs"));

impl ApiKey {
    fn known(self) -> Option<&'static Known> {
        KNOWN.get(usize::try_from(self.0).ok()?)
    }

    /// Every API of Apache Kafka 4.4.0 in key order, including removed APIs with no valid version.
    pub fn all() -> impl Iterator<Item = Self> {
        (0i16..).map(Self).take(KNOWN.len())
    }

    /// Looks up an API by case-insensitive name, such as `ElectLeaders`.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::all().find(|key| {
            key.name()
                .is_some_and(|known| known.eq_ignore_ascii_case(name))
        })
    }

    /// The API's name, such as `ElectLeaders`; `None` for a key of a later release.
    pub fn name(self) -> Option<&'static str> {
        self.known().map(|known| known.name)
    }

    /// The versions that can be encoded and decoded.
    pub fn coded_versions(self) -> VersionRange {
        self.known().map_or(VersionRange::NONE, |known| known.coded)
    }

    /// The versions to advertise, which exclude an unstable latest version.
    pub fn stable_versions(self) -> VersionRange {
        self.known()
            .map_or(VersionRange::NONE, |known| known.stable)
    }

    /// The listeners on which Apache Kafka serves this API.
    pub fn listeners(self) -> &'static [Listener] {
        self.known().map_or(&[], |known| known.listeners)
    }

    /// The version of the request header that goes with a version of the request.
    pub fn request_header_version(self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// The version of the response header that goes with a version of the response.
    pub fn response_header_version(self, version: i16) -> i16 {
        // A client must parse the ApiVersions response before version negotiation (KIP-511).
        i16::from(self != Self::API_VERSIONS && self.is_flexible(version))
    }

    fn is_flexible(self, version: i16) -> bool {
        self.known()
            .is_some_and(|known| known.flexible.contains(version))
    }
}

impl fmt::Display for ApiKey {
    /// Formats the key like `ElectLeaders (43)`, or like `API 999` if the key is unknown.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(f, "{name} ({})", self.0),
            None => write!(f, "API {}", self.0),
        }
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} version {}", self.key, self.version)
    }
}
