use expect_test::{Expect, expect};

use super::*;

fn read(text: &str) -> Result<Values, ConfigError> {
    let properties = Properties::parse("client.properties", text).expect("properties should parse");
    read_client(&properties)
}

#[track_caller]
fn error(text: &str, expected: &Expect) {
    let error = read(text).expect_err("invalid client config should be rejected");
    expected.assert_eq(&error.to_string());
}

#[track_caller]
fn warnings(text: &str, expected: &Expect) {
    let values = read(text).expect("client config should be valid");
    let lines: Vec<_> = values.warnings().iter().map(ToString::to_string).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn every_invalid_client_config_value_is_reported_with_its_file_and_line() {
    error(
        "request.timeout.ms=30s\n\nretries=-1\nretry.backoff.ms=2147483648",
        &expect![[r#"
            client.properties:1: request.timeout.ms=30s: the value must be a whole number from 0 to 2147483647 (milliseconds)
            client.properties:3: retries=-1: the value must be a whole number from 0 to 2147483647
            client.properties:4: retry.backoff.ms=2147483648: the value must be a whole number from 0 to 2147483647 (milliseconds)"#]],
    );
    error(
        "default.api.timeout.ms=10000\nrequest.timeout.ms=10001",
        &expect![
            "client.properties:1: default.api.timeout.ms=10000: the value must be at least request.timeout.ms"
        ],
    );
    error(
        "bootstrap.servers=a:1\nbootstrap.controllers=b:2",
        &expect![
            "client.properties:2: bootstrap.controllers=b:2: bootstrap.servers is given too: keep one of them"
        ],
    );
}

#[test]
fn max_backoff_config_below_the_initial_backoff_causes_a_warning() {
    warnings(
        "retry.backoff.ms=10\nretry.backoff.max.ms=5\n\
         reconnect.backoff.ms=10\nreconnect.backoff.max.ms=5",
        &expect![[r#"
            client.properties:2: retry.backoff.max.ms is less than retry.backoff.ms, and replaces it
            client.properties:4: reconnect.backoff.max.ms is less than reconnect.backoff.ms, and replaces it"#]],
    );
}

#[test]
fn unknown_and_unused_client_config_keys_cause_one_warning_each() {
    warnings(
        "reqeust.timeout.ms=1\nreqeust.timeout.ms=2\nfoo=bar\nmetadata.max.age.ms=5\nmetrics.num.samples=2",
        &expect![[r#"
            client.properties:2: reqeust.timeout.ms is not a known key: ignored (did you mean request.timeout.ms?)
            client.properties:3: foo is not a known key: ignored
            client.properties:4: metadata.max.age.ms has no effect here: ignored
            client.properties:5: metrics.num.samples has no effect here: ignored"#]],
    );
}

#[test]
fn unknown_config_warning_hides_the_lines_of_a_pasted_private_key() {
    let line = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg/made+up";
    let text = format!("{line}A\n{line}B\nAQQg==\n-----END PRIVATE KEY-----\nfoo=1");
    let values = read_client(&Properties::parse("f", &text).unwrap()).unwrap();
    let warnings = values.warnings();
    let keys = Vec::from_iter(warnings.iter().map(|warning| &*warning.key));
    assert_eq!(keys, ["[hidden]", "-----END", "foo"]);
    assert!(warnings[0].what.contains("backslash"));
}
