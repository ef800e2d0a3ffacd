use super::super::{GROUP_KEYS, TOPIC_KEYS, row};
use super::*;

const INTRODUCTION: &str = "\
# Configuration keys

<!-- Generated from crates/metadata/facts/node-configs.tsv: UPDATE_EXPECT=1 cargo test -p klamm-metadata reference -->

These are the keys of `server.properties` that have an effect; a node warns about any other.
[Configuration](configuration.md) explains precedence, errors and warnings.
The update mode says where a dynamic value may be stored. klamm's nodes apply dynamic values only of topic defaults, connection limits,
key stores and trust stores; they read the other keys from the file, at startup.
";

const TABLE_HEAD: &str = "\
| Key | Type | Default | Valid values | Update mode | Roles | Description |
| --- | --- | --- | --- | --- | --- | --- |
";

const SECTIONS: [(&[Support], &str); 4] = [
    (&[Support::Applied], "Node settings"),
    (
        &[Support::Topic],
        "Topic defaults\n\nA topic inherits these unless it sets \
         [its own config](configuration.md#topic-keys).",
    ),
    (
        &[Support::Security],
        "TLS and SASL\n\n[The guide](node-security.md) lists the ones that klamm \
         supports, and the one default that differs from Kafka's. A node warns about each \
         key that it does not use.",
    ),
    (
        &[Support::Refused],
        "Refused keys\n\nA node does not start if one of these has a value.",
    ),
];

fn range(key: &NodeKey) -> String {
    match key.check {
        Check::AtLeast(min) => format!("{min} or more"),
        Check::Between(min, max) => format!("{min} to {max}"),
        Check::RetentionTime => "not 0; negative is unlimited".to_owned(),
        Check::GzipLevel => "-1, or 1 to 9".to_owned(),
        Check::OneOf(words) | Check::ItemsOf(words) => format!("`{}`", words.join("`, `")),
        _ => String::new(),
    }
}

fn reference_row(key: &NodeKey) -> String {
    let name = key.name;
    let kind = key.kind.name().to_lowercase();
    let default = match key.default {
        None => String::new(),
        Some("") => "empty".to_owned(),
        Some(default) => format!("`{default}`"),
    };
    let mode = match key.mode {
        UpdateMode::ReadOnly => "read-only",
        UpdateMode::PerListener => "per-listener",
        UpdateMode::PerBroker => "per-broker",
        UpdateMode::ClusterWide => "cluster-wide",
    };
    let roles = format!("{:?}", key.roles).to_lowercase();
    let description = match inheriting_topic_key(name) {
        Some(topic) if key.description.is_empty() => format!("Default of `{}`.", topic.name),
        _ => key.description.to_owned(),
    };
    let range = range(key);
    format!("| `{name}` | {kind} | {default} | {range} | {mode} | {roles} | {description} |\n")
}

#[test]
fn config_reference_page_matches_the_config_key_table() {
    let mut page = INTRODUCTION.to_owned();
    for (supports, heading) in SECTIONS {
        page += &format!("\n## {heading}\n\n");
        let keys = node_keys().iter();
        let keys = keys.filter(|key| supports.contains(&key.support));
        if matches!(supports, [Support::Applied | Support::Topic]) {
            page += TABLE_HEAD;
            page.extend(keys.map(reference_row));
        } else {
            page += &Vec::from_iter(keys.map(|key| format!("`{}`", key.name))).join(",\n");
            page += "\n";
        }
    }
    expect_test::expect_file!["../../../../../docs/nodes/configuration-keys.md"].assert_eq(&page);
}

#[test]
fn node_config_keys_are_sorted_and_unique() {
    for pair in node_keys().windows(2) {
        assert!(
            pair[0].name < pair[1].name,
            "config key {} is out of order or duplicated",
            pair[1].name
        );
    }
}

#[test]
fn server_config_keys_have_valid_defaults_descriptions_and_types() {
    for key in node_keys() {
        let name = key.name;
        if let Some(default) = key.default.filter(|_| !key.has(Flag::Optional)) {
            let parsed = row(name, key.kind, "", key.check, &[]).parse(default);
            assert!(
                parsed.is_ok(),
                "the default value must be valid: {parsed:?}"
            );
        }
        match key.support {
            Support::Applied => assert!(
                key.description.ends_with('.'),
                "the description of {name} must end with a period"
            ),
            Support::Topic => assert!(
                inheriting_topic_key(name).is_some(),
                "broker config {name} must be the synonym of a topic config"
            ),
            _ => {}
        }
        if key.has(Flag::Millis) {
            assert_eq!(
                key.kind,
                ConfigType::Int,
                "millisecond config {name} must have type INT"
            );
            assert!(
                *key.bounds().start() >= 0,
                "millisecond config {name} must not allow negative values"
            );
        }
    }
}

#[test]
fn topic_and_group_config_defaults_match_their_broker_synonyms() {
    for key in TOPIC_KEYS.iter().chain(GROUP_KEYS) {
        let mut synonyms = key.synonyms.iter();
        let inherited = synonyms.find_map(|it| Some(it.convert(node_key(it.name)?.default?)));
        if let Some(inherited) = inherited {
            assert_eq!(
                key.default,
                Some(&*inherited),
                "the default of {} must equal that of its broker synonym",
                key.name
            );
        }
    }
}

#[test]
fn malformed_config_key_table_rows_are_rejected() {
    const ROW: &str = "a\tINT\t1\t0..\tread-only\tboth\tapplied\tmillis\tText.";
    assert!(parse_row(ROW).is_some());
    for cell in [
        "INT",
        "0..",
        "read-only",
        "both",
        "applied",
        "millis",
        "\tText.",
    ] {
        assert!(
            parse_row(ROW.replace(cell, "x").leak()).is_none(),
            "a row with a corrupted '{cell}' column must be rejected"
        );
    }
}
