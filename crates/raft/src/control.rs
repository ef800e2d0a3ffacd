//! Encoding and decoding of KRaft control records.

use bytes::Bytes;
use klamm_protocol::data::clients::{KRaftVersionRecord, LeaderChangeMessage, VotersRecord};
use klamm_protocol::records::{
    BatchBuilder, BatchOptions, BuildError, ControlKey, ControlType, DecompressLimit, RecordBatch,
    RecordsError,
};
use klamm_protocol::{DecodeError, LeaderEpoch, Message, Offset, decode, encode};
use thiserror::Error;

use crate::{KRaftVersion, VoterSet};

/// A metadata log control record that affects KRaft state.
#[derive(Clone, Debug, PartialEq)]
pub enum ControlRecord {
    /// The finalized level of `kraft.version`.
    KRaftVersion(KRaftVersion),
    /// The set of voters.
    Voters(VoterSet),
    /// The start of a leader's epoch.
    LeaderChange(LeaderChangeMessage),
}

/// An error decoding a control record.
#[derive(Debug, Error)]
pub enum ControlError {
    /// The batch is corrupt.
    #[error(transparent)]
    Batch(#[from] RecordsError),
    /// The value does not match the schema of the control type.
    #[error("{kind} control record at offset {offset}: {source}")]
    Value {
        /// The control type in the record's key.
        kind: ControlType,
        /// The record's offset.
        offset: Offset,
        /// The decoding error.
        source: DecodeError,
    },
}

impl ControlRecord {
    /// Decodes the KRaft records of a control batch, with their offsets. Skips snapshot markers,
    /// transaction markers and unknown types.
    pub fn read(batch: &RecordBatch) -> Result<Vec<(Offset, Self)>, ControlError> {
        let mut found = Vec::new();
        for record in &batch.records(DecompressLimit::DEFAULT)? {
            let record = record?;
            let kind = ControlKey::parse(record.key())?.kind;
            let value = record.value_bytes().unwrap_or_default();
            let offset = record.offset();
            let read = match kind {
                ControlType::KRaftVersion => value_of::<KRaftVersionRecord>(&value)
                    .map(|record| Self::KRaftVersion(KRaftVersion(record.k_raft_version))),
                ControlType::KRaftVoters => value_of::<VotersRecord>(&value)
                    .map(|record| Self::Voters(VoterSet::from_record(&record))),
                ControlType::LeaderChange => {
                    value_of::<LeaderChangeMessage>(&value).map(Self::LeaderChange)
                }
                _ => continue,
            };
            let read = read.map_err(|source| ControlError::Value {
                kind,
                offset,
                source,
            })?;
            found.push((offset, read));
        }
        Ok(found)
    }

    /// Encodes `records`, which must not be empty, as one uncompressed control batch.
    pub(crate) fn batch(
        records: &[Self],
        base_offset: Offset,
        epoch: LeaderEpoch,
        timestamp_ms: i64,
    ) -> Bytes {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset,
            partition_leader_epoch: epoch,
            control: true,
            ..BatchOptions::default()
        });
        for record in records {
            record
                .append_to(&mut builder, timestamp_ms)
                .expect("the batch is a control batch and the voter set is small");
        }
        let batch = builder.finish().expect("the batch is not empty");
        batch.into_bytes()
    }

    /// Appends the record to a batch of control records.
    pub fn append_to(
        &self,
        builder: &mut BatchBuilder,
        timestamp_ms: i64,
    ) -> Result<(), BuildError> {
        let (kind, value) = self.kind_and_value();
        builder
            .append_control(kind, timestamp_ms, &value)
            .map(|_| ())
    }

    fn kind_and_value(&self) -> (ControlType, Bytes) {
        match self {
            Self::KRaftVersion(version) => {
                let record = KRaftVersionRecord {
                    version: 0,
                    k_raft_version: version.0,
                    ..KRaftVersionRecord::default()
                };
                (ControlType::KRaftVersion, value(&record, 0))
            }
            Self::Voters(voters) => (ControlType::KRaftVoters, value(&voters.to_record(), 0)),
            Self::LeaderChange(message) => {
                (ControlType::LeaderChange, value(message, message.version))
            }
        }
    }
}

fn value<M: Message>(message: &M, version: i16) -> Bytes {
    encode(message, version).expect("KRaft control records are encodable in their versions")
}

/// Decodes a control record's value, whose first field holds its version. An unsupported version is
/// decoded as the nearest supported one.
fn value_of<M: Message>(value: &Bytes) -> Result<M, DecodeError> {
    let version = value
        .first_chunk()
        .map_or(0, |bytes: &[u8; 2]| i16::from_be_bytes(*bytes));
    let version = version.clamp(M::VERSIONS.min, M::VERSIONS.max);
    decode(value, version).map(|decoded| decoded.value)
}
