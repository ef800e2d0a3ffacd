use bytes::Bytes;
use klamm_protocol::records::{self, ControlKey, DecompressLimit, Record};

use super::cut::BEFORE_LENGTH;
use super::says;
use crate::text::bytes_shown;
use crate::walk::{coordinator_type, key_format, value_format};
use crate::{Contents, Options, Severity, Tree, decode};

/// A record batch from a log.
#[derive(Clone, Debug)]
pub struct Batch {
    batch: records::Batch,
    contents: Contents,
    is_cut: bool,
}

impl Batch {
    /// Parses a record batch. If the batch is truncated, set `is_cut` so that the records before
    /// the truncation point can still be read.
    pub fn new(bytes: Bytes, contents: Contents, is_cut: bool) -> Result<Self, String> {
        let bytes = if is_cut { patched(bytes) } else { bytes };
        let mut batches = records::Batches::new(bytes);
        match batches.next() {
            Some(Ok(batch)) => Ok(Self {
                batch,
                contents,
                is_cut,
            }),
            Some(Err(error)) => Err(error.to_string()),
            None => Err("the batch header is truncated".to_owned()),
        }
    }

    /// The batch header; `None` for magic 0 and 1.
    pub fn header(&self) -> Option<&records::BatchHeader> {
        match &self.batch {
            records::Batch::V2(batch) => Some(batch.header()),
            records::Batch::Legacy(_) => None,
        }
    }

    /// The underlying `klamm-protocol` batch.
    pub fn inner(&self) -> &records::Batch {
        &self.batch
    }

    /// Returns the offset of the batch's first record. For a legacy message (magic 0 or 1), returns
    /// the offset of the last record instead.
    pub fn base_offset(&self) -> i64 {
        self.header()
            .map_or(self.batch.last_offset().0, |header| header.base_offset.0)
    }

    /// The epoch of the leader that appended the batch.
    pub fn epoch(&self) -> Option<i32> {
        self.header().map(|header| header.partition_leader_epoch.0)
    }

    /// Verifies the batch's CRC and describes a mismatch. A truncated batch is not checked.
    pub fn problem(&self) -> Option<String> {
        if self.is_cut {
            return None;
        }
        self.batch.verify_crc().err().map(|error| error.to_string())
    }

    /// Calls `visit` for each record. Returns the reason if decoding stops early.
    pub fn entries<E>(
        &self,
        options: &Options,
        visit: &mut dyn FnMut(Entry) -> Result<(), E>,
    ) -> Result<Option<String>, E> {
        let limit = DecompressLimit(options.limits.decompressed_bytes);
        let records = match self.batch.records(limit) {
            Ok(records) => records,
            // Truncation may have removed all records or made decompression impossible.
            Err(_) if self.is_cut => return Ok(None),
            Err(error) => return Ok(Some(error.to_string())),
        };
        let mut records = records.iter();
        loop {
            let position = records.position();
            match records.next() {
                Some(Ok(record)) => visit(self.entry(&record, position, options))?,
                Some(Err(error)) if !self.is_cut => return Ok(Some(error.to_string())),
                _ => return Ok(None),
            }
        }
    }

    fn entry(&self, record: &Record<'_>, position: usize, options: &Options) -> Entry {
        let is_control = self.batch.is_control();
        let key = Content::new(
            record.key_bytes(),
            |_| key_format(self.contents, is_control),
            options,
        );
        let value = Content::new(
            record.value_bytes(),
            |_| value_format(self.contents, is_control, record.key()),
            options,
        );
        let (kind, version) = match (&value, is_control) {
            (_, true) => {
                let kind = ControlKey::parse(record.key()).map(|key| key.kind.to_string());
                (
                    kind.unwrap_or_else(|_| "control".to_owned()),
                    value.version(),
                )
            }
            (Content::Opened(tree), _) if record.key().is_none() || !key.is_opened() => {
                let name = tree.subject.message.unwrap_or("unknown");
                (name.to_owned(), value.version())
            }
            _ if self.contents == Contents::Opaque => ("data".to_owned(), None),
            _ => {
                let kind = coordinator_type(self.contents, record.key());
                let name = kind.map_or("unknown", |kind| kind.name);
                (name.to_owned(), value.version())
            }
        };
        Entry {
            offset: record.offset().0,
            position,
            timestamp: record.timestamp(),
            sequence: record.sequence(),
            kind,
            version,
            is_control,
            key,
            value,
            headers: record
                .headers()
                .iter()
                .map(|header| {
                    let name = String::from_utf8_lossy(header.key).into_owned();
                    (name, header.value.map(Bytes::copy_from_slice))
                })
                .collect(),
        }
    }
}

/// Rewrites the length field of a truncated batch to match the available bytes.
fn patched(bytes: Bytes) -> Bytes {
    let mut bytes = Vec::from(bytes);
    let len = bytes.len().saturating_sub(BEFORE_LENGTH) as u32;
    if let Some(field) = bytes.get_mut(BEFORE_LENGTH - 4..BEFORE_LENGTH) {
        field.copy_from_slice(&len.to_be_bytes());
    }
    bytes.into()
}

/// A decoded log record.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The record's offset.
    pub offset: i64,
    /// The byte position within the batch's decompressed records.
    pub position: usize,
    /// The create or append time in milliseconds since the Unix epoch; -1 if unknown.
    pub timestamp: i64,
    /// The producer sequence number, if any.
    pub sequence: Option<i32>,
    /// The record type, such as `TopicRecord`, `OffsetCommit`, `COMMIT` or `data`.
    pub kind: String,
    /// The schema version of the value.
    pub version: Option<i16>,
    /// Whether the record is a control record.
    pub is_control: bool,
    /// The record's key.
    pub key: Content,
    /// The record's value.
    pub value: Content,
    /// Names and values of the headers.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl Entry {
    /// A one-line summary of the record's content.
    pub fn says(&self) -> String {
        let mut parts = Vec::new();
        if !self.is_control {
            match &self.key {
                Content::Null => {}
                Content::Bytes(bytes) => parts.push(format!("key={}", bytes_shown(bytes))),
                Content::Opened(tree) => parts.push(says::fields(&tree.root.children)),
            }
        }
        match &self.value {
            Content::Null if self.is_control => {}
            Content::Null => parts.push("(deleted)".to_owned()),
            Content::Bytes(bytes) => parts.push(format!("value={}", bytes_shown(bytes))),
            Content::Opened(tree) => parts.push(says::fields(&tree.root.children)),
        }
        for (name, value) in &self.headers {
            let value = value.as_deref().map_or("null".to_owned(), bytes_shown);
            parts.push(format!("header {name:?}={value}"));
        }
        parts.retain(|part| !part.is_empty());
        parts.join(" ")
    }

    /// The total size of the key, value and headers.
    pub fn content_len(&self) -> usize {
        let headers = self.headers.iter();
        let headers =
            headers.map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len));
        self.key.len() + self.value.len() + headers.sum::<usize>()
    }

    /// The errors found while decoding the record.
    pub fn problems(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (name, content) in [("key", &self.key), ("value", &self.value)] {
            if let Content::Opened(tree) = content {
                let problems = tree.problems.iter();
                let bad = problems.filter(|problem| problem.severity != Severity::Notice);
                found.extend(bad.map(|problem| format!("{name}, {problem}")));
            }
        }
        found
    }
}

/// The key or the value of a record.
#[derive(Clone, Debug)]
pub enum Content {
    /// A null key or value.
    Null,
    /// Opaque application data.
    Bytes(Bytes),
    /// Data in a format that Kafka defines, such as an offset commit, decoded into fields.
    Opened(Box<Tree>),
}

impl Content {
    fn new(
        bytes: Option<Bytes>,
        embedded: impl FnOnce(&Bytes) -> Option<crate::walk::Embedded>,
        options: &Options,
    ) -> Self {
        let Some(bytes) = bytes else {
            return Self::Null;
        };
        match embedded(&bytes) {
            Some(embedded) => Self::Opened(Box::new(decode::opened(bytes, embedded, options))),
            None => Self::Bytes(bytes),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Null => 0,
            Self::Bytes(bytes) => bytes.len(),
            Self::Opened(tree) => tree.bytes.len(),
        }
    }

    fn is_opened(&self) -> bool {
        matches!(self, Self::Opened(_))
    }

    /// The schema version of a decoded key or value; `None` for null or opaque data.
    fn version(&self) -> Option<i16> {
        match self {
            Self::Opened(tree) => tree.subject.message_version,
            _ => None,
        }
    }
}
