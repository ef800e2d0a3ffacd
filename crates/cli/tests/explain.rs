use expect_test::expect;

use crate::support::{file, klamm, klamm_with_input};

#[tokio::test]
async fn explain_shows_request_and_response_sizes_and_hex_dumps_for_an_api() {
    let finished = klamm("explain ElectLeaders").await;
    assert_eq!((finished.code, finished.stderr.as_str()), (Some(0), ""));
    for text in [
        "ElectLeadersRequest v2: 29 bytes\n",
        "0000  00 00 00 19 00 2b 00 02  00 00 00 00 00 00 00 00  .....+..........\n",
        "ElectLeadersResponse v2: 28 bytes\n",
    ] {
        assert!(finished.stdout.contains(text), "{text}{finished}");
    }
    let by_key = klamm("explain 43 --version 2").await;
    assert_eq!(by_key.stdout, finished.stdout);
    let request = klamm("explain ElectLeaders --request").await;
    assert!(
        !request.stdout.contains("ElectLeadersResponse"),
        "{request}"
    );
}

#[tokio::test]
async fn explain_all_prints_one_json_line_per_protocol_message_version() {
    let finished = klamm("explain --all --output json").await;
    assert_eq!(finished.code, Some(0));
    let lines: Vec<serde_json::Value> = finished
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).expect("each line of explain output should be JSON"))
        .collect();
    assert_eq!(lines.len(), 618);
    for line in lines {
        let size = line["size"]
            .as_u64()
            .expect("JSON field `size` should be an integer");
        assert_eq!(
            line["hex"]
                .as_str()
                .expect("JSON field `hex` should be a string")
                .len() as u64,
            size * 2
        );
        assert_eq!(line["tree"]["length"], size);
    }
}

#[tokio::test]
async fn explain_decodes_protocol_messages_from_hex_base64_stdin_and_files() {
    let hex = "00000019002b0002000000000000000002010200000000000000000000";
    let shown = klamm(&format!("explain --hex {hex}")).await;
    assert_eq!(shown.code, Some(0), "{shown}");
    assert!(
        shown
            .stdout
            .starts_with("ElectLeadersRequest v2, correlation id 0: 29 bytes\n")
    );
    let from_input = klamm_with_input("explain --hex -", hex).await;
    assert_eq!(from_input.stdout, shown.stdout);
    let base64 = klamm("explain --base64 AAAAGQArAAIAAAAAAAAAAAIBAgAAAAAAAAAAAAA=").await;
    assert_eq!(base64.stdout, shown.stdout);
    let path = file(
        "request.bin",
        "\0\0\0\x0a\0\x12\0\0\0\0\0\x01\0\0\0\0\0\x0a\0\x12\0\0\0\0\0\x02\0\0",
    );
    let stream = klamm(&format!("explain --file {} --output json", path.display())).await;
    assert_eq!(stream.code, Some(0), "{stream}");
    let places: Vec<_> = stream
        .stdout
        .lines()
        .map(|line| {
            let line: serde_json::Value =
                serde_json::from_str(line).expect("each line of explain output should be JSON");
            (
                line["stream_offset"].as_u64(),
                line["correlation_id"].as_i64(),
            )
        })
        .collect();
    assert_eq!(places, [(Some(0), Some(1)), (Some(14), Some(2))]);
    let response = "explain --response --api ElectLeaders --version 2 --hex";
    let response = klamm(&format!(
        "{response} 00000018000000000000000000000002010200000000000001000000"
    ))
    .await;
    assert_eq!(response.code, Some(0), "{response}");
}

#[tokio::test]
async fn explain_reports_a_truncated_request_and_exits_with_code_1() {
    let finished = klamm("explain --hex 00000019002b000200000007000000000201").await;
    assert_eq!(finished.code, Some(1));
    let problems: Vec<_> = finished.stdout.lines().rev().take(2).collect();
    assert_eq!(
        problems,
        [
            "stopped: byte 0x0012, TopicPartitions[0].Partitions: varint is truncated",
            "broken: byte 0x0000: size prefix declares that 25 bytes follow, but only 14 are present",
        ]
    );
}

#[tokio::test]
async fn static_site_generator_overwrites_only_a_directory_that_it_generated() {
    let folder = std::env::temp_dir().join(format!("klamm-site-{}", std::process::id()));
    let site = folder.join("site");
    let command = format!("explain --site {}", site.display());
    let first = klamm(&command).await;
    assert_eq!(first.code, Some(0), "{first}");
    let path = site.join("apis/ElectLeaders.html");
    let page = std::fs::read_to_string(&path).expect("generated HTML page should be readable");
    assert!(page.contains("ElectLeadersRequest v2"));
    std::fs::write(&path, "changed").expect("failed to overwrite the generated HTML page");
    let second = klamm(&command).await;
    assert_eq!(second.stdout, first.stdout);
    assert_eq!(
        std::fs::read_to_string(&path).expect("generated HTML page should be readable"),
        page
    );
    // The parent directory has content that klamm did not generate.
    let taken = klamm(&format!("explain --site {}", folder.display())).await;
    assert_eq!(taken.code, Some(2), "{taken}");
    assert!(taken.stderr.contains("klamm did not generate"), "{taken}");
    std::fs::remove_dir_all(&folder).expect("failed to delete the temporary directory");
}

#[tokio::test]
async fn explain_command_usage_errors_suggest_how_to_fix_the_arguments() {
    let mut shown = String::new();
    for words in [
        "ElectLeader",
        "tests/explain.rs",
        "ElectLeaders --version 9",
        "ElectLeaders --diff 0 9",
        "LeaderAndIsr",
        "--error FROBNICATED",
        "--hex 0g",
        "--hex 00 --response",
        "--hex 00 --version 2",
        "--hex 00 --api ElectLeaders",
        "--file /nonexistent",
        "--list --errors",
    ] {
        let finished = klamm(&format!("explain {words}")).await;
        assert_eq!(
            (finished.code, finished.stdout.as_str()),
            (Some(2), ""),
            "explain {words} must exit with code 2 and empty stdout"
        );
        shown.push_str(&format!("$ klamm explain {words}\n{}\n", finished.stderr));
    }
    expect![[r#"
        $ klamm explain ElectLeader
        error: unknown API "ElectLeader"
          next step: did you mean ElectLeaders?

        $ klamm explain tests/explain.rs
        error: unknown API "tests/explain.rs"
          next step: to decode this path, use --file tests/explain.rs

        $ klamm explain ElectLeaders --version 9
        error: ElectLeaders (43) has no version 9
          next step: supported versions: 0-2

        $ klamm explain ElectLeaders --diff 0 9
        error: ElectLeaders (43) has no version 9
          next step: supported versions: 0-2

        $ klamm explain LeaderAndIsr
        error: LeaderAndIsr (4) is no longer supported
          cause: Apache Kafka removed it from the protocol in 4.0
          next step: list the APIs with klamm explain --list

        $ klamm explain --error FROBNICATED
        error: unknown error code or name "FROBNICATED"
          next step: list the error codes with klamm explain --errors

        $ klamm explain --hex 0g
        error: invalid --hex input
          cause: 'g' at character 2 is not a hexadecimal digit
          next step: pass hex digits, a hex dump or a byte array; use --file for binary data

        $ klamm explain --hex 00 --response
        error: --response needs --api
          cause: a response does not contain its API key or version
          next step: add --api, and --version unless it is the latest

        $ klamm explain --hex 00 --version 2
        error: --version needs --api
          cause: a request header already contains the version
          next step: remove --version, or add --api with --response or --body-only

        $ klamm explain --hex 00 --api ElectLeaders
        error: --api needs --response or --body-only
          cause: a request header already contains the API key
          next step: remove --api, or add one of these flags

        $ klamm explain --file /nonexistent
        error: failed to read /nonexistent
          cause: No such file or directory (os error 2)
          next step: check the path given with --file

        $ klamm explain --list --errors
        error: the argument '--list' cannot be used with '--errors'

        Usage: klamm explain <NAME|--all|--list|--errors|--error <ERROR>|--hex <HEX>|--base64 <BASE64>|--file <FILE>|--site <DIR>|--serve>

        For more information, try '--help'.

    "#]].assert_eq(&shown);
}

#[tokio::test]
async fn explain_html_output_is_a_standalone_page() {
    let page = klamm("explain ElectLeaders --version 1 --output html").await;
    assert_eq!(page.code, Some(0), "{page}");
    assert!(page.stdout.starts_with("<!DOCTYPE html>"));
    assert!(page.stdout.contains("ElectLeadersRequest v1"));
    let hex = "00000019002b000200000007000000000201";
    let broken = klamm(&format!("explain --hex {hex} --output html")).await;
    assert_eq!(broken.code, Some(1));
    assert!(broken.stdout.contains("varint is truncated"));
    let list = klamm("explain --list --output html").await;
    assert_eq!(list.code, Some(2), "{list}");
}

/// A capture of a real client.
pub(crate) const CAPTURE: &str = "../explain/tests/captures/java.pcap";

#[tokio::test]
async fn packet_capture_is_summarized_and_filtered() {
    let summary = klamm(&format!("explain --file {CAPTURE}")).await;
    assert_eq!((summary.code, summary.stderr.as_str()), (Some(0), ""));
    assert!(
        summary.stdout.contains("10 connections, 85 messages\n"),
        "{summary}"
    );
    let errors = klamm(&format!("explain --file {CAPTURE} --errors-only")).await;
    assert_eq!(errors.code, Some(0), "{errors}");
    assert!(
        errors.stdout.contains("ELECTION_NOT_NEEDED (84)"),
        "{errors}"
    );
    let chosen = klamm(&format!(
        "explain --file {CAPTURE} --api ElectLeaders --request --tree"
    ))
    .await;
    assert!(chosen.stdout.contains("ElectLeadersRequest v2"), "{chosen}");
    assert!(
        chosen
            .stdout
            .ends_with("1 of 85 messages, 10 connections\n"),
        "{chosen}"
    );
    let numbered = klamm(&format!(
        "explain --file {CAPTURE} --numbers 3..4 --output json"
    ))
    .await;
    let kinds: Vec<_> = numbered
        .stdout
        .lines()
        .map(|line| {
            let line: serde_json::Value =
                serde_json::from_str(line).expect("each line of explain output should be JSON");
            line["kind"].as_str().unwrap_or_default().to_owned()
        })
        .collect();
    assert_eq!(kinds[..2], ["request", "response"]);
    assert_eq!(kinds.last().map(String::as_str), Some("capture"));
}

#[tokio::test]
async fn explain_fails_on_a_truncated_pcap_file_or_on_misused_packet_capture_flags() {
    let bytes = std::fs::read(CAPTURE).expect("failed to read the pcap fixture");
    let path = std::env::temp_dir().join(format!("klamm-cut-{}.pcap", std::process::id()));
    std::fs::write(&path, &bytes[..20_000]).expect("failed to write the truncated capture");
    let cut = klamm(&format!("explain --file {}", path.display())).await;
    std::fs::remove_file(&path).expect("failed to delete the truncated pcap file");
    assert_eq!(cut.code, Some(1), "{cut}");
    assert!(cut.stdout.contains("6 connections, 36 messages\n"), "{cut}");
    for (words, text) in [
        (
            "--hex 00 --port 3",
            "error: --port applies only to captures\n  cause: the format of --hex is frames\n",
        ),
        (
            &*format!("--file {CAPTURE} --version 3 --api Fetch"),
            "error: --version cannot be used with a capture\n",
        ),
        (
            "--hex 0001020304 --as pcap",
            "error: --hex is not a packet capture\n",
        ),
        (
            "--hex 00 --numbers 3..1",
            "the end of the range must not be before its start",
        ),
    ] {
        let finished = klamm(&format!("explain {words}")).await;
        assert_eq!(finished.code, Some(2), "{finished}");
        assert!(finished.stderr.contains(text), "{words}: {finished}");
    }
}

#[tokio::test]
async fn response_without_its_flag_names_that_flag() {
    let heartbeat = "explain --hex 0000000a00000005000000000000";
    let failed = klamm(heartbeat).await;
    assert_eq!(failed.code, Some(1), "{failed}");
    assert!(failed.stderr.contains("--response and --api"), "{failed}");

    let decoded = klamm(&format!(
        "{heartbeat} --response --api Heartbeat --version 1"
    ))
    .await;
    assert_eq!((decoded.code, &*decoded.stderr), (Some(0), ""), "{decoded}");
}

#[tokio::test]
async fn response_that_passes_for_a_produce_request_names_the_flag() {
    let response = "0000001d00000007000000000000000206746f7069630200000000005400000000";
    let misread = klamm(&format!("explain --hex {response}")).await;
    assert_eq!(misread.code, Some(0), "{misread}");
    assert!(misread.stderr.contains("--response and --api"), "{misread}");

    let request = klamm("explain Produce --request --version 7").await;
    let decoded = klamm_with_input("explain --hex -", &request.stdout).await;
    assert_eq!((decoded.code, &*decoded.stderr), (Some(0), ""), "{decoded}");
}
