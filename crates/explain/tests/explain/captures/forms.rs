//! Tests of capture file formats, link layers and IP variants.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use klamm_explain::capture::{FileError, Message};
use klamm_explain::input::{self, Form, Origin};

use super::build::{Segment, add_packet, conversations, pcap, pcap_header};
use super::{Read, read, read_in_steps};
use crate::support::{instances, seed};

fn segments() -> Vec<Segment> {
    conversations(2, 4, 100)
}

/// Asserts that the messages match the reference capture's, ignoring connection addresses.
fn assert_same(shown: &Read, what: &str) {
    let expected = read(&pcap(&segments()));
    assert_eq!(
        shown.end,
        Ok(()),
        "{what}: capture file must be read without errors"
    );
    let plain = |messages: &[Message]| messages.to_vec();
    assert_eq!(
        plain(&shown.messages),
        plain(&expected.messages),
        "{what}: messages differ from the reference capture"
    );
}

/// Asserts that a capture with this link layer decodes to the reference messages.
fn assert_link(name: &str, link_type: u32, packet: impl Fn(&Segment) -> Vec<u8>) {
    let mut file = pcap_header(link_type);
    for (index, segment) in segments().iter().enumerate() {
        add_packet(&mut file, index as u32, &packet(segment));
    }
    assert_same(&read(&file), name);
}

#[test]
fn supported_link_layers_decode_to_the_same_messages() {
    let vlan = |segment: &Segment| {
        let tags = [0x88, 0xa8, 0, 1, 0x81, 0, 0, 2, 8, 0];
        [[0; 12].as_slice(), &tags, &segment.ipv4()].concat()
    };
    let after = |header: &[u8], packet: Vec<u8>| [header, &packet].concat();
    let cooked = [&[0; 14][..], &[8, 0]].concat();
    let cooked_6 = [&[0; 14][..], &[0x86, 0xdd]].concat();
    let cooked_2 = [&[8, 0][..], &[0; 18]].concat();
    assert_link("Ethernet", 1, Segment::ethernet);
    assert_link("VLANs", 1, vlan);
    assert_link("loopback", 0, |segment| {
        after(&[2, 0, 0, 0], segment.ipv4())
    });
    assert_link("loopback of IPv6", 0, |segment| {
        after(&[30, 0, 0, 0], segment.ipv6())
    });
    assert_link("OpenBSD's loopback", 108, |segment| {
        after(&[0, 0, 0, 2], segment.ipv4())
    });
    assert_link("raw IP", 101, Segment::ipv4);
    assert_link("raw IPv6", 101, Segment::ipv6);
    assert_link("raw IPv4", 228, Segment::ipv4);
    assert_link("Linux cooked", 113, |segment| {
        after(&cooked, segment.ipv4())
    });
    assert_link("Linux cooked, IPv6", 113, |segment| {
        after(&cooked_6, segment.ipv6())
    });
    assert_link("Linux cooked, version 2", 276, |segment| {
        after(&cooked_2, segment.ipv4())
    });
    let mut file = pcap_header(147);
    add_packet(&mut file, 0, b"anything");
    let packets = read(&file).summary.packets;
    assert_eq!(
        (packets.on_unknown_link, packets.unknown_link),
        (1, Some(147))
    );
}

/// An IPv4 packet between two nodes.
fn between_nodes(protocol: u8, payload: &[u8]) -> Vec<u8> {
    let len = (20 + payload.len() as u16).to_be_bytes();
    let rest = [
        0, 0, 0x40, 0, 64, protocol, 0, 0, 192, 0, 2, 1, 192, 0, 2, 2,
    ];
    [&[0x45, 0][..], &len, &rest, payload].concat()
}

fn in_udp(port: u16, header: &[u8], content: &[u8]) -> Vec<u8> {
    let len = (8 + header.len() + content.len()) as u16;
    let udp = [50_000, port, len, 0].map(u16::to_be_bytes).concat();
    between_nodes(17, &[&udp, header, content].concat())
}

const VXLAN: &[u8] = &[8, 0, 0, 0, 0, 0, 1, 0];

/// Encodes a segment in each supported tunnel.
const TUNNELS: [fn(&Segment) -> Vec<u8>; 7] = [
    |segment| in_udp(4789, VXLAN, &segment.ethernet()),
    |segment| in_udp(8472, VXLAN, &segment.ethernet()),
    // Geneve, with an option around Ethernet, and without one around IP.
    |segment| {
        let header = [1, 0, 0x65, 0x58, 0, 0, 1, 0, 1, 2, 3, 0];
        in_udp(6081, &header, &segment.ethernet())
    },
    |segment| in_udp(6081, &[0, 0, 8, 0, 0, 0, 1, 0], &segment.ipv4()),
    |segment| between_nodes(4, &segment.ipv4()),
    |segment| between_nodes(41, &segment.ipv6()),
    // A traffic mirror of a node that uses IP-in-IP.
    |segment| {
        let mirrored = between_nodes(4, &segment.ipv4());
        in_udp(4789, VXLAN, &[&[0; 12][..], &[8, 0], &mirrored].concat())
    },
];

#[test]
fn tunnels_decode_to_the_same_messages() {
    for (index, tunnel) in TUNNELS.into_iter().enumerate() {
        assert_link(&format!("tunnel {index}"), 101, tunnel);
    }
}

#[test]
fn capture_of_both_ends_of_a_tunnel_has_each_message_once() {
    let mut file = pcap_header(101);
    for (index, segment) in segments().iter().enumerate() {
        add_packet(&mut file, index as u32, &segment.ipv4());
        add_packet(&mut file, index as u32, &TUNNELS[0](segment));
    }

    assert_same(&read(&file), "inside and outside of VXLAN");
}

#[test]
fn deeply_nested_tunnel_is_not_unwrapped() {
    let nested = (0..3_000).fold(segments()[0].ipv4(), |inner, _| between_nodes(4, &inner));
    let mut file = pcap_header(101);
    add_packet(&mut file, 0, &nested);

    assert_eq!(read(&file).summary.packets.other, 1);
}

#[test]
fn decoding_a_corrupt_or_truncated_tunnel_never_panics() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    let segments = segments();
    for _ in 0..200 * instances() {
        let mut file = pcap_header(101);
        for segment in &segments {
            let mut packet = TUNNELS[rng.usize(..TUNNELS.len())](segment);
            let at = rng.usize(..packet.len());
            match rng.u8(..8) {
                0 => packet.truncate(at),
                1 | 2 => packet[at] = rng.u8(..) >> rng.u8(..8),
                _ => {}
            }
            add_packet(&mut file, 0, &packet);
        }

        let shown = read(&file);
        assert_eq!(shown.end, Ok(()), "KLAMM_SEED={seed}");
        assert_eq!(shown.summary.packets.all, segments.len() as u64);
    }
}

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn gzipped_capture_decodes_to_the_same_result() {
    // The first file exceeds the buffer of the decompressor.
    for plain in [
        pcap(&conversations(3, 150, 100)),
        pcapng(Order(false), 6, 1_000_000),
    ] {
        let expected = read_in_steps(&plain, plain.len(), Default::default());
        let (start, end) = plain.split_at(100);

        for file in [gzip(&plain), [gzip(start), gzip(end)].concat()] {
            assert_eq!(Form::tell(&file, Some("kafka.pcap.gz")), Form::Pcap);
            for step in [1, 100, file.len()] {
                assert_eq!(read_in_steps(&file, step, Default::default()), expected);
            }
        }
    }
}

#[test]
fn damaged_gzip_file_is_an_error_after_its_readable_messages() {
    let file = gzip(&pcap(&segments()));
    for len in 1..file.len() {
        assert_eq!(read(&file[..len]).end, Err(FileError::Gzip), "{len} bytes");
    }
    assert_eq!(read(&file[..file.len() - 4]).messages.len(), 16);

    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 0x10;
        let shown = read(&changed);
        assert!(
            shown.end.is_err() || shown.messages.len() == 16,
            "byte {at}"
        );
    }

    let text = read(&gzip(b"some other file"));
    assert_eq!(text.end, Err(FileError::NoCaptureInGzip));
}

/// Prints one connection as Wireshark's "Follow TCP Stream" does.
fn followed(segments: &[Segment], indentation: &str) -> String {
    let mut dump = String::new();
    let mut offsets = [0; 2];
    for segment in segments {
        let offset = &mut offsets[usize::from(segment.is_from_client)];
        let indentation = if segment.is_from_client {
            ""
        } else {
            indentation
        };
        for row in segment.data.chunks(16) {
            let (left, right) = row.split_at(row.len().min(8));
            let hex =
                |half: &[u8]| String::from_iter(half.iter().map(|byte| format!("{byte:02x} ")));
            let text = |half: &[u8]| {
                let shown = |byte: &u8| {
                    if byte.is_ascii_graphic() {
                        char::from(*byte)
                    } else {
                        '.'
                    }
                };
                String::from_iter(half.iter().map(shown))
            };
            dump += &format!(
                "{indentation}{offset:08X}  {:24} {:24}",
                hex(left),
                hex(right)
            );
            dump += &format!("  {} {}\n", text(left), text(right));
            *offset += row.len();
        }
    }
    dump
}

#[test]
fn followed_tcp_stream_decodes_to_the_same_messages() {
    let segments = conversations(1, 12, 100);
    let expected = read(&pcap(&segments));
    let rule = "=".repeat(67);
    let heading = "Follow: tcp,hex\nFilter: tcp.stream eq 0\nNode 0: 10.0.0.1:40000";
    let tshark = format!("\n{rule}\n{heading}\n{}{rule}\n", followed(&segments, "\t"));

    for dump in [followed(&segments, "    "), tshark] {
        let parsed = input::parse(&dump).unwrap();
        let shown = read(&parsed.bytes);

        assert_eq!(parsed.origin, Origin::Stream);
        assert_eq!(shown.said(), expected.said(), "{dump}");
        assert_eq!(shown.findings, []);
    }
}

#[test]
fn followed_tcp_stream_may_begin_with_a_response() {
    let mut segments = conversations(1, 4, 1_000);
    segments.remove(2);

    let shown = read(&input::parse(&followed(&segments, "    ")).unwrap().bytes);

    let answers = shown.messages.iter().filter_map(|message| message.answers);
    assert_eq!(Vec::from_iter(answers), [1, 3, 5]);
}

#[test]
fn followed_tcp_stream_with_a_missing_row_is_rejected() {
    let dump = followed(&conversations(1, 4, 1_000), "    ");
    let mut rows = Vec::from_iter(dump.lines());
    rows.remove(rows.len() - 2);

    let error = input::parse(&rows.join("\n")).unwrap_err().to_string();

    let expected = format!("line {} of the hex dump: the offset does not", rows.len());
    assert!(error.starts_with(&expected), "{error}");
}

/// Padding, an offloaded length, fragments, other protocols.
#[test]
fn capture_decoder_accepts_ip_packets_with_padding_or_a_zero_total_length() {
    let mut file = pcap_header(101);
    for (index, segment) in segments().iter().enumerate() {
        let mut packet = segment.ipv4();
        if index % 2 == 0 {
            packet.extend([0; 6]);
        } else {
            packet[2..4].fill(0);
        }
        add_packet(&mut file, index as u32, &packet);
    }
    assert_same(&read(&file), "lengths");
    let mut fragment = segments()[0].ipv4();
    fragment[6] = 0x20;
    let mut udp = segments()[0].ipv4();
    udp[9] = 17;
    let short = segments()[0].ipv4()[..30].to_vec();
    for packet in [fragment, udp, short, vec![0x45]] {
        add_packet(&mut file, 1_000, &packet);
    }
    let packets = read(&file).summary.packets;
    assert_eq!((packets.fragments, packets.other, packets.cut), (1, 1, 2));
}

/// A byte order: big-endian if true.
#[derive(Clone, Copy)]
struct Order(bool);

impl Order {
    fn u16(self, number: u16) -> [u8; 2] {
        if self.0 {
            number.to_be_bytes()
        } else {
            number.to_le_bytes()
        }
    }

    fn u32(self, number: u32) -> [u8; 4] {
        if self.0 {
            number.to_be_bytes()
        } else {
            number.to_le_bytes()
        }
    }

    fn block(self, kind: u32, body: &[u8]) -> Vec<u8> {
        let mut body = body.to_vec();
        body.resize(body.len().next_multiple_of(4), 0);
        let len = self.u32(body.len() as u32 + 12);
        [&self.u32(kind)[..], &len, &body, &len].concat()
    }

    fn section(self) -> Vec<u8> {
        let mut body = self.u32(0x1a2b_3c4d).to_vec();
        body.extend([self.u16(1), self.u16(0)].concat());
        body.extend([0xff; 8]);
        self.block(0x0a0d_0d0a, &body)
    }

    fn interface(self, link_type: u16, resolution: u8) -> Vec<u8> {
        let mut body = [self.u16(link_type), self.u16(0)].concat();
        body.extend(self.u32(0));
        body.extend([self.u16(9), self.u16(1)].concat());
        body.extend([resolution, 0, 0, 0, 0, 0, 0, 0]);
        self.block(1, &body)
    }

    fn packet(self, interface: u32, units: u64, data: &[u8]) -> Vec<u8> {
        let len = data.len() as u32;
        let numbers = [interface, (units >> 32) as u32, units as u32, len, len];
        let mut body: Vec<u8> = numbers.map(|number| self.u32(number)).concat();
        body.extend(data);
        self.block(6, &body)
    }
}

#[test]
fn pcap_is_read_in_both_byte_orders_and_timestamp_units() {
    for (order, nanos) in [(true, false), (false, true), (true, true)] {
        let order = Order(order);
        let magic = if nanos { 0xa1b2_3c4d } else { 0xa1b2_c3d4 };
        let mut file = order.u32(magic).to_vec();
        file.extend([order.u16(2), order.u16(4)].concat());
        file.extend([0; 8]);
        file.extend([order.u32(65_535), order.u32(1)].concat());
        for (index, segment) in segments().iter().enumerate() {
            let packet = segment.ethernet();
            let len = packet.len() as u32;
            let unit = if nanos { 1_000_000 } else { 1_000 };
            let numbers = [1, index as u32 * unit, len, len];
            file.extend(numbers.map(|number| order.u32(number)).concat());
            file.extend(packet);
        }
        assert_same(&read(&file), "pcap");
    }
}

fn pcapng(order: Order, resolution: u8, unit: u64) -> Vec<u8> {
    let mut file = order.section();
    file.extend(order.interface(101, resolution));
    file.extend(order.interface(1, resolution));
    // A block of an unknown type.
    file.extend(order.block(0xbad, b"whatever"));
    for (index, segment) in segments().iter().enumerate() {
        let units = unit + index as u64 * unit / 1000;
        let packet = [segment.ipv4(), segment.ethernet()];
        file.extend(order.packet(index as u32 % 2, units, &packet[index % 2]));
    }
    file
}

#[test]
fn pcapng_is_read_in_both_byte_orders() {
    for order in [Order(false), Order(true)] {
        for (resolution, unit) in [(6, 1_000_000), (9, 1_000_000_000), (3, 1_000)] {
            assert_same(&read(&pcapng(order, resolution, unit)), "pcapng");
        }
        // With a power-of-two resolution, the timestamps are only approximate.
        let shown = read(&pcapng(order, 0x80 | 20, 1 << 20));
        assert_eq!(shown.messages.len(), 16);
    }
    // Two sections with different byte orders. The second repeats the same segments, so it adds no
    // messages.
    let both = [
        pcapng(Order(false), 6, 1_000_000),
        pcapng(Order(true), 6, 1_000_000),
    ]
    .concat();
    let shown = read(&both);
    assert_eq!((shown.messages.len(), shown.end), (16, Ok(())));
    let repeated = shown
        .summary
        .connections
        .iter()
        .map(|one| one.repeated_segments);
    assert!(repeated.sum::<u64>() >= 16);
}

#[test]
fn pcapng_statistics_count_the_dropped_packets_in_both_byte_orders() {
    for order in [Order(false), Order(true)] {
        let mut file = pcapng(order, 6, 1_000_000);
        for total in [3_u64, 7] {
            let value = match order {
                Order(true) => total.to_be_bytes(),
                Order(false) => total.to_le_bytes(),
            };
            let body = [&[0; 12][..], &order.u16(5), &order.u16(8), &value].concat();
            file.extend(order.block(5, &body));
        }

        assert_eq!(read(&file).summary.packets.dropped, 7);
    }
}

#[test]
fn pcapng_packet_that_exceeds_its_block_is_corrupt() {
    let order = Order(false);
    let mut packet = order.packet(0, 0, b"data");
    packet[20] = 200;
    let file = [order.section(), order.interface(1, 6), packet].concat();

    assert_eq!(
        read(&file).end.unwrap_err().to_string(),
        "byte 60: a block of type 6 does not fit in its 36 bytes"
    );
}

#[test]
fn decoding_a_corrupt_pcapng_file_never_panics() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    for _ in 0..200 * instances() {
        let mut file = pcapng(Order(rng.bool()), 6, 1_000_000);
        for _ in 0..rng.usize(1..6) {
            let at = rng.usize(..file.len());
            file[at] = rng.u8(..) >> rng.u8(..8);
        }

        let whole = read_in_steps(&file, file.len(), Default::default());
        let in_pieces = read_in_steps(&file, rng.usize(1..100), Default::default());
        assert_eq!(whole, in_pieces, "KLAMM_SEED={seed}");
    }
}

#[test]
fn truncated_pcapng_file_is_decoded_up_to_the_truncation_point() {
    let file = pcapng(Order(false), 6, 1_000_000);
    let whole = read(&file).messages;
    let mut ends = 0;
    for len in 0..file.len() {
        let cut = read(&file[..len]);
        match cut.end {
            Ok(()) => ends += 1,
            Err(FileError::Cut { needed, there, .. }) => assert!(there < needed),
            Err(error) => {
                panic!("unexpected error for a pcapng file truncated to {len} bytes: {error}")
            }
        }
        assert_eq!(
            cut.messages[..],
            whole[..cut.messages.len()],
            "messages differ after truncating the pcapng file to {len} bytes"
        );
    }
    // After the section, the interfaces, the unknown block, and each packet but the last.
    assert_eq!(ends, 4 + segments().len() - 1);
}

#[test]
fn malformed_capture_files_are_rejected() {
    let end = |file: &[u8]| read(file).end.unwrap_err().to_string();
    assert_eq!(end(b"something else"), "not a pcap or pcapng file");
    let mut file = pcap(&segments());
    file[24 + 8..24 + 12].fill(0xff);
    assert_eq!(
        end(&file),
        "byte 24: block size 4294967311 exceeds the limit of 16777216 bytes"
    );
    let order = Order(false);
    let mut file = order.section();
    file.extend(order.packet(3, 0, b""));
    assert_eq!(
        end(&file),
        "byte 28: packet refers to undefined interface 3"
    );
    let mut file = order.section();
    file.extend([order.u32(6), order.u32(13), order.u32(0)].concat());
    assert_eq!(end(&file), "byte 28: invalid block length 13 bytes");
}
