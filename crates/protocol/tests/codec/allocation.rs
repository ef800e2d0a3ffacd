use std::cell::RefCell;

use klamm_protocol::{Bytes, Codec};

use crate::support::subjects;

/// The limit on peak allocation for decoding a frame of this size, in bytes.
fn limit(frame: usize) -> u64 {
    64 * frame as u64 + 64 * 1024
}

/// Asserts the allocation limit and returns the peak. `transcode` also re-encodes the value, which
/// needs no more memory than the value itself.
fn check(codec: &Codec, bytes: &Bytes, version: i16) -> u64 {
    let result = RefCell::new(None);
    let info = allocation_counter::measure(|| {
        *result.borrow_mut() = Some(codec.transcode(bytes, version).is_ok());
    });
    assert!(
        info.bytes_max <= limit(bytes.len()),
        "{} v{version}: allocation of {} bytes exceeds the limit for {} bytes: {bytes:?}",
        codec.name,
        info.bytes_max,
        bytes.len()
    );
    info.bytes_max
}

#[test]
fn decoding_allocation_is_bounded_by_the_frame_size() {
    let mut rng = fastrand::Rng::with_seed(5);
    for subject in subjects() {
        for version in subject.codec.versions.iter() {
            let bytes = subject.random_bytes(version, &mut rng);
            check(&subject.codec, &bytes, version);
            for _ in 0..10 {
                let mut bytes = bytes.to_vec();
                for _ in 0..rng.usize(1..8) {
                    if let Some(byte) = (!bytes.is_empty()).then(|| rng.usize(..bytes.len())) {
                        bytes[byte] = rng.u8(..);
                    }
                }
                check(&subject.codec, &bytes.into(), version);
            }
        }
    }
}

/// Worst-case inputs for allocation: long runs in which any byte can be read as an array length,
/// for every element size and nesting depth.
#[test]
fn allocation_for_large_malicious_frames_is_bounded_by_the_frame_size() {
    const LEN: usize = 256 * 1024;
    let mut frames: Vec<Vec<u8>> = Vec::new();
    // A repeated array length of 100,000, as a varint and as an int32; then small lengths.
    frames.push([0xa0, 0x8d, 0x06].repeat(LEN / 3));
    frames.push([0, 1, 0x86, 0xa0].repeat(LEN / 4));
    for byte in [0u8, 1, 2, 3, 4, 0x7f] {
        frames.push(vec![byte; LEN]);
    }
    // Vary the prefix length, so that the array length lines up with each array field.
    for lead in 0..24 {
        for zero in [0u8, 1, 2] {
            let mut frame = vec![zero; lead];
            frame.extend([0xa0, 0x8d, 0x06]);
            frame.resize(LEN, 0);
            frames.push(frame.clone());
            frame.truncate(lead);
            frame.extend([0, 1, 0, 0]);
            frame.resize(LEN, 1);
            frames.push(frame);
        }
    }
    let frames: Vec<Bytes> = frames.into_iter().map(Bytes::from).collect();
    let mut peak = 0;
    for subject in subjects() {
        for version in [subject.codec.versions.min, subject.codec.versions.max] {
            for frame in &frames {
                peak = peak.max(check(&subject.codec, frame, version));
            }
        }
    }
    // A lower peak means that no frame reached an array, which would make the test vacuous.
    assert!(
        peak > LEN as u64 * 8,
        "test frames must trigger an array allocation, but the peak was only {peak} bytes"
    );
}
