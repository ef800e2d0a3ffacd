//! Reads the syntax of librdkafka's client files.
//!
//! librdkafka has no file format, so kcat's decides: a value is the trimmed rest of its line, and a
//! backslash is literal unless it precedes `:` or `=`. `java.util.Properties` would drop a
//! password's backslashes, or join the next line to it.
//!
//! The lines of librdkafka's keys are rewritten in Java's syntax, so line numbers stay the same.

use klamm_config::{ConfigError, Problem, Properties};
use klamm_security::ClientSecurity;

use super::LoadError;

const BROKER_LIST: &str = "metadata.broker.list";
const SERVERS: &str = "bootstrap.servers";

/// The keys that both clients have. The file's other keys decide their syntax.
const SHARED_KEYS: [&str; 3] = [
    "ssl.key.password",
    "ssl.keystore.location",
    "ssl.keystore.password",
];
const JAVA_PREFIXES: [&str; 4] = [
    "sasl.jaas.config",
    "ssl.keystore.key",
    "ssl.keystore.type",
    "ssl.truststore.",
];

/// Parses a client file, which may have the keys of librdkafka, of the Java client, or of both.
pub(super) fn parse(file: &str, text: &str) -> Result<Properties, LoadError> {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    let mut keys = lines.clone().filter_map(split).map(|(key, _)| key);
    let has_prefix = |prefix: &str| lines.clone().any(|it| it.trim_start().starts_with(prefix));
    let is_for_librdkafka =
        keys.any(ClientSecurity::is_librdkafka_key) && !JAVA_PREFIXES.into_iter().any(has_prefix);
    let is_literal = |key| {
        ClientSecurity::is_librdkafka_key(key) || (is_for_librdkafka && SHARED_KEYS.contains(&key))
    };
    let has_servers = has_prefix(SERVERS) || has_prefix("bootstrap.controllers");

    let java = lines.clone().map(|line| match split(line) {
        Some((BROKER_LIST, value)) if !has_servers => format!("{SERVERS}={value}\n"),
        Some((key, value)) if is_literal(key) => format!("{key}={}\n", to_java(value)),
        _ => format!("{line}\n"),
    });
    without_broker_list(&Properties::parse(file, &String::from_iter(java))?)
}

/// Fails if the file names other servers for librdkafka than for the Java client.
fn without_broker_list(properties: &Properties) -> Result<Properties, LoadError> {
    let java = properties
        .get(SERVERS)
        .or(properties.get("bootstrap.controllers"));
    let Some((list, java)) = properties.get(BROKER_LIST).zip(java) else {
        return Ok(properties.clone());
    };
    if list.value.trim() == java.value.trim() {
        return Ok(properties.filtered(|entry| entry.key != BROKER_LIST));
    }
    Err(LoadError::Conflict(ConfigError::Problems(vec![Problem {
        file: properties.file().to_owned(),
        line: Some(list.line),
        key: list.key.clone(),
        value: None,
        what: format!("conflicts with {}; remove one of them", java.key),
    }])))
}

fn split(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once('=')?;
    Some((key.trim_ascii(), value.trim_ascii()))
}

fn to_java(value: &str) -> String {
    let mut java = String::new();
    for c in value.chars() {
        match c {
            '\\' => java.push('\\'),
            ':' | '=' => java.truncate(java.trim_end_matches('\\').len()),
            _ => {}
        }
        java.push(c);
    }
    java
}
