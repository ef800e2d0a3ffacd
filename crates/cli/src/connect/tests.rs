use expect_test::{Expect, expect};

use super::*;

fn join(args: &ConnectionArgs, text: &str) -> Result<(Target, Vec<String>), Problem> {
    let properties =
        Properties::parse("client.properties", text).expect("client properties should parse");
    let target = Target::merge(args, &properties, None, true)?;
    let warnings = target
        .client
        .warnings
        .iter()
        .map(ToString::to_string)
        .collect();
    Ok((target, warnings))
}

fn server(list: &str) -> ConnectionArgs {
    ConnectionArgs {
        bootstrap_server: Some(list.to_owned()),
        ..ConnectionArgs::default()
    }
}

#[track_caller]
fn refused(args: &ConnectionArgs, text: &str, expected: &Expect) {
    let problem = join(args, text).expect_err("invalid connection settings should be rejected");
    assert_eq!(problem.exit(), crate::ui::exit::Exit::Misuse);
    expected.assert_eq(&problem.to_string());
}

#[test]
fn command_line_flags_override_the_client_properties_file() {
    let text = "bootstrap.servers=file:1\ndefault.api.timeout.ms=45000\nclient.id=ops";
    let (target, warnings) =
        join(&server("flag:2"), text).expect("connection settings should be valid");
    assert!(warnings.is_empty());
    let expected = Bootstrap::Brokers(vec![ServerAddress::new("flag", 2)]);
    assert_eq!(target.client.config.bootstrap, expected);
    assert_eq!(target.timeout(), Duration::from_secs(45));
    assert_eq!(target.client.config.client_id.as_deref(), Some("ops"));

    let args = ConnectionArgs {
        timeout: Some(Duration::from_secs(1)),
        ..ConnectionArgs::default()
    };
    let (target, _) = join(&args, text).expect("connection settings should be valid");
    let expected = Bootstrap::Brokers(vec![ServerAddress::new("file", 1)]);
    assert_eq!(target.client.config.bootstrap, expected);
    assert_eq!(target.timeout(), Duration::from_secs(1));
}

#[test]
fn default_client_timeouts_match_apache_kafka() {
    let (target, _) = join(&server("a:1"), "").expect("connection settings should be valid");
    assert_eq!(target.timeout(), Duration::from_secs(30));
    assert_eq!(
        target.client.config.request_timeout,
        Duration::from_secs(15)
    );
    let (target, _) = join(&server("a:1"), "request.timeout.ms=60000")
        .expect("connection settings should be valid");
    assert_eq!(target.timeout(), Duration::from_secs(60));
}

#[test]
fn bootstrap_controllers_are_read_from_flag_or_file() {
    let args = ConnectionArgs {
        bootstrap_controller: Some("c:1".to_owned()),
        ..ConnectionArgs::default()
    };
    assert!(
        join(&args, "bootstrap.servers=a:1")
            .expect("connection settings should be valid")
            .0
            .is_controllers()
    );
    let file = join(&ConnectionArgs::default(), "bootstrap.controllers=c:1");
    assert!(
        file.expect("connection settings should be valid")
            .0
            .is_controllers()
    );
}

#[test]
fn command_line_overrides_the_bootstrap_environment_variable() {
    let file_flag = ConnectionArgs {
        command_config: Some("client.properties".into()),
        ..ConnectionArgs::default()
    };
    for (args, text, host) in [
        (&server("flag:1"), "", "flag"),
        (&file_flag, "bootstrap.servers=file:1", "file"),
        (&file_flag, "", "variable"),
        (
            &ConnectionArgs::default(),
            "bootstrap.servers=file:1",
            "variable",
        ),
    ] {
        let properties =
            Properties::parse("client.properties", text).expect("client properties should parse");
        let target = Target::merge(args, &properties, Some("variable:1"), true)
            .expect("connection settings should be valid");
        assert_eq!(target.client.config.bootstrap.servers()[0].host(), host);
    }
}

#[test]
fn unknown_and_unused_client_properties_produce_warnings() {
    let (_, warnings) = join(&server("a:1"), "foo=1\nssl.key.password=hunter2")
        .expect("connection settings should be valid");
    expect![[r#"
        client.properties:1: foo is not a known key: ignored
        client.properties:2: ssl.key.password is ignored: connections are PLAINTEXT"#]]
    .assert_eq(&warnings.join("\n"));
}

#[test]
fn every_client_config_key_is_documented() {
    let text = include_str!("../../../../docs/reference/klamm-elect.md");
    for key in klamm_config::client_keys().keys {
        assert!(
            text.contains(&format!("`{}`", key.name)),
            "config key {} is not documented",
            key.name
        );
    }
}

#[test]
fn invalid_connection_settings_are_usage_errors() {
    let none = ConnectionArgs::default();
    refused(
        &none,
        "",
        &expect![[r#"
        error: no bootstrap server specified
          next step: use --bootstrap-server host:port, export KLAMM_BOOTSTRAP_SERVER, or set bootstrap.servers in --command-config"#]],
    );
    refused(
        &server("kafka"),
        "",
        &expect![[
            r#"error: --bootstrap-server: "kafka" is not a server address: the port is missing; write host:port, such as localhost:9092 or [::1]:9092"#
        ]],
    );
    refused(
        &server(","),
        "",
        &expect![[
            r#"error: --bootstrap-server: "," is not a server address: it names no server; write host:port, such as localhost:9092 or [::1]:9092"#
        ]],
    );
    refused(
        &none,
        "\nbootstrap.servers=a:99999",
        &expect![[
            r#"error: client.properties:2: bootstrap.servers: "a:99999" is not a server address: the port is not a number from 1 to 65535; write host:port, such as localhost:9092 or [::1]:9092"#
        ]],
    );
    refused(
        &server("a:1"),
        "security.protocol=TLS",
        &expect![[r#"
        error: invalid client configuration
          cause: client.properties:1: security.protocol=TLS: the value must be one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"#]],
    );
    refused(
        &server("a:1"),
        "retries=many\nrequest.timeout.ms=x",
        &expect![[r#"
            error: invalid client configuration
              cause: client.properties:1: retries=many: the value must be a whole number from 0 to 2147483647
                client.properties:2: request.timeout.ms=x: the value must be a whole number from 0 to 2147483647 (milliseconds)"#]],
    );
}
