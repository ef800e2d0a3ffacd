use crate::explain::CAPTURE;
use crate::support::{file, klamm};

#[tokio::test]
async fn schemas_are_printed_as_json() {
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    let request = klamm("explain ElectPreferredLeaders --request --schema").await;
    assert_eq!(parse(&request.stdout)["fields"][0]["name"], "ElectionType");
    let named = klamm("explain ElectLeadersRequest --schema").await;
    assert_eq!(named.stdout, request.stdout);
    for (subject, expected) in [
        ("43", ["ElectLeadersRequest", "ElectLeadersResponse"]),
        (
            "OffsetCommitValue",
            ["OffsetCommitKey", "OffsetCommitValue"],
        ),
    ] {
        let finished = klamm(&format!("explain {subject} --schema --json")).await;
        let names = finished.stdout.lines().map(|it| parse(it)["name"].take());
        assert_eq!(Vec::from_iter(names), expected, "{finished}");
    }
}

#[tokio::test]
async fn explain_rejects_flags_that_do_not_apply_to_the_input_or_output_format() {
    let empty = file("00000000000000000000.log", "");
    let log = empty.display();
    let folder = std::env::temp_dir();
    let folder = folder.display();
    for (words, text) in [
        ("--list --request".to_owned(), "cannot be used with"),
        ("--list --schema".to_owned(), "cannot be used with"),
        ("43 --schema --version 1".to_owned(), "cannot be used with"),
        ("43 --schema -o html".to_owned(), "cannot be used with"),
        ("--errors --response".to_owned(), "cannot be used with"),
        ("--error 84 --request".to_owned(), "cannot be used with"),
        (
            format!("--file {CAPTURE} --summary --errors-only"),
            "cannot be used with",
        ),
        (
            format!("--file {CAPTURE} --summary --api Fetch"),
            "cannot be used with",
        ),
        (
            format!("--file {CAPTURE} --from-offset 3"),
            "error: --from-offset applies only to logs\n",
        ),
        (
            "--hex 00 --as frames --type TopicRecord".to_owned(),
            "error: --type applies only to logs\n  cause: the format of --hex is frames\n",
        ),
        (
            format!("--file {log} --errors-only"),
            "error: --errors-only applies only to captures\n",
        ),
        (
            format!("--file {folder} --connection 3"),
            "error: --connection cannot be used with a directory\n",
        ),
        (
            format!("--file {folder} --as log"),
            "error: --as cannot be used with a directory\n",
        ),
        (
            format!("--file {folder} --output html"),
            "error: --output html requires a single file\n",
        ),
        (
            format!("--file {CAPTURE} --output html --errors-only"),
            "error: --errors-only cannot be used with --output html\n",
        ),
        (
            format!("--file {CAPTURE} --output html --api Fetch"),
            "error: --api cannot be used with --output html\n",
        ),
        (
            format!("--file {log} --output html --to-offset 3"),
            "error: --to-offset cannot be used with --output html\n",
        ),
        (
            "ElectLeaders --tree".to_owned(),
            "error: --tree requires input to decode\n  cause: no input was given\n",
        ),
        (
            "--list --api Fetch".to_owned(),
            "error: --api requires input to decode\n",
        ),
        (
            "--serve --topic orders".to_owned(),
            "error: --topic requires input to decode\n",
        ),
        (
            "--errors --port 3".to_owned(),
            "error: --port requires input to decode\n",
        ),
        (
            "--hex 00000000 --as pcap".to_owned(),
            "error: --hex is not a packet capture\n",
        ),
        (
            "TopicRecord --output html".to_owned(),
            "cause: TopicRecord is a record type\n",
        ),
    ] {
        let finished = klamm(&format!("explain {words}")).await;
        assert_eq!(
            (finished.code, finished.stdout.as_str()),
            (Some(2), ""),
            "{words}: {finished}"
        );
        assert!(finished.stderr.contains(text), "{words}: {finished}");
    }
}

#[tokio::test]
async fn explain_with_the_to_offset_flag_stops_decoding_the_log_at_that_offset() {
    let log = log_of(4);
    for to in 0..4 {
        for form in ["--tree", "--output text", "--output json"] {
            let words = format!("explain --as log --hex {log} --to-offset {to} {form}");
            let finished = klamm(&words).await;
            assert_eq!(finished.code, Some(0), "{finished}");
            let end = finished.stdout.lines().last().unwrap_or_default();
            let said = match form {
                "--output json" => format!("{{\"batches\":{},", to + 1),
                _ => format!("0 records in {} batch", to + 1),
            };
            assert!(end.starts_with(&said), "{finished}");
            assert!(end.contains(&format!("{}", 61 * (to + 1))), "{finished}");
        }
    }
    let words = format!("explain --as log --hex {log} --from-offset 3 --to-offset 2");
    let finished = klamm(&words).await;
    assert_eq!(finished.code, Some(2), "{finished}");
}

/// A segment of empty batches, as hexadecimal digits.
pub(crate) fn log_of(batches: u64) -> String {
    let batch = format!(
        "00000031ffffffff023830a8fa000000000000{}00000000",
        "f".repeat(2 * (8 + 8 + 8 + 2 + 4))
    );
    let offsets = 0..batches;
    offsets.map(|base| format!("{base:016x}{batch}")).collect()
}

/// A `__consumer_offsets` batch, in hex.
const OF_A_GROUP: &str = concat!(
    "00000000000000000000005b0000000002039d1ea0000000000000000001a22a06a407000001",
    "a22a06a407ffffffffffffffffffff000000000000000152000000160002000762696c6c696e",
    "67300003000000000000ffffffff000001a22a06a3900000000000",
);

#[tokio::test]
async fn topic_flag_enables_decoding_of_consumer_offsets_records_in_every_output_format() {
    for form in ["--output text", "--output json", "--output html", "--tree"] {
        let words = format!("explain --as log --hex {OF_A_GROUP} {form}");
        let opaque = klamm(&words).await;
        let opened = klamm(&format!("{words} --topic __consumer_offsets")).await;
        assert_eq!((opaque.code, opened.code), (Some(0), Some(0)), "{opened}");
        assert!(!opaque.stdout.contains("GroupMetadata"), "{opaque}");
        assert!(opened.stdout.contains("GroupMetadata"), "{opened}");
    }
}
