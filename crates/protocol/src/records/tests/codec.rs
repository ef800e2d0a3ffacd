//! Tests of compression framing formats and decompression limits.

#![cfg(feature = "compression")]

use super::super::codec::{compress, decompress};
use super::*;

const GZIP: Compression = Compression::Gzip;
const SNAPPY: Compression = Compression::Snappy;
const LZ4: Compression = Compression::Lz4;
const ZSTD: Compression = Compression::Zstd;

/// Moderately compressible text, highly compressible zeros and incompressible noise.
fn samples() -> Vec<Vec<u8>> {
    let mut rng = fastrand::Rng::with_seed(11);
    let mut samples = Vec::new();
    for len in [0, 1, 10, 1000, 32 << 10, (64 << 10) + 1, 200_000] {
        samples.push(vec![0; len]);
        samples.push((0..len).map(|_| rng.u8(..)).collect());
        samples.push((0..len).map(|_| b"abcd"[rng.usize(..4)]).collect());
    }
    samples
}

#[test]
fn decompression_succeeds_at_the_size_limit_and_fails_above_it() {
    for compression in &Compression::ALL[1..] {
        for sample in samples() {
            let compressed = compress((*compression).into(), &sample, 0).unwrap();
            let limit = |limit| decompress(*compression, 2, &compressed, DecompressLimit(limit));
            assert_eq!(
                limit(sample.len()).as_ref(),
                Ok(&sample),
                "{compression}: decompression must succeed at exactly the size limit"
            );
            if let Some(less) = sample.len().checked_sub(1) {
                let error = RecordsError::Limit {
                    compression: *compression,
                    limit: less,
                };
                assert_eq!(
                    limit(less),
                    Err(error),
                    "{compression}: decompressing {} bytes must exceed the size limit",
                    sample.len()
                );
            }
        }
    }
}

#[test]
fn compressed_output_starts_with_zeroed_space_for_the_batch_header() {
    for compression in Compression::ALL {
        let out = compress(compression.into(), b"some bytes", 61).unwrap();
        assert_eq!(out[..61], [0; 61]);
        if compression != Compression::None {
            let limit = DecompressLimit::DEFAULT;
            assert_eq!(
                decompress(compression, 2, &out[61..], limit).unwrap(),
                b"some bytes"
            );
        }
    }
}

#[test]
fn snappy_codec_writes_xerial_framing_and_reads_both_xerial_and_raw_snappy() {
    let text = b"snappy, snappy, snappy".repeat(3000);
    let stream = compress(SNAPPY.into(), &text, 0).unwrap();
    assert_eq!(stream[..16], *b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
    let raw = snap::raw::Encoder::new().compress_vec(&text).unwrap();
    let twice = [&stream[..], &stream].concat();
    let read = |bytes: &[u8]| decompress(SNAPPY, 2, bytes, DecompressLimit::DEFAULT);
    assert_eq!(read(&raw).unwrap(), text);
    assert_eq!(read(&twice).unwrap(), text.repeat(2));
    assert_eq!(read(&stream[..16]).unwrap(), b"");
    for cut in 17..19 {
        assert!(read(&stream[..cut]).is_err());
    }
}

/// The five-byte length prefix declares 0xffffffff bytes.
#[test]
fn snappy_block_that_declares_a_4_gib_uncompressed_length_is_rejected() {
    let result = decompress(
        SNAPPY,
        2,
        b"\xff\xff\xff\xff\x0f\0",
        DecompressLimit(usize::MAX),
    );
    assert!(
        matches!(result, Err(RecordsError::Decompress { .. })),
        "expected a decompression error: {result:?}"
    );
}

#[test]
fn concatenated_gzip_members_are_decompressed() {
    let twice = compress(GZIP.into(), b"one ", 0).unwrap().repeat(2);
    assert_eq!(
        decompress(GZIP, 2, &twice, DecompressLimit::DEFAULT).unwrap(),
        b"one one "
    );
}

#[test]
fn zstd_reads_concatenated_frames_and_frames_without_a_content_size() {
    let twice = compress(ZSTD.into(), b"one ", 0).unwrap().repeat(2);
    assert_eq!(
        decompress(ZSTD, 2, &twice, DecompressLimit::DEFAULT).unwrap(),
        b"one one "
    );
    let zeros = vec![0; 1 << 20];
    let streamed = zstd::stream::encode_all(&zeros[..], 3).unwrap();
    assert_eq!(
        decompress(ZSTD, 2, &streamed, DecompressLimit(1 << 20)).unwrap(),
        zeros
    );
}

/// Builds an LZ4 frame. `flags` excludes the version bits, `more` holds the optional descriptor
/// fields, and `after` follows the header checksum.
fn lz4_frame(flags: u8, more: &[u8], after: &[u8]) -> Vec<u8> {
    let mut frame = b"\x04\x22\x4d\x18".to_vec();
    frame.extend([0x40 | flags, 0x40]);
    frame.extend(more);
    frame.push((twox_hash::XxHash32::oneshot(0, &frame[4..]) >> 8) as u8);
    frame.extend(after);
    frame
}

#[test]
fn lz4_header_checksum_is_ignored_only_for_magic_0() {
    let good = lz4_frame(0x20, b"", b"\x03\0\0\x80abc\0\0\0\0");
    assert_eq!(good[..7], compress(LZ4.into(), b"", 0).unwrap()[..7]);
    let mut bad = good.clone();
    bad[6] ^= 1;
    for magic in 0..3 {
        let read = |bytes: &[u8]| decompress(LZ4, magic, bytes, DecompressLimit::DEFAULT);
        assert_eq!(read(&good).unwrap(), b"abc");
        assert_eq!(read(&bad).is_ok(), magic == 0);
    }
}

#[test]
fn lz4_supports_block_checksums_and_linked_blocks() {
    let read = |bytes: &[u8]| decompress(LZ4, 2, bytes, DecompressLimit::DEFAULT);
    // A content size, and a checksum after the block.
    let sum = twox_hash::XxHash32::oneshot(0, b"abc").to_le_bytes();
    let mut after = [&b"\x03\0\0\x80abc"[..], &sum, b"\0\0\0\0"].concat();
    assert_eq!(
        read(&lz4_frame(0x38, &3u64.to_le_bytes(), &after)).unwrap(),
        b"abc"
    );
    after[7] ^= 1;
    assert!(read(&lz4_frame(0x38, &3u64.to_le_bytes(), &after)).is_err());
    // Linked blocks: the second copies four bytes from the first.
    let linked = b"\x04\0\0\x80abcd\x05\0\0\0\x00\x04\0\x10e\0\0\0\0";
    assert_eq!(read(&lz4_frame(0, b"", linked)).unwrap(), b"abcdabcde");
    for (flags, more, after) in [
        (0x21, &b"\0\0\0\0"[..], &b"\0\0\0\0"[..]),
        (0x20, b"", b""),
        (0x20, b"", b"\x03\0\0\x80ab"),
        (0x20, b"", b"\x01\0\x01\x80"),
        (0xa0, b"", b"\0\0\0\0"),
    ] {
        assert!(read(&lz4_frame(flags, more, after)).is_err());
    }
    assert!(read(b"").is_err());
}
