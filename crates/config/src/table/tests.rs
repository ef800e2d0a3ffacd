use super::*;

fn parse(kind: Kind, text: &str) -> Result<Value, String> {
    kind.parse(text)
}

#[test]
fn numeric_config_values_are_checked_against_their_range() {
    let int = Kind::Int { min: -1, max: 9 };
    assert_eq!(parse(int, " 9 "), Ok(Value::Int(9)));
    for text in ["10", "-2", "", "1.0", "0x1", "99999999999"] {
        assert_eq!(
            parse(int, text),
            Err("a whole number from -1 to 9".to_owned()),
            "config value {text} must be rejected with the allowed range"
        );
    }
    let long = Kind::Long {
        min: 0,
        max: i64::MAX,
    };
    assert_eq!(
        parse(long, "9223372036854775807"),
        Ok(Value::Long(i64::MAX))
    );
    let millis = Kind::Millis { min: 0, max: 10 };
    assert_eq!(
        parse(millis, "7"),
        Ok(Value::Duration(Duration::from_millis(7)))
    );
    assert_eq!(
        parse(millis, "7s"),
        Err("a whole number from 0 to 10 (milliseconds)".to_owned())
    );
}

#[test]
fn string_list_boolean_and_enum_config_values_are_parsed() {
    assert_eq!(
        parse(Kind::String, " a b "),
        Ok(Value::String("a b".to_owned()))
    );
    let list = Value::List(vec!["a".to_owned(), "b".to_owned()]);
    assert_eq!(parse(Kind::List, "a, b,,"), Ok(list));
    assert_eq!(parse(Kind::Bool, "TRUE"), Ok(Value::Bool(true)));
    assert_eq!(parse(Kind::Bool, "False"), Ok(Value::Bool(false)));
    assert_eq!(parse(Kind::Bool, "yes"), Err("true or false".to_owned()));
    assert_eq!(parse(Kind::Enum(&["A", "B"]), "b"), Ok(Value::Word("B")));
    assert_eq!(
        parse(Kind::Enum(&["A", "B"]), "c"),
        Err("one of A, B".to_owned())
    );
}

#[test]
fn secret_config_keys_are_recognized_by_name() {
    for key in [
        "ssl.key.password",
        "sasl.jaas.config",
        "ssl.keystore.key",
        "my.api.TOKEN",
    ] {
        assert!(is_secret(key), "{key} must be treated as a secret");
    }
    for key in ["ssl.keystore.location", "client.id"] {
        assert!(!is_secret(key), "{key} must not be treated as a secret");
    }
}

#[test]
fn invalid_config_error_omits_the_value_of_a_sensitive_config() {
    static TABLE: KeyTable = KeyTable {
        keys: &[Key {
            name: "my.secret",
            kind: Kind::Int { min: 0, max: 1 },
            default: None,
            doc: "A number that nobody may see.",
        }],
        unused: &[],
        silent: &[],
    };
    let properties = Properties::parse("f", "my.secret=hunter2").expect("properties should parse");
    let error = TABLE
        .read(&properties)
        .expect_err("invalid config should be rejected")
        .to_string();
    assert_eq!(
        error,
        "f:1: my.secret: the value must be a whole number from 0 to 1"
    );
}

#[test]
fn config_parse_errors_and_custom_validation_errors_are_reported_together() {
    static TABLE: KeyTable = KeyTable {
        keys: &[
            Key {
                name: "a.number",
                kind: Kind::Int { min: 0, max: 1 },
                default: Some("0"),
                doc: "A number.",
            },
            Key {
                name: "my.secret",
                kind: Kind::Password,
                default: None,
                doc: "What nobody may see.",
            },
        ],
        unused: &["idle."],
        silent: &["other", "others."],
    };
    let text = "my.secret=hunter2\nother=1\nothers.x=2\nidle.x=3\nothre=4\na.number=1\na.number=7";
    let properties = Properties::parse("f", text).expect("properties should parse");
    let mut reading = TABLE.begin(&properties);
    assert!(reading.has("a.number") && !reading.values().is_given("a.number"));
    assert_eq!(reading.values().int("a.number"), Some(0));
    reading.wrong("my.secret", "is short");
    reading.wrong("b.number", "is missing");
    let warnings: Vec<String> = reading
        .values()
        .warnings()
        .iter()
        .map(|w| w.to_string())
        .collect();
    let error = reading
        .finish()
        .expect_err("invalid config should be rejected")
        .to_string();
    expect_test::expect![[r#"
        f:7: a.number=7: the value must be a whole number from 0 to 1
        f:1: my.secret: is short
        f: b.number: is missing"#]]
    .assert_eq(&error);
    expect_test::expect![[r#"
        f:4: idle.x has no effect here: ignored
        f:5: othre is not a known key: ignored"#]]
    .assert_eq(&warnings.join("\n"));
}

#[test]
fn invalid_config_error_points_out_quotes_or_a_trailing_comment_in_the_value() {
    for (text, hint) in [("retries='3'", "quotes"), ("retries=3 # few", "comment")] {
        let properties = Properties::parse("f", text).unwrap();
        let error = crate::client_keys().read(&properties).unwrap_err();
        assert!(
            error.to_string().contains(hint),
            "error must point out the quotes or the trailing comment: {error}"
        );
    }
}

const RETENTION: KeyTable = KeyTable {
    keys: &[],
    unused: &[],
    silent: &["log.retention.ms"],
};

#[test]
fn warning_for_log_retention_days_suggests_log_retention_ms_and_states_its_unit() {
    let warning = RETENTION.no_such_key("log.retention.days");
    assert!(
        warning.contains("log.retention.ms, in milliseconds"),
        "warning must state the unit: {warning}"
    );
}

#[test]
fn config_error_hides_a_password_that_was_joined_to_the_previous_property_by_mistake() {
    for joint in [" ", "\\\n", " a=b "] {
        let text = format!("log.retention.ms=5{joint}ssl.key.password=hunter2");
        let properties = Properties::parse("file", &text).unwrap();
        let value = &properties.get("log.retention.ms").unwrap().value;
        let mut reading = RETENTION.begin(&properties);
        reading.wrong("log.retention.ms", format!("{value:?} is not a number"));
        let error = reading.finish().unwrap_err().to_string();
        assert!(
            error.contains("password=[hidden]") && !error.contains("hunter2"),
            "error must hide the password: {error}"
        );
    }
}

#[test]
fn invalid_config_error_explains_why_its_config_provider_reference_is_unresolved() {
    let mut properties = Properties::parse("file", "log.retention.ms=${env:X}").unwrap();
    let failed = Resolution::Failed("X is not set".into());
    properties
        .resolutions
        .insert("log.retention.ms".into(), failed);
    let mut reading = RETENTION.begin(&properties);
    reading.wrong("log.retention.ms", "not a number");
    let error = reading.finish().unwrap_err().to_string();
    assert!(
        error.contains("X is not set"),
        "error must name the unset variable: {error}"
    );
}
