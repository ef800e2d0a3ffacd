use crate::explain::CAPTURE;
use crate::explain_flags::log_of;
use crate::support::{file, klamm, klamm_with_input};

const DUMP: &str = "0000   00 00 00 0a 00 12 00 00\n0008   00 00 00 07 00 00\n";

#[tokio::test]
async fn hex_and_base64_input_files_are_parsed_in_utf8_and_utf16() {
    let expected = klamm("explain --hex 0000000a00120000000000070000").await;
    let with_bom = format!("\u{feff}{DUMP}");
    assert_eq!(
        klamm_with_input("explain --hex -", &with_bom).await.stdout,
        expected.stdout
    );
    let path = file("explain-dump.txt", "");
    for text in [DUMP, &with_bom, "AAAACgASAAAAAAAHAAA=\n"] {
        let marked = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'));
        for bytes in [
            text.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            std::fs::write(&*path, bytes).expect("failed to write the input file");
            let finished = klamm(&format!("explain --file {}", path.display())).await;
            assert_eq!(
                (finished.code, &finished.stdout),
                (Some(0), &expected.stdout),
                "{finished}"
            );
        }
    }
    let gap = klamm_with_input("explain --file -", &DUMP.replace("0008", "0010")).await;
    assert!(
        gap.code == Some(1) && gap.stderr.contains("line 2"),
        "{gap}"
    );
}

#[tokio::test]
async fn explain_flags_override_auto_detection_of_the_input_format() {
    // This body starts like a record batch.
    let body = format!("00000000000000000010{}", "00".repeat(16));
    // A batch beyond offset 2^32 starts like a frame.
    let batch = format!("00000001{}", &log_of(1)[8..]);
    let heartbeat = "--response --api Heartbeat --version 0 --hex 000000c80000";
    for (flags, code, expected) in [
        (
            format!("--response --api SyncGroup --version 1 --body-only --hex {body}"),
            0,
            "SyncGroupResponse v1: 26 bytes",
        ),
        (format!("--topic orders --hex {batch}"), 0, "batch"),
        (heartbeat.to_owned(), 1, "use --no-size"),
        (
            format!("{heartbeat} --no-size"),
            0,
            "HeartbeatResponse v0, correlation id 200",
        ),
    ] {
        for output in ["text", "html"] {
            let finished = klamm(&format!("explain {flags} --output {output}")).await;
            assert_eq!(finished.code, Some(code), "{finished}");
            assert!(finished.stdout.contains(expected), "{finished}");
        }
    }
}

#[cfg(unix)]
#[tokio::test]
async fn endless_log_file_is_rejected_at_the_size_limit() {
    let finished = klamm("explain --file /dev/zero --as log").await;
    assert_eq!(finished.code, Some(1), "{finished}");
    assert!(finished.stderr.contains("more than 2 GiB"), "{finished}");
}

#[tokio::test]
async fn file_without_kafka_messages_fails_with_its_cause() {
    let capture = std::fs::read(CAPTURE).expect("failed to read the pcap fixture");
    let netmon = [&b"GMBU\0\x02\x01\0"[..], &[0; 100]].concat();
    let path = file("explain-other-format", "");
    for (bytes, flags, message) in [
        (&netmon[..], "", "has an unknown format"),
        (&netmon, "--output html", "has an unknown format"),
        (&netmon, "--as frames", "If the input is a response"),
        (&capture[..24], "", "cause: the capture has no packets"),
        (&capture, "--port 1 --messages", "other ports: 237 packets"),
    ] {
        std::fs::write(&*path, bytes).expect("failed to write the input file");

        let finished = klamm(&format!("explain --file {} {flags}", path.display())).await;

        assert_eq!(finished.code, Some(1), "{finished}");
        assert!(finished.stderr.contains(message), "{finished}");
    }
}
