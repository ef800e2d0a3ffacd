//! Tests of captures with missing, duplicated, reordered, truncated or corrupt packets.

use klamm_explain::Direction;
use klamm_explain::capture::{FileError, What};
use klamm_protocol::{ApiKey, ApiVersion};

use super::build::{Connection, SYN, Segment, conversations, frame, latest, pcap};
use super::read;
use crate::support::{instances, seed};

/// Moves segments by at most a few places. A connection's first segments stay in front, so that
/// connections keep their numbers.
fn shuffled(segments: &[Segment], rng: &mut fastrand::Rng) -> Vec<Segment> {
    let mut segments = segments.to_vec();
    for index in 1..segments.len() {
        let is_opening = segments[index].flags & SYN != 0 || segments[index - 1].flags & SYN != 0;
        if !is_opening && rng.bool() {
            segments.swap(index, index - 1);
        }
    }
    segments
}

#[test]
fn reordered_and_retransmitted_tcp_segments_are_reassembled() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    for round in 0..10 * instances() {
        let place = format!("round {round}, KLAMM_SEED={seed}");
        let segments = conversations(3, 12, rng.usize(1..300));
        let original = read(&pcap(&segments));
        let mut changed = shuffled(&segments, &mut rng);
        // Retransmit some segments, possibly with different boundaries.
        for index in (6..changed.len()).rev() {
            if rng.u8(..) < 40 {
                let mut again = changed[index].clone();
                let keep = rng.usize(..=again.data.len());
                if rng.bool() {
                    again.data.truncate(keep);
                } else {
                    again.data.drain(..keep);
                    again.sequence = again.sequence.wrapping_add(keep as u32);
                }
                changed.insert(index + rng.usize(..2), again);
            }
        }
        let changed = read(&pcap(&changed));
        assert_eq!(
            changed.lost(),
            0,
            "{place}: no bytes must be reported as lost: {:?}",
            changed.findings
        );
        assert_eq!(
            changed.said(),
            original.said(),
            "{place}: messages differ after TCP reassembly"
        );
        assert_eq!(
            changed.findings,
            [],
            "{place}: TCP reassembly must report no errors"
        );
    }
}

/// Exactly the removed bytes are reported as lost, and unaffected messages are still decoded.
#[test]
fn packets_missing_from_a_capture_are_reported_as_lost_bytes() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    for round in 0..10 * instances() {
        let place = format!("round {round}, KLAMM_SEED={seed}");
        let most = rng.usize(20..300);
        let mut segments = conversations(3, 12, most);
        let original = read(&pcap(&segments));
        let mut gone = 0;
        let mut pieces = 0;
        for _ in 0..rng.usize(1..6) {
            let index = rng.usize(..segments.len());
            if !segments[index].data.is_empty() {
                gone += segments.remove(index).data.len() as u64;
                pieces += 1;
            }
        }
        let changed = read(&pcap(&shuffled(&segments, &mut rng)));
        assert_eq!(
            changed.lost(),
            gone,
            "{place}: wrong total of lost bytes: {:#?}",
            changed.findings
        );
        let found: u64 = changed
            .findings
            .iter()
            .filter_map(|finding| match finding.what {
                What::Lost { bytes } => Some(bytes),
                _ => None,
            })
            .sum();
        assert_eq!(
            found, gone,
            "{place}: reported gaps must add up to the bytes removed"
        );
        assert_eq!(
            changed.summary.is_sound(),
            gone == 0,
            "{place}: capture summary must report an error exactly if bytes were lost"
        );
        // A lost segment breaks the messages that it overlaps. Resynchronization may also skip a
        // message that starts in the middle of a captured segment.
        let whole = changed
            .messages
            .iter()
            .filter(|message| message.missing == 0)
            .count();
        let small = original
            .messages
            .iter()
            .map(|message| message.size)
            .min()
            .unwrap();
        let broken_each = 2 + 2 * most / small as usize;
        assert!(
            whole + pieces * broken_each >= original.messages.len(),
            "{place}: too few messages were decoded intact after packet loss: {whole}"
        );
    }
}

/// After a gap, payload bytes can resemble the header of a response to any pending request, with
/// any size. The real responses that follow must still be decoded.
#[test]
fn capture_decoder_is_not_misled_by_header_like_payload_bytes_after_packet_loss() {
    let metadata = latest(ApiKey::METADATA);
    let decoy = |size: u32, id: i32| {
        let mut bytes = vec![0; 60];
        bytes[..4].copy_from_slice(&size.to_be_bytes());
        bytes[4..8].copy_from_slice(&id.to_be_bytes());
        bytes
    };
    for decoys in [1, 2, 50] {
        for size in [4, 5, 55, 57, 200, 1 << 20, 1 << 30] {
            for id in 1..=3 {
                let mut connection = Connection::open(40_000, [7, 9]);
                for id in 1..=3 {
                    connection.send(true, &frame(metadata, Direction::Request, id), 1000);
                }
                // The response to the first request, whose beginning is lost.
                connection.send(false, &[0; 100], 1000);
                connection.segments.pop();
                for _ in 0..decoys {
                    connection.send(false, &decoy(size, id), 1000);
                }
                for id in 2..=3 {
                    connection.send(false, &frame(metadata, Direction::Response, id), 1000);
                }
                let read = read(&pcap(&connection.segments));
                let answers = read.messages.iter().filter_map(|message| message.answers);
                let place = format!("{decoys} of {size} bytes, id {id}: {:#?}", read.findings);
                assert_eq!(
                    answers.collect::<Vec<_>>(),
                    [2, 3],
                    "{place}: responses after the packet loss must be decoded"
                );
            }
        }
    }
}

/// After a gap, a response that spans many segments is decoded, whichever bytes they start with.
#[test]
fn response_that_spans_several_tcp_segments_is_reassembled_after_packet_loss() {
    let metadata = latest(ApiKey::METADATA);
    let response = frame(metadata, Direction::Response, 2);
    for most in 8..=response.len() {
        let mut connection = Connection::open(40_000, [7, 9]);
        // Small correlation ids resemble a response's fields. Only one request gets a response.
        for id in 0..=9 {
            connection.send(true, &frame(metadata, Direction::Request, id), 1000);
        }
        connection.send(false, &[0; 100], 1000);
        connection.segments.pop();
        connection.send(false, &response, most);
        let read = read(&pcap(&connection.segments));
        let last = read
            .messages
            .last()
            .expect("packet capture should contain at least one decoded Kafka message");
        assert_eq!(
            last.answers,
            Some(3),
            "TCP segment size {most}: response was not paired with its request: {:#?}",
            read.findings
        );
        assert_eq!(
            last.bytes.as_ref(),
            Some(&response),
            "TCP segment size {most}: response was reassembled incorrectly"
        );
    }
}

/// The last bytes of a connection were not captured. A later ACK from either side shows that they
/// were sent.
#[test]
fn packet_loss_at_the_end_of_a_capture_is_detected_from_tcp_acks() {
    let api = ApiVersion {
        key: ApiKey::METADATA,
        version: 12,
    };
    let request = frame(api, Direction::Request, 7);
    for is_from_client in [true, false] {
        let mut connection = Connection::open(40_000, [7, u32::MAX - 20]);
        connection.exchange(api, 6, 1000);
        connection.send(true, &request, 1000);
        let gone = connection
            .segments
            .pop()
            .expect("connection should contain the TCP segment of the last request")
            .data
            .len();
        assert_eq!(read(&pcap(&connection.segments)).lost(), 0);
        connection.acknowledge(is_from_client);
        let read = read(&pcap(&connection.segments));
        assert_eq!(
            read.lost(),
            gone as u64,
            "wrong number of lost bytes (ACK sent by the client: {is_from_client})"
        );
    }
}

/// The end of the last request is missing, and the server responds after the client's FIN. The
/// FIN's sequence number must not count as a lost byte, nor a lost byte as a FIN.
#[test]
fn tcp_fin_sequence_number_is_not_counted_as_a_lost_byte() {
    let api = ApiVersion {
        key: ApiKey::METADATA,
        version: 12,
    };
    let request = frame(api, Direction::Request, 7);
    for gone in 1..=request.len() {
        let mut connection = Connection::open(40_000, [u32::MAX - 100, 7]);
        connection.exchange(api, 6, 1000);
        let (there, missing) = request.split_at(request.len() - gone);
        connection.send(true, there, 1000);
        connection.send(true, missing, 1000);
        connection.segments.pop();
        connection.finish(true);
        connection.send(false, &frame(api, Direction::Response, 7), 1000);
        connection.finish(false);
        let read = read(&pcap(&connection.segments));
        assert_eq!(
            read.lost(),
            gone as u64,
            "wrong number of lost bytes: {:#?}",
            read.findings
        );
    }
}

#[test]
fn pcap_file_truncated_in_the_middle_of_a_packet_is_an_error() {
    let segments = conversations(2, 3, 120);
    let file = pcap(&segments);
    let whole = read(&file);
    let mut boundary = 24;
    let mut boundaries = vec![boundary];
    for segment in &segments {
        boundary += 16 + segment.ethernet().len();
        boundaries.push(boundary);
    }
    for len in 0..file.len() {
        let cut = read(&file[..len]);
        if boundaries.contains(&len) {
            assert_eq!(
                cut.end,
                Ok(()),
                "pcap file that ends at packet boundary {len} must be valid"
            );
        } else {
            assert!(
                matches!(cut.end, Err(FileError::Cut { .. })),
                "truncation of the pcap file to {len} bytes was not reported: {:?}",
                cut.end
            );
        }
        let complete = whole.messages.iter().take(cut.messages.len());
        for (message, expected) in cut.messages.iter().zip(complete) {
            assert_eq!(
                message.bytes, expected.bytes,
                "message differs after truncating the pcap file to {len} bytes"
            );
        }
    }
}

#[test]
fn decoding_a_corrupt_pcap_file_never_panics() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    let file = pcap(&conversations(3, 8, 200));
    for _ in 0..200 * instances() {
        let mut file = file.clone();
        for _ in 0..rng.usize(1..20) {
            let at = rng.usize(..file.len());
            file[at] ^= 1 << rng.u8(..8);
        }
        // Decoding terminates, and every message that it finds can be explained.
        for message in read(&file).messages {
            message.explain(&Default::default()).unwrap();
        }
    }
}

/// Segments after a gap wait for bytes that may never arrive, so their buffer must be bounded.
#[test]
fn tcp_reassembly_stops_waiting_for_a_missing_segment_when_its_buffer_is_full() {
    let mut segments = conversations(1, 1, 1448);
    let gap = segments[0].clone();
    for index in 0..10_000u32 {
        segments.push(Segment {
            sequence: gap.sequence.wrapping_add(1_000_000 + index * 1000),
            flags: 0x10,
            data: vec![0; 1000],
            ..gap.clone()
        });
    }
    let file = pcap(&segments);
    let shown = read(&file);
    // The first gap is reported as lost long before the capture ends.
    let last = shown.summary.packets.last.unwrap();
    let lost = shown
        .findings
        .iter()
        .find(|finding| matches!(finding.what, What::Lost { .. }));
    assert!(last.since(lost.unwrap().time) > 4_000_000_000);
}
