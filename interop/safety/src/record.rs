//! Self-verifying records: each value has its id, followed by bytes derived from that id.

use std::fmt;

use fastrand::Rng;

/// The size of a value's header: producer, partition and number.
const HEAD_BYTES: usize = 16;

/// A record's id. Each producer numbers its records from 0 in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) producer: usize,
    pub(crate) partition: usize,
    pub(crate) number: usize,
}

/// A record and its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredRecord {
    pub(crate) offset: i64,
    /// `None` if no producer could have written the value.
    pub(crate) id: Option<Id>,
}

impl Id {
    /// Returns the record's value: the header, followed by `bytes` bytes.
    pub(crate) fn value(self, bytes: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(HEAD_BYTES + bytes);
        value.extend((self.producer as u32).to_be_bytes());
        value.extend((self.partition as u32).to_be_bytes());
        value.extend((self.number as u64).to_be_bytes());
        let seed = [self.producer, self.partition, self.number, bytes];
        let seed = seed.iter().fold(0, |seed: u64, part| {
            seed.rotate_left(16).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ *part as u64
        });
        let mut rng = Rng::with_seed(seed);
        value.resize_with(HEAD_BYTES + bytes, || rng.u8(..));
        value
    }

    /// Returns the id in a value, or `None` if any byte is wrong.
    pub(crate) fn of(value: &[u8]) -> Option<Self> {
        let (producer, rest) = value.split_first_chunk()?;
        let (partition, rest) = rest.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let id = Self {
            producer: usize::try_from(u32::from_be_bytes(*producer)).ok()?,
            partition: usize::try_from(u32::from_be_bytes(*partition)).ok()?,
            number: usize::try_from(u64::from_be_bytes(*number)).ok()?,
        };
        (id.value(rest.len()) == value).then_some(id)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            producer,
            partition,
            number,
        } = self;
        write!(
            f,
            "record {number} of producer {producer} in partition {partition}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_value_yields_its_id() {
        let id = Id {
            producer: 2,
            partition: 1,
            number: 77,
        };
        let value = id.value(40);
        assert_eq!(Id::of(&value), Some(id));
        assert_eq!(Id::of(&id.value(0)), Some(id));
        for at in 0..value.len() {
            let mut other = value.clone();
            other[at] ^= 1;
            assert_eq!(
                Id::of(&other),
                None,
                "a value with byte {at} corrupted should have no ID"
            );
            assert_eq!(
                Id::of(&value[..at]).filter(|_| at != HEAD_BYTES),
                None,
                "a value truncated to {at} bytes should have no ID"
            );
        }
    }
}
