//! Field descriptions for formats that have no schema: frames, batches and records.

/// Rows of format, field and description. An empty field name describes the format itself.
const FIELDS: &[(&str, &str, &str)] = &[
    (
        "RecordBatch v2",
        "",
        "A batch of records that were produced together (KIP-98): a 61-byte header, then \
         the records.",
    ),
    (
        "Message v1",
        "",
        "A legacy message with a timestamp (KIP-32), used before KIP-98; it may wrap \
         compressed messages.",
    ),
    (
        "Message v0",
        "",
        "A legacy message from before KIP-32; it may wrap compressed messages.",
    ),
    ("frame", "size", "Size of the header and body, in bytes."),
    (
        "RecordBatch",
        "BaseOffset",
        "Offset of the batch's original first record; producers send 0.",
    ),
    (
        "RecordBatch",
        "BatchLength",
        "How many bytes of the batch follow this field.",
    ),
    (
        "RecordBatch",
        "PartitionLeaderEpoch",
        "Epoch of the leader that appended the batch; -1 = not appended yet.",
    ),
    ("RecordBatch", "Magic", "The format of the batch: 2."),
    (
        "RecordBatch",
        "Crc",
        "CRC-32C of everything from the attributes to the end of the batch.",
    ),
    (
        "RecordBatch",
        "Attributes",
        "Bits: 0-2 compression, 3 log append time, 4 transactional, 5 control, 6 base \
         timestamp is the delete horizon.",
    ),
    (
        "RecordBatch",
        "LastOffsetDelta",
        "Last record's offset minus the base offset; unchanged if compaction removes that record.",
    ),
    (
        "RecordBatch",
        "BaseTimestamp",
        "Base for the records' timestamp deltas, or the delete horizon, in ms since 1970.",
    ),
    (
        "RecordBatch",
        "MaxTimestamp",
        "Largest record timestamp, or the log append time, in ms since 1970.",
    ),
    (
        "RecordBatch",
        "ProducerId",
        "The id of an idempotent or transactional producer; -1 without one.",
    ),
    (
        "RecordBatch",
        "ProducerEpoch",
        "The epoch of that producer; -1 without one.",
    ),
    (
        "RecordBatch",
        "BaseSequence",
        "Sequence number of the first record; -1 = the producer is not idempotent.",
    ),
    (
        "RecordBatch",
        "RecordCount",
        "Number of records in the batch.",
    ),
    ("Record", "Attributes", "Currently unused."),
    (
        "Record",
        "TimestampDelta",
        "Record timestamp minus the base timestamp, in ms.",
    ),
    (
        "Record",
        "OffsetDelta",
        "Record offset minus the base offset.",
    ),
    (
        "Record",
        "Key",
        "Record key, used for partitioning and compaction.",
    ),
    ("Record", "Value", "Record value; null = a tombstone."),
    ("Record", "Headers", "Record headers, as key-value pairs."),
    (
        "Header",
        "Key",
        "The header's name; it may occur more than once.",
    ),
    ("Header", "Value", "The header's value."),
    (
        "Message",
        "Offset",
        "Message offset; for a compressed wrapper, the offset of the last inner message.",
    ),
    (
        "Message",
        "MessageSize",
        "How many bytes of the message follow this field.",
    ),
    ("Message", "Crc", "CRC-32 of the rest of the message."),
    ("Message", "Magic", "The format of the message: 0 or 1."),
    (
        "Message",
        "Attributes",
        "Bits: 0-2 compression, 3 log append time.",
    ),
    (
        "Message",
        "Timestamp",
        "When the message was created or appended, in milliseconds since 1970.",
    ),
    ("Message", "Key", "Message key."),
    (
        "Message",
        "Value",
        "Message value, or the compressed inner messages.",
    ),
];

pub(super) fn find(format: &str, field: &str) -> Option<&'static str> {
    let row = FIELDS
        .iter()
        .find(|(known, name, _)| *known == format && *name == field);
    row.map(|(_, _, text)| *text)
}
