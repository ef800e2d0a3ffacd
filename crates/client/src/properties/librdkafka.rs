//! Reads the syntax of librdkafka's client files.
//!
//! librdkafka has no file format, so kcat's decides: a value is the trimmed rest of its line, and a
//! backslash is literal unless it precedes `:` or `=`. `java.util.Properties` would drop a
//! password's backslashes, or join the next line to it.
//!
//! Every line of a file for librdkafka has that syntax. In a file for both clients, only
//! librdkafka's own keys do. Such lines are rewritten in Java's syntax, which keeps line numbers.

use std::collections::BTreeSet;

use klamm_config::{Properties, Warning};
use klamm_security::ClientSecurity;

use super::LoadError;
use crate::ServerAddress;

const BROKER_LIST: &str = "metadata.broker.list";
const SERVERS: &str = "bootstrap.servers";

const JAVA_PREFIXES: [&str; 4] = [
    "sasl.jaas.config",
    "ssl.keystore.key",
    "ssl.keystore.type",
    "ssl.truststore.",
];

/// Parses a client file, which may have the keys of librdkafka, of the Java client, or of both.
pub(super) fn parse(file: &str, text: &str) -> Result<Properties, LoadError> {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    let has_prefix = |prefix: &str| lines.clone().any(|it| it.trim_start().starts_with(prefix));
    let mut keys = lines.clone().filter_map(split).map(|(key, _)| key);
    let librdkafka_key = if JAVA_PREFIXES.into_iter().any(has_prefix) {
        None
    } else {
        keys.find(|key| identifies_librdkafka(key))
    };
    let is_for_librdkafka = librdkafka_key.is_some();
    let has_servers = has_prefix(SERVERS) || has_prefix("bootstrap.controllers");

    let mut java = String::new();
    for (line, number) in lines.clone().zip(1..) {
        java += &match split(line) {
            Some((BROKER_LIST, value)) if !has_servers => servers_line(value),
            Some((SERVERS, value)) if is_for_librdkafka => servers_line(value),
            Some((key, value)) if is_for_librdkafka || ClientSecurity::is_librdkafka_key(key) => {
                format!("{key}={}\n", to_java(value))
            }
            _ => match librdkafka_key {
                Some(key) if !is_blank_or_comment(line) => {
                    return Err(LoadError::LibrdkafkaSyntax {
                        file: file.to_owned(),
                        line: number,
                        key: key.to_owned(),
                    });
                }
                _ => format!("{line}\n"),
            },
        };
    }
    Ok(Properties::parse(file, &java)?)
}

/// In a file for Java, `sasl.mechanisms` is a common misspelling.
fn identifies_librdkafka(key: &str) -> bool {
    key == BROKER_LIST || (ClientSecurity::is_librdkafka_key(key) && key != "sasl.mechanisms")
}

fn is_blank_or_comment(line: &str) -> bool {
    (line.trim_ascii().chars().next()).is_none_or(|first| "#!".contains(first))
}

fn servers_line(list: &str) -> String {
    format!("{SERVERS}={}\n", to_java(&with_ports(list)))
}

/// Fails if the file's two server lists have no address in common.
pub(crate) fn require_same_servers(properties: &Properties) -> Result<(), String> {
    let Some((list, java)) = properties.get(BROKER_LIST).zip(properties.get(SERVERS)) else {
        return Ok(());
    };
    let addresses = |value: &str| {
        let servers = ServerAddress::parse_list(&with_ports(value)).unwrap_or_default();
        BTreeSet::from_iter(servers.iter().map(|it| it.to_string().to_lowercase()))
    };
    let own = addresses(&list.value);
    if own.is_empty() || !own.is_disjoint(&addresses(&java.value)) {
        return Ok(());
    }
    let place = format!("{}:{}", properties.file(), list.line);
    Err(format!(
        "{place}: {BROKER_LIST}: conflicts with {SERVERS}; remove one of them"
    ))
}

/// Warns where librdkafka would read the file's servers differently.
pub(crate) fn warn_of_servers(
    properties: &Properties,
    security: &ClientSecurity,
    warnings: &mut Vec<Warning>,
) {
    let Some(servers) = properties.get(SERVERS) else {
        return;
    };
    for unknown in warnings.iter_mut().filter(|it| it.key == BROKER_LIST) {
        unknown.what = format!("is ignored: klamm uses {SERVERS} instead");
    }
    if security.tls().is_none() && servers.value.to_ascii_lowercase().contains("ssl://") {
        warnings.push(Warning {
            file: properties.file().to_owned(),
            line: servers.line,
            key: servers.key.clone(),
            what: "has a prefix for TLS, but security.protocol does not enable TLS".to_owned(),
        });
    }
}

/// Adds librdkafka's default port to each bare host name of a list.
fn with_ports(list: &str) -> String {
    let is_host = |it: &str| {
        it.chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    };
    let servers = list.split(',').map(str::trim).map(|server| match server {
        host if !host.is_empty() && is_host(host) => format!("{host}:9092"),
        other => other.to_owned(),
    });
    Vec::from_iter(servers).join(",")
}

/// Splits a `KEY=VALUE` line whose key both syntaxes read alike.
fn split(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once('=')?;
    let key = key.trim_ascii();
    let is_special = |c: char| c.is_whitespace() || "#!:\\".contains(c);
    (!key.is_empty() && !key.contains(is_special)).then_some((key, value.trim_ascii()))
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
