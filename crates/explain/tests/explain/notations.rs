//! Each file in `tests/dumps` is named after the command that printed it from `sample.bin`, or from
//! the first packets of `captures/java.pcap`.

use std::{fs, path::Path};

use klamm_explain::capture::{Capture, Event};
use klamm_explain::decode::{self, Stream};
use klamm_explain::input::{is_text, parse, parse_or_base64};
use klamm_explain::{Direction, Options, apis, json, smallest_frame, text};
use klamm_protocol::{ApiKey, ApiVersion, Bytes};

/// Has an odd length, repeated rows, and text that looks like hex.
const SAMPLE: &[u8] = include_bytes!("../dumps/sample.bin");

fn dumps(directory: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/dumps")
        .join(directory);
    let files = fs::read_dir(path).unwrap();
    let dumps: Vec<_> = files
        .map(|file| fs::read_to_string(file.unwrap().path()).unwrap())
        .collect();
    assert!(!dumps.is_empty());
    dumps
}

fn bytes(text: &str) -> Vec<u8> {
    parse(text)
        .unwrap_or_else(|error| panic!("failed to parse the text as bytes: {error}\n{text}"))
        .bytes
}

#[test]
fn hex_dump_tool_output_is_parsed() {
    for dump in dumps("sample") {
        assert!(is_text(dump.as_bytes()));
        let squeeze = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n";
        for text in [
            dump.replace('\n', " \r\n  "),
            dump.replace('\n', "\r"),
            dump.lines().map(squeeze).collect(),
            dump,
        ] {
            assert_eq!(
                bytes(&text),
                SAMPLE,
                "wrong bytes parsed from the hex dump: {text}"
            );
        }
    }
}

#[test]
fn hex_dump_with_a_missing_row_is_rejected() {
    for dump in dumps("sample")
        .iter()
        .filter(|dump| dump.starts_with("000000"))
    {
        let mut lines: Vec<_> = dump.lines().collect();
        // Without its second row, the output of `hexdump` is valid output of `od -x`.
        let has_words = lines[0].starts_with("0000000 00c8");
        lines.remove(if has_words { 3 } else { 1 });
        assert!(
            parse_or_base64(&lines.join("\n")).is_err(),
            "hex dump must be rejected after removing a row: {dump}"
        );
    }
}

#[test]
fn hex_dump_printed_by_explain_parses_back_to_the_original_bytes() {
    let options = Options {
        show_secrets: true,
        ..Options::default()
    };
    let mut random = fastrand::Rng::with_seed(1);
    for len in (1..50).cycle().take(1000) {
        let alphabet = &b"3a \0.|*\xc8"[..random.usize(1..=8)];
        let data: Bytes = (0..len)
            .map(|_| *random.choice(alphabet).unwrap())
            .collect();
        let page = text::decoded(&decode::request(data.clone(), &options), Default::default());
        assert_eq!(
            bytes(&page),
            data,
            "output must parse back to the input bytes: {page}"
        );
    }
}

#[test]
fn reference_page_parses_back_from_any_line_above_its_dump() {
    let api = ApiVersion {
        key: ApiKey::ELECT_LEADERS,
        version: 2,
    };
    let frame = smallest_frame(api, Direction::Request).unwrap();
    let page = text::page(api, &[Direction::Request], Default::default()).unwrap();

    let lines: Vec<_> = page.lines().collect();
    let first_row = lines.iter().position(|line| line.starts_with("0000"));
    for start in 0..=first_row.unwrap() {
        for separator in ["\n", "\r\n    "] {
            let pasted = lines[start..].join(separator);
            assert_eq!(bytes(pasted.trim()), frame, "{pasted}");
        }
    }
}

#[test]
fn tcpdump_hex_output_is_parsed_as_a_packet_capture() {
    for dump in dumps("packets") {
        let mut messages = Vec::new();
        let sink = |event| {
            if let Event::Message(message) = event {
                messages.push((message.size, message.time.0 % 1_000_000_000));
            }
        };
        Capture::new(Default::default())
            .push(&bytes(&dump), sink)
            .unwrap();
        assert_eq!(
            messages,
            [(55, 142_268_000)],
            "wrong message size or timestamp parsed from the packet dump: {dump}"
        );
        let payload = bytes(&dump[dump.rfind("0x0000:").unwrap()..]);
        assert_eq!(payload.len(), 55);
        assert!(decode::request(payload.into(), &Options::default()).is_sound());
    }
}

#[test]
fn byte_array_literals_of_common_programming_languages_are_parsed() {
    for text in [
        "0000   00 0a 27 c8",
        "0040   00 0a 27 c8   ··'·",
        "|00000000| 00 0a 27 c8    |..'.    |",
        "0000 | 00 0a 27 c8",
        "0000 | 00 0a 27 c8 | ..'.",
        "000000 | 000a 27c8 | ..'. |",
        "     | 00 01 | text\n-----+-------+-----\n0000 | 00 0a | ..\n0002 | 27 c8 | '.",
        "[0 10 39 200]",
        "[0, 10, 39, -56]",
        "0, 10, 39, 200",
        "[00, 0a, 27, c8]",
        "[4]byte{0x0, 0xa, 0x27, 0xc8}",
        "byte[] a = new byte[] {0, 10, // it's [2]\n 39, (byte) 0xC8};",
        "let a: [u8; 4] = [0u8, 10, /* x */ 39, 200,];",
        "byteArrayOf(0, 10, 39, 0xc8.toByte())",
        "Uint8Array(4) [ 0, 10, 39, 200 ]",
        "<Buffer 00 0a 27 c8>",
        "<<0,10,39,200>>",
        "00-0A-27-C8",
        "bytes.fromhex('000a27c8')",
        "Buffer.from('000a27c8', 'hex')",
        r#"{"type":"Buffer","data":[0,10,39,200]}"#,
        r#"b"\x00\n'\xc8""#,
        r"bytearray(b'\x00\n' b'\'\xc8')",
        r#"write(3, "\0\n'\310", 4) = 4"#,
    ] {
        assert_eq!(
            bytes(text),
            [0, 10, 39, 200],
            "wrong bytes parsed from the literal: {text}"
        );
    }
}

#[test]
fn plain_hex_input_is_not_mistaken_for_a_hex_dump_with_an_offset_column() {
    for text in [
        "00000010  00 12 00 00",
        "00000000 0000\n00000002 0005",
        "0000 0010\n0012 0000",
        "00000000\n00000000\n",
        "0000 0027 002b 0001 0000 00c8 0005 7072\n0020 6500",
    ] {
        assert_eq!(
            bytes(text),
            klamm_explain::input::hex(text).unwrap(),
            "input must be parsed as plain hex: {text}"
        );
    }
}

#[test]
fn invalid_or_ambiguous_hex_dumps_and_byte_array_literals_are_rejected() {
    for (text, reason) in [
        ("0000: 00 0g 00", "line 1"),
        ("0000: 6261  ab", "same bytes as text"),
        ("0000 | 62 61 | ab", "same bytes as text"),
        ("0000 | 00 00 | 00 00", "same bytes as text"),
        ("0000 | 00 | .\n0002 | 00 | .", "line 2"),
        ("00000010 | 00 12 00 00", "'|'"),
        ("0000  00 ** **  .**", "--show-secrets"),
        ("0000: 00 01\n00z2: 02 03", "line 2"),
        ("0000: 00\n0000: 01", "second dump"),
        ("0000: 00\n*\nffffffff: 00", "64 MiB"),
        ("0000: 00\n*", "must follow"),
        ("0000000 00 00\n*\n0000020", "ambiguous"),
        ("0000000 000000 023400\n0000004", "od -A x -t x1"),
        ("[0, 256]", "element 2"),
        ("[-129]", "element 1"),
        ("[0, 010]", "element 2"),
        ("[0, 1", "unbalanced"),
        ("[0, 1] [2, 3]", "exactly one"),
        ("00 2b (43)", "outside"),
        ("<Buffer 00 01 ... 5 more bytes>", "abbreviated"),
        (r#"b"\0\03""#, "octal"),
        (r#""\0\1"..."#, "abbreviated"),
        ("000g", "'g'"),
    ] {
        let error = parse_or_base64(text).unwrap_err().to_string();
        assert!(
            error.contains(reason),
            "wrong parse error for {text}: {error}"
        );
    }
}

#[test]
fn parsing_random_text_as_hex_or_base64_yields_no_more_bytes_than_the_input() {
    let pieces: Vec<_> = "0000~0~00~a~x~: ~  ~\n~*~|~é~\\~\"~'~[~]~,~-~/~b~="
        .split('~')
        .collect();
    let mut random = fastrand::Rng::with_seed(2);
    for _ in 0..20_000 {
        let text: String = (0..random.usize(..12))
            .map(|_| *random.choice(&pieces).unwrap())
            .collect();
        if let Ok(parsed) = parse_or_base64(&text) {
            assert!(
                parsed.bytes.len() <= text.len() || text.contains('*'),
                "parsed bytes must not be longer than the text: {text}"
            );
        }
    }
}

#[test]
fn missing_size_prefix_of_a_request_is_not_confused_with_truncation() {
    let first = |bytes| {
        Stream::new(bytes, None, &Options::default())
            .next()
            .unwrap()
            .1
    };
    for key in apis() {
        for version in key.coded_versions().iter() {
            let api = ApiVersion { key, version };
            let frame = smallest_frame(api, Direction::Request).unwrap();
            assert!(
                !is_text(&frame) && !is_text(&frame[4..]),
                "{api}: binary frame was mistaken for text"
            );
            if first(frame.clone()).is_sound() {
                assert_eq!(
                    first(frame.slice(4..)).bytes,
                    frame,
                    "{api}: missing size prefix must be restored"
                );
            }
            for len in 1..frame.len() {
                assert!(
                    !first(frame.slice(..len)).is_sound(),
                    "{api}: truncation to {len} bytes was not detected"
                );
            }
        }
    }
}

#[test]
fn json_escapes_control_and_bidirectional_characters() {
    let id = "a\u{1b}\u{7f}\u{9b}\u{61c}\u{2028}\u{202e}\u{2066}z";
    let message = [&[0, 18, 0, 0, 0, 0, 0, 1, 0, id.len() as u8], id.as_bytes()].concat();
    let tree = decode::request(decode::with_size(&message), &Options::default());
    for (line, pointer) in [
        (json::decoded(&tree, None).to_string(), "/header/clientId"),
        (json::text_file(id), "/text"),
    ] {
        assert!(
            !line.contains(|c: char| id.contains(c) && !c.is_ascii_graphic()),
            "JSON contains an unescaped control or bidirectional character: {line}"
        );
        let value: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(value.pointer(pointer).unwrap(), id);
    }
}
