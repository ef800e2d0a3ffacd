//! Malformed input must not cause a panic or excessive allocation, and corruption must be detected.

use proptest::collection::vec;
use proptest::prelude::*;

use super::legacy::{Message, message_set};
use super::*;

const LIMIT: DecompressLimit = DecompressLimit(1 << 20);

fn batch(compression: Compression) -> RecordBatch {
    let mut builder = BatchBuilder::new(BatchOptions {
        codec: compression.into(),
        base_offset: Offset(1000),
        ..BatchOptions::default()
    });
    let headers = [
        Header::new("key", b"value"),
        Header {
            key: b"\xff",
            value: None,
        },
    ];
    for timestamp in 0..5 {
        let value = b"value, value, value, value".repeat(timestamp as usize);
        let (key, value) = (Some(&b"key"[..]), Some(&value[..]));
        builder
            .append(&NewRecord {
                timestamp,
                key,
                value,
                headers: &headers,
            })
            .unwrap();
    }
    builder.append(&NewRecord::default()).unwrap();
    builder.finish().unwrap()
}

/// One encoded records field for every message format and compression codec.
fn fields() -> Vec<Bytes> {
    let messages = [b"one", b"two"].map(|value| Message {
        timestamp: 5,
        key: Some(b"k"),
        value: Some(value),
    });
    let mut fields = Vec::new();
    for compression in CODECS {
        fields.push(batch(compression).into_bytes());
        for magic in 0..2 {
            fields.push(message_set(magic, compression, 7, None, &messages));
        }
    }
    fields
}

/// Replaces the body of a batch, and updates its length and CRC to match.
fn with_body(batch: &RecordBatch, body: &[u8]) -> Bytes {
    let mut header = *batch.header();
    header.batch_length = (49 + body.len()) as i32;
    header.crc = crc32c::crc32c(&[&header.to_bytes()[21..], body].concat());
    [&header.to_bytes(), body].concat().into()
}

#[test]
fn reading_truncated_record_batches_never_panics() {
    for field in fields() {
        for cut in 0..field.len() {
            read_anything(field.slice(..cut), LIMIT);
        }
    }
    for compression in CODECS {
        let batch = batch(compression);
        for cut in 0..batch.body().len() {
            let field = with_body(&batch, &batch.body()[..cut]);
            read_anything(field.clone(), LIMIT);
            // Every codec must detect the truncation, even if only a gzip or LZ4 trailer is
            // missing.
            assert!(
                read_all(field).is_err(),
                "{compression} body truncated to {cut} bytes was accepted"
            );
        }
    }
}

#[test]
fn crc_detects_every_bit_flip() {
    for field in fields() {
        for bit in 0..8 * field.len() {
            let mut flipped = field.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let flipped = Bytes::from(flipped);
            read_anything(flipped.clone(), LIMIT);
            let mut batches = Batches::new(flipped);
            let found = batches
                .by_ref()
                .any(|batch| batch.and_then(|b| b.verify_crc()).is_err());
            // The CRC does not cover the offset, length and leader epoch. A changed length appears
            // as an incomplete tail or a CRC mismatch.
            let outside = bit / 8 < 16 || batches.incomplete_tail().is_some();
            assert!(
                found || outside || field[16] < 2,
                "flip of bit {bit} was not detected"
            );
        }
    }
}

#[test]
fn corrupt_record_batch_with_a_valid_crc_is_read_in_bounded_memory() {
    for compression in CODECS {
        let batch = batch(compression);
        let body = batch.body();
        for bit in 0..8 * body.len() {
            let mut flipped = body.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let field = with_body(&batch, &flipped);
            let measured = allocation_counter::measure(|| read_anything(field.clone(), LIMIT));
            let most = 64 * field.len() + (64 << 10) + LIMIT.0;
            assert!(
                measured.bytes_max as usize <= most,
                "{compression}: allocation limit exceeded after flipping bit {bit}"
            );
        }
    }
}

#[test]
fn wrong_record_count_or_length_is_reported() {
    let batch = batch(Compression::None);
    let body = batch.body();
    let counted = |record_count| {
        let header = BatchHeader {
            record_count,
            ..*batch.header()
        };
        let bytes = [&header.to_bytes()[..], &body].concat();
        let batch = RecordBatch::parse(bytes.into()).unwrap();
        batch.records(LIMIT).and_then(|records| owned(&records))
    };
    let len = body.len();
    for count in [i32::MIN, -1, len as i32 / 7 + 1, i32::MAX] {
        assert_eq!(
            counted(count),
            Err(RecordsError::RecordCount { count, len })
        );
    }
    let error = RecordsError::BytesAfterRecords { count: 5, left: 7 };
    assert_eq!(counted(5), Err(error));
    assert!(matches!(
        counted(7),
        Err(RecordsError::Record { index: 6, .. })
    ));
    assert!(matches!(
        counted(0),
        Err(RecordsError::BytesAfterRecords { .. })
    ));

    // The first record's length, one more and one less.
    for (change, said) in [(2, 1), (-2i8, -1)] {
        let mut wrong = body.to_vec();
        let taken = usize::from(wrong[0]) / 2;
        wrong[0] = wrong[0].wrapping_add_signed(change);
        let said = taken as i32 + said;
        let error = RecordsError::RecordLength {
            index: 0,
            at: 0,
            said,
            taken,
        };
        assert_eq!(read_all(with_body(&batch, &wrong)), Err(error));
    }
}

#[test]
fn unknown_compression_codec_is_reported() {
    let mut bytes = batch(Compression::None).bytes().to_vec();
    for code in 5..8 {
        bytes[22] = code;
        let batch = RecordBatch::parse(bytes.clone().into()).unwrap();
        let error = batch.records(LIMIT).unwrap_err();
        assert_eq!(error, RecordsError::UnknownCompression(code));
        assert_eq!(BatchOptions::like(batch.header()), Err(error));
    }
}

/// A small batch that decompresses to 20 MiB.
#[cfg(feature = "compression")]
#[test]
fn decompression_bomb_is_rejected_at_the_decompressed_size_limit() {
    let zeros = vec![0; 20 << 20];
    for compression in &CODECS[1..] {
        let mut builder = BatchBuilder::new(BatchOptions {
            codec: (*compression).into(),
            ..Default::default()
        });
        builder
            .append(&NewRecord {
                value: Some(&zeros),
                ..NewRecord::default()
            })
            .unwrap();
        let batch = builder.finish().unwrap();
        let measured = allocation_counter::measure(|| {
            let error = batch.records(LIMIT).unwrap_err();
            let limit = LIMIT.0;
            assert_eq!(
                error,
                RecordsError::Limit {
                    compression: *compression,
                    limit
                }
            );
        });
        // A growing buffer briefly holds both its old and its new allocation.
        assert!(
            measured.bytes_max as usize <= 2 * LIMIT.0 + (64 << 10),
            "{compression}: decompression exceeded the allocation limit"
        );
    }
}

/// Memory use must not depend on a length that the gzip header declares.
#[test]
#[cfg(feature = "compression")]
fn gzip_header_that_declares_a_large_extra_field_does_not_cause_a_large_allocation() {
    let batch = batch(Compression::Gzip);
    let mut body = batch.body().to_vec();
    // Declare an extra field of 65,535 bytes without including it.
    body[3] |= 4;
    body.splice(10..10, [0xff, 0xff]);
    let field = with_body(&batch, &body);
    let measured = allocation_counter::measure(|| {
        let batch = Batches::new(field.clone()).next().unwrap().unwrap();
        let records = batch.records(LIMIT);
        assert!(matches!(records, Err(RecordsError::Decompress { .. })));
    });
    assert!(
        measured.bytes_max < 16 * 1024,
        "allocated {} bytes, expected less than 16 KiB",
        measured.bytes_max
    );
}

#[test]
fn reading_uncompressed_records_allocates_less_than_1_kib() {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..10_000 {
        builder.append(&NewRecord::default()).unwrap();
    }
    let field = builder.finish().unwrap().into_bytes();
    let measured = allocation_counter::measure(|| {
        assert_eq!(
            Batches::new(field.clone())
                .map(|b| count(&b.unwrap()))
                .sum::<usize>(),
            10_000
        );
    });
    assert!(
        measured.bytes_total < 1024,
        "allocated {} bytes, expected less than 1 KiB",
        measured.bytes_total
    );
}

fn count(batch: &Batch) -> usize {
    batch
        .records(LIMIT)
        .unwrap()
        .iter()
        .map(Result::unwrap)
        .count()
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(300)
    })]

    #[test]
    fn parsing_random_bytes_as_record_batches_never_panics(
        bytes in vec(any::<u8>(), 0..300),
        magic in 0..3u8,
    ) {
        read_anything(bytes.clone().into(), LIMIT);
        // Repeat with a valid batch length and magic.
        let mut bytes = bytes;
        if bytes.len() >= 61 {
            let len = bytes.len() as i32 - 12;
            bytes[8..12].copy_from_slice(&len.to_be_bytes());
            bytes[16] = magic;
            read_anything(bytes.into(), LIMIT);
        }
    }

    #[test]
    fn decompressing_a_record_batch_with_a_random_body_never_panics(
        body in vec(any::<u8>(), 0..300),
        keep in 0..40usize,
        index in 0..CODECS.len(),
    ) {
        let batch = batch(CODECS[index]);
        let head = batch.body();
        let body = [&head[..keep.min(head.len())], &body].concat();
        read_anything(with_body(&batch, &body), LIMIT);
    }
}
