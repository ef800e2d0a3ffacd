use expect_test::{Expect, expect};

use super::*;

fn read(text: &str) -> Result<(ClientSettings, Values), ConfigError> {
    let properties = Properties::parse("client.properties", text).expect("properties should parse");
    ClientSettings::read(&properties)
}

#[track_caller]
fn error(text: &str, expected: &Expect) {
    let error = read(text).expect_err("invalid client config should be rejected");
    expected.assert_eq(&error.to_string());
}

#[track_caller]
fn warnings(text: &str, expected: &Expect) {
    let (_, values) = read(text).expect("client config should be valid");
    let lines: Vec<_> = values.warnings().iter().map(ToString::to_string).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn client_config_defaults_match_apache_kafka() {
    let (settings, values) = read("").expect("client config should be valid");
    assert!(values.warnings().is_empty());
    expect![[r#"
        ClientSettings {
            bootstrap_servers: [],
            bootstrap_controllers: [],
            client_id: None,
            request_timeout: 30s,
            default_api_timeout: 60s,
            api_timeout_is_given: false,
            request_timeout_is_given: false,
            retries: 2147483647,
            retry_backoff: 100ms,
            retry_backoff_max: 1s,
            reconnect_backoff: 50ms,
            reconnect_backoff_max: 1s,
            connection_setup_timeout: 10s,
            security_protocol: Plaintext,
        }
    "#]]
    .assert_debug_eq(&settings);
}

#[test]
fn explicit_client_configs_override_the_defaults() {
    let text = "bootstrap.servers = a:1 , b:2\nclient.id=ops\nrequest.timeout.ms=1000\n\
        default.api.timeout.ms=2000 \nretries=3\nretry.backoff.ms=1\nretry.backoff.max.ms=2\n\
        reconnect.backoff.ms=3\nreconnect.backoff.max.ms=4\nsecurity.protocol=plaintext";
    let (settings, values) = read(text).expect("client config should be valid");
    assert!(values.warnings().is_empty());
    assert!(settings.api_timeout_is_given && settings.request_timeout_is_given);
    assert_eq!(settings.bootstrap_servers.len(), 2);
    assert_eq!(settings.client_id.as_deref(), Some("ops"));
    assert_eq!(settings.request_timeout, Duration::from_secs(1));
    assert_eq!(settings.default_api_timeout, Duration::from_secs(2));
    assert_eq!(settings.retries, 3);
    assert_eq!(settings.reconnect_backoff_max, Duration::from_millis(4));
}

#[test]
fn default_api_timeout_is_raised_to_a_longer_request_timeout() {
    let (settings, _) = read("request.timeout.ms=90000").expect("client config should be valid");
    assert_eq!(settings.default_api_timeout, Duration::from_secs(90));
}

#[test]
fn default_api_timeout_ms_may_be_lower_than_the_default_request_timeout_ms() {
    let (settings, _) =
        read("default.api.timeout.ms=20000").expect("client config should be valid");
    assert_eq!(settings.default_api_timeout, Duration::from_secs(20));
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
fn plaintext_only_client_settings_reject_other_security_protocols() {
    error(
        "client.id=x\nsecurity.protocol=SASL_SSL",
        &expect![
            "client.properties:2: security.protocol=SASL_SSL: ClientSettings supports only PLAINTEXT; use klamm_client::ClientBuilder"
        ],
    );
    error(
        "security.protocol=TLS",
        &expect![
            "client.properties:1: security.protocol=TLS: the value must be one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
        ],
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
fn plaintext_client_warns_about_ssl_and_sasl_configs_without_showing_their_values() {
    let text = "ssl.truststore.password=hunter2\nsasl.jaas.config=hunter2\nsasl.mechanism=PLAIN";
    warnings(
        text,
        &expect![[r#"
        client.properties:1: ssl.truststore.password is ignored: connections are PLAINTEXT
        client.properties:2: sasl.jaas.config is ignored: connections are PLAINTEXT
        client.properties:3: sasl.mechanism is ignored: connections are PLAINTEXT"#]],
    );
    let debug = format!("{:?}", read(text).expect("client config should be valid"));
    assert!(
        !debug.contains("hunter2"),
        "Debug output leaks a secret: {debug}"
    );
}

#[test]
fn unknown_config_warning_hides_the_lines_of_a_pasted_private_key() {
    let line = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg/made+up";
    let text = format!("{line}A\n{line}B\nAQQg==\n-----END PRIVATE KEY-----\nfoo=1");
    let (_, values) = ClientSettings::read(&Properties::parse("f", &text).unwrap()).unwrap();
    let warnings = values.warnings();
    let keys = Vec::from_iter(warnings.iter().map(|warning| &*warning.key));
    assert_eq!(keys, ["[hidden]", "-----END", "foo"]);
    assert!(warnings[0].what.contains("backslash"));
}
