use expect_test::{expect, expect_file};
use klamm_explain::text::{self, Look};
use klamm_explain::{Direction, Options, RecordType, apis, decode, json, smallest_frame};
use klamm_protocol::{ApiKey, ApiVersion};

const ELECT_LEADERS: ApiVersion = ApiVersion {
    key: ApiKey::ELECT_LEADERS,
    version: 2,
};

fn request() -> klamm_explain::Tree {
    let frame = smallest_frame(ELECT_LEADERS, Direction::Request).unwrap();
    decode::request(frame, &Options::default())
}

#[test]
fn text_explanation_of_elect_leaders_matches_the_expected_output() {
    let page = text::page(ELECT_LEADERS, &Direction::BOTH, Look::default()).unwrap();
    expect_file!["../snapshots/elect-leaders.txt"].assert_eq(&page);
}

#[test]
fn json_explanation_of_elect_leaders_matches_the_expected_output() {
    let lines: Vec<String> = Direction::BOTH
        .iter()
        .map(|direction| json::smallest(ELECT_LEADERS, *direction).unwrap())
        .collect();
    expect_file!["../snapshots/elect-leaders.json"].assert_eq(&(lines.join("\n") + "\n"));
    let value: serde_json::Value = serde_json::from_str(&lines[0]).unwrap();
    assert_eq!(value["api_key"], 43);
    assert_eq!(
        (&value["name"], &value["kind"]),
        (&"ElectLeaders".into(), &"request".into())
    );
    assert_eq!(
        (&value["version"], &value["header_version"], &value["size"]),
        (&2.into(), &2.into(), &29.into())
    );
    assert_eq!(value["hex"].as_str().unwrap().len(), 58);
}

#[test]
fn text_explanation_of_a_produce_request_includes_the_record_batch_fields() {
    let api = ApiVersion {
        key: ApiKey::PRODUCE,
        version: 13,
    };
    let page = text::page(api, &[Direction::Request], Look::default()).unwrap();
    expect_file!["../snapshots/produce.txt"].assert_eq(&page);
}

#[test]
fn diff_between_two_api_versions_lists_the_schema_changes() {
    let text = text::changes(
        ApiKey::ELECT_LEADERS,
        (0, 2),
        &Direction::BOTH,
        Look::default(),
    )
    .unwrap();
    expect![[r#"
        ElectLeaders (43): version 0 to 2

        ElectLeadersRequest
        ~ header version 1 becomes 2
        ~ lengths become compact, structs end with tagged fields
        + ElectionType: int8
        ~ smallest instance: 29 bytes instead of 32

        ElectLeadersResponse
        ~ header version 0 becomes 1
        ~ lengths become compact, structs end with tagged fields
        + ErrorCode: int16
        ~ smallest instance: 28 bytes instead of 30
    "#]]
    .assert_eq(&text);
    let error = text::changes(
        ApiKey::ELECT_LEADERS,
        (0, 9),
        &Direction::BOTH,
        Look::default(),
    )
    .unwrap_err();
    assert_eq!(
        error.to_string(),
        "ElectLeaders (43) version 9 is not supported"
    );
}

#[test]
fn hex_dump_uses_different_colours_for_the_size_prefix_header_body_and_tagged_fields() {
    let look = Look {
        colour: true,
        width: None,
    };
    let text = text::layout(&request(), look).replace('\x1b', "^");
    expect![[r#"
        ^[33mframe 00-03^[0m, ^[36mheader 04-0d^[0m, ^[93mtagged fields 0e^[0m, ^[32mbody 0f-16^[0m, ^[93mtagged fields 17^[0m, ^[32mbody 18-1b^[0m, ^[93mtagged fields 1c^[0m
              ^[2m 0  1  2  3  4  5  6  7   8  9  A  B  C  D  E  F^[0m
        ^[2m0000^[0m  ^[33m00^[0m ^[33m00^[0m ^[33m00^[0m ^[33m19^[0m ^[36m00^[0m ^[36m2b^[0m ^[36m00^[0m ^[36m02^[0m  ^[36m00^[0m ^[36m00^[0m ^[36m00^[0m ^[36m00^[0m ^[36m00^[0m ^[36m00^[0m ^[93m00^[0m ^[32m00^[0m  ^[33m.^[0m^[33m.^[0m^[33m.^[0m^[33m.^[0m^[36m.^[0m^[36m+^[0m^[36m.^[0m^[36m.^[0m^[36m.^[0m^[36m.^[0m^[36m.^[0m^[36m.^[0m^[36m.^[0m^[36m.^[0m^[93m.^[0m^[32m.^[0m
        ^[2m0010^[0m  ^[32m02^[0m ^[32m01^[0m ^[32m02^[0m ^[32m00^[0m ^[32m00^[0m ^[32m00^[0m ^[32m00^[0m ^[93m00^[0m  ^[32m00^[0m ^[32m00^[0m ^[32m00^[0m ^[32m00^[0m ^[93m00^[0m           ^[32m.^[0m^[32m.^[0m^[32m.^[0m^[32m.^[0m^[32m.^[0m^[32m.^[0m^[32m.^[0m^[93m.^[0m^[32m.^[0m^[32m.^[0m^[32m.^[0m^[32m.^[0m^[93m.^[0m
    "#]].assert_eq(&text);
}

#[test]
fn compact_length_shows_its_wire_value_and_its_meaning() {
    let long_name = format!("02 c901 {} 01 00", "61".repeat(200));
    for (topics, shown) in [
        ("00", "Null is stored as 0."),
        ("01", "length 0 is stored as 1."),
        ("02 03c3a9 01 00", "length 1 is stored as 2."),
        ("02 03c3a9 01 00", "length 2 is stored as 3."),
        (&long_name, "length 200 is stored as 201."),
        // The name is truncated.
        ("02 7f", "length 126 is stored as 127."),
    ] {
        let body = klamm_explain::input::hex(&format!("00 {topics} 00000000 00")).unwrap();
        let options = Options::default();
        let tree = decode::body(body.into(), ELECT_LEADERS, Direction::Request, &options);

        let table = text::tree(&tree, Look::default());
        assert!(table.contains(shown), "{shown} is missing from\n{table}");
    }
}

#[test]
fn reference_fits_80_columns() {
    let look = Look {
        colour: false,
        width: Some(80),
    };
    let mut all = text::list(look) + &text::record_list(look) + &text::errors(look);
    for key in apis() {
        let range = key.coded_versions();
        for version in [range.min, range.max] {
            all += &text::page(ApiVersion { key, version }, &Direction::BOTH, look).unwrap();
        }
        all += &text::changes(key, (range.min, range.max), &Direction::BOTH, look).unwrap();
    }
    for kind in RecordType::all() {
        all += &text::record_page(kind, kind.value.valid_versions.max, look).unwrap();
    }
    let wide = Vec::from_iter(all.lines().filter(|line| line.chars().count() > 80));
    assert!(wide.is_empty(), "{wide:#?}");
}

#[test]
fn field_descriptions_wrap_on_narrow_terminals() {
    let text = [120, 80].map(|width| {
        let look = Look {
            colour: false,
            width: Some(width),
        };
        text::tree(&request(), look)
    });
    let text = text.join("\n");
    expect_file!["../snapshots/narrow.txt"].assert_eq(&text);
}

#[test]
fn text_output_for_a_truncated_frame_shows_where_decoding_stopped() {
    let frame = smallest_frame(ELECT_LEADERS, Direction::Request).unwrap();
    let tree = decode::request(frame.slice(..20), &Options::default());
    let text = text::decoded(&tree, Look::default());
    expect_file!["../snapshots/cut.txt"].assert_eq(&text);
}

#[test]
fn error_code_description_is_looked_up_by_number_or_name() {
    expect![[r#"
        ELECTION_NOT_NEEDED (84)
        The partition already has the requested leader.
        No action is needed: do not retry, although Kafka counts it as retriable.

        retriable         yes
        refresh metadata  yes
    "#]]
    .assert_eq(&text::error("84", Look::default()).unwrap());
    let by_name = text::error("election_not_needed", Look::default());
    assert_eq!(by_name, text::error("84", Look::default()));
    assert!(text::error("999", Look::default()).is_err());
    assert_eq!(text::errors(Look::default()).lines().count(), 139);
    assert_eq!(text::list(Look::default()).lines().count(), 96);
}

#[test]
fn error_is_looked_up_by_its_java_exception() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../protocol/facts/errors.tsv");
    let facts = std::fs::read_to_string(path).unwrap();

    for row in facts.lines().skip(1) {
        let cells: Vec<_> = row.split('\t').collect();
        let class = cells[2];
        let expected = json::error(cells[0]).ok().filter(|_| !class.is_empty());

        let logged = format!("org.apache.kafka.common.errors.{class}: It failed.");
        for text in [class, &logged] {
            assert_eq!(json::error(text).ok(), expected, "{text}");
        }
    }

    assert!(json::error("java.util.concurrent.TimeoutException").is_err());
}

/// Asserts that no count of one has a plural noun or verb, such as `1 bytes`.
fn assert_singular(text: &str) {
    let words: Vec<&str> = text
        .split_whitespace()
        .map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()))
        .collect();
    const MANY: [&str; 9] = [
        "bytes", "records", "batches", "entries", "messages", "packets", "nodes", "fields", "are",
    ];
    for pair in words.windows(2) {
        assert!(
            !(pair[0] == "1" && MANY.contains(&pair[1])),
            "output has a plural noun after a count of one: {text}"
        );
    }
    for three in words.windows(3) {
        let is_one = three[0] == "1" && three[1] == "byte";
        assert!(
            !(is_one && matches!(three[2], "are" | "follow")),
            "output has a plural verb after a count of one: {text}"
        );
    }
}

#[test]
fn output_uses_the_singular_for_a_count_of_one() {
    let limits = klamm_explain::Limits {
        nodes: 1,
        problems: 10,
        decompressed_bytes: 0,
    };
    let narrow = klamm_explain::Options {
        limits,
        ..Default::default()
    };
    let frame = klamm_explain::smallest_frame(ELECT_LEADERS, Direction::Request).unwrap();
    for size in [0u32, 1, 25] {
        for len in 0..frame.len() {
            let mut bytes = frame[..len].to_vec();
            bytes.splice(..4.min(len), size.to_be_bytes()[..4.min(len)].to_vec());
            for options in [Default::default(), narrow] {
                let tree = decode::request(bytes.clone().into(), &options);
                assert_singular(&text::decoded(&tree, Look::default()));
                assert_singular(&json::decoded(&tree, None).to_string());
            }
            let page = klamm_explain::html::decoded(bytes.into(), &Default::default());
            assert_singular(&page.html.replace('<', " <").replace('>', "> "));
        }
    }
    // Single-batch segments that declare one byte or one record, truncated or with an extra byte.
    let mut batch = klamm_explain::EMPTY_BATCH.to_vec();
    batch[60] = 1;
    let mut short = batch.clone();
    short[11] = 1;
    for bytes in [batch.clone(), short, [&batch[..], &[0]].concat()] {
        for len in 0..=bytes.len() {
            let ask = klamm_explain::html::Ask {
                form: Some(klamm_explain::input::Form::Log),
                ..Default::default()
            };
            let bytes = klamm_protocol::Bytes::copy_from_slice(&bytes[..len]);
            let mut cutter = klamm_explain::log::Cutter::default();
            cutter.feed(&bytes);
            while cutter.next_batch().is_some() {}
            if let Some(tail) = cutter.finish() {
                assert_singular(&text::log_tail(&tail, Look::default()));
            }
            let page = klamm_explain::html::decoded(bytes, &ask);
            assert_singular(&page.html.replace('<', " <").replace('>', "> "));
        }
    }
    for count in [0, 1, 2] {
        for rest in [&[][..], &[0], &[1]] {
            assert_singular(&text::index_end(count, rest, Look::default()));
        }
        assert_singular(&text::log_total(
            count as u64,
            count as u64,
            1,
            1,
            Look::default(),
        ));
    }
}
