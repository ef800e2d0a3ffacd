//! Newtypes for ids, epochs and offsets.

use core::fmt;
use core::str::FromStr;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use thiserror::Error;

macro_rules! newtype {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

newtype!(
    /// A broker's or controller's `node.id`. -1 stands for no node.
    BrokerId(i32)
);
newtype!(
    /// A partition's number within its topic, from 0.
    PartitionIndex(i32)
);
newtype!(
    /// A partition's leader epoch, incremented by each leader election.
    LeaderEpoch(i32)
);
newtype!(
    /// A partition's epoch, incremented by each change to its state.
    PartitionEpoch(i32)
);
newtype!(
    /// A record's position in a partition's log.
    Offset(i64)
);

impl BrokerId {
    /// No node: the `leader_id` of a leaderless partition.
    pub const NONE: Self = Self(-1);

    /// The id, or `None` if it is negative.
    pub fn known(self) -> Option<Self> {
        (self.0 >= 0).then_some(self)
    }
}

/// A 128-bit id of a topic, directory or incarnation.
///
/// Its text form is Kafka's: base64 with the URL-safe alphabet, 22 characters, no padding.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid([u8; 16]);

impl Uuid {
    /// All zeros: no id.
    pub const ZERO: Self = Self([0; 16]);

    /// The id with these bytes, most significant first.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The bytes, most significant first.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Whether this id is [`Uuid::ZERO`].
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }
}

/// The length of an id's text.
const UUID_CHARS: usize = 22;

/// Like Java's decoder, this ignores the four spare bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; UUID_CHARS];
        BASE64
            .encode_slice(self.0, &mut text)
            .map_err(|_| fmt::Error)?;
        f.pad(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A string is not a UUID in Kafka's base64 format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("an id must be 22 characters of A-Z, a-z, 0-9, - and _")]
pub struct ParseUuidError;

impl FromStr for Uuid {
    type Err = ParseUuidError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut bytes = [0; 16];
        match BASE64.decode_slice(text, &mut bytes) {
            Ok(16) => Ok(Self(bytes)),
            _ => Err(ParseUuidError),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn uuid_formats_as_in_apache_kafka() {
        // Kafka reserves the UUID with value 1, for example as the metadata topic's id.
        let one = Uuid::from_bytes(1u128.to_be_bytes());
        assert_eq!(one.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(Uuid::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
    }

    #[test]
    fn uuid_round_trips_through_text() {
        for value in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef] {
            let id = Uuid::from_bytes(u128::to_be_bytes(value));
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!("short".parse::<Uuid>(), Err(ParseUuidError));
        assert_eq!(
            "AAAAAAAAAAAAAAAAAAAA A".parse::<Uuid>(),
            Err(ParseUuidError)
        );
    }
}
