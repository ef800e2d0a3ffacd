//! Changes of a listener's security.

use klamm_plan::{Expectations, Hazard, NodeProfile};

use crate::change::{expect, profile};

const MAP: &str = "listener.security.protocol.map";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const AUTH: &str = "ssl.client.auth";
const OWN_MECHANISMS: &str = "listener.name.a.sasl.enabled.mechanisms";
const OWN_AUTH: &str = "listener.name.a.ssl.client.auth";

/// Parses the listeners with their protocols, and then further settings with abbreviated keys.
fn node(words: &str) -> NodeProfile {
    let (protocols, settings) = words.split_once(' ').unwrap_or((words, ""));
    let listeners: Vec<_> = protocols
        .split(',')
        .map(|entry| format!("{}://:1", entry.split(':').next().unwrap()))
        .collect();
    let settings = settings
        .replace("a.", "listener.name.a.")
        .replace("b.", "listener.name.b.")
        .replace("sasl=", "sasl.enabled.mechanisms=")
        .replace("auth=", "ssl.client.auth=");

    profile(&format!(
        "default:{MECHANISMS}=GSSAPI default:{AUTH}=none controller.listener.names=C \
         listeners={} {MAP}={protocols} {settings}",
        listeners.join(",")
    ))
}

#[test]
fn changed_security_of_a_listener_stops_a_roll_until_its_key_is_expected() {
    for (before, after, key) in [
        ("A:SASL_PLAINTEXT", "A:PLAINTEXT", MAP),
        ("A:PLAINTEXT", "a:ssl", MAP),
        ("A:SSL", "A:SASL_SSL,B:SSL", MAP),
        ("A:SSL,C", "A:SSL,C:SSL", MAP),
        ("A:SASL_SSL", "A:SASL_SSL sasl=PLAIN", MECHANISMS),
        ("A:SASL_SSL sasl=X,Y", "A:SASL_SSL sasl=Y", MECHANISMS),
        ("A:SASL_SSL sasl=PLAIN", "A:SASL_SSL sasl=plain", MECHANISMS),
        ("a:SASL_SSL a.sasl=X", "A:SASL_SSL a.sasl=x", OWN_MECHANISMS),
        ("A:SASL_SSL", "A:SASL_SSL a.sasl=X", OWN_MECHANISMS),
        ("A:SASL_SSL a.sasl=X", "A:SASL_SSL", OWN_MECHANISMS),
        ("A:SSL", "A:SSL auth=required", AUTH),
        ("A:SSL auth=required", "A:SSL auth=requested", AUTH),
        ("A:SSL a.auth=required", "A:SSL", OWN_AUTH),
        (
            "A:SASL_SSL a.auth=required",
            "A:SASL_SSL auth=required",
            OWN_AUTH,
        ),
    ] {
        let new = node(after);
        let changes = new.changes_since(&node(before));
        let mismatch = expect("").judge(&new, &changes, true).expect_err(after);

        let [risky] = &mismatch.unexpected[..] else {
            panic!("{before} -> {after}: {mismatch}");
        };
        assert_eq!(risky.key, key, "{before} -> {after}");
        assert_eq!(risky.hazard(), Some(Hazard::ListenerSecurity));
        assert_eq!(risky.listeners.len(), 1, "{before} -> {after}");

        let accepting = mismatch.accepted_by.unwrap();
        assert_eq!(accepting.judge(&new, &changes, true), Ok(()));
    }
}

#[test]
fn change_that_keeps_the_clients_of_each_listener_is_not_risky() {
    for (before, after) in [
        ("A:SSL", "B:PLAINTEXT,a:ssl"),
        ("A:SSL,C", "A:SSL,C:PLAINTEXT"),
        ("A:PLAINTEXT", "A:PLAINTEXT,B:SASL_SSL sasl=PLAIN"),
        ("A:PLAINTEXT", "A:PLAINTEXT,B:SSL auth=required"),
        ("A:SSL", "A:SSL,B:SASL_SSL b.sasl=X b.auth=required"),
        ("A:SASL_SSL sasl=X", "A:SASL_SSL sasl=Y,X"),
        ("A:SASL_SSL sasl=X", "a:sasl_ssl sasl=x,X"),
        ("A:SSL,C", "A:SSL,c"),
        ("A:SASL_SSL sasl=X", "A:SASL_SSL a.sasl=X"),
        ("A:SASL_SSL a.sasl=X sasl=Y", "A:SASL_SSL a.sasl=X"),
        ("A:SSL auth=required", "A:SSL a.auth=required"),
        ("A:SASL_SSL", "A:SASL_SSL auth=required"),
    ] {
        let new = node(after);
        let changes = new.changes_since(&node(before));

        assert!(!changes.is_empty(), "{before} -> {after}");
        assert_eq!(expect("").judge(&new, &changes, true), Ok(()), "{after}");
    }
}

#[test]
fn accepting_a_harmless_security_change_does_not_accept_a_risky_one() {
    for (before, harmless, risky) in [
        ("A:SASL_SSL", "A:SASL_SSL,B:SSL", "A:SSL,B:SSL"),
        (
            "A:SASL_SSL sasl=X",
            "A:SASL_SSL sasl=X,Y",
            "A:SASL_SSL sasl=Y",
        ),
        (
            "A:SSL auth=required",
            "A:SSL a.auth=required",
            "A:SSL a.auth=none",
        ),
    ] {
        let judge = |expected: &Expectations, after| {
            let new = node(after);
            expected.judge(&new, &new.changes_since(&node(before)), true)
        };
        let mismatch = judge(&expect("none"), harmless).unwrap_err();
        let accepting = mismatch.accepted_by.unwrap();

        assert_eq!(judge(&accepting, harmless), Ok(()));
        assert!(judge(&accepting, risky).is_err(), "{before} -> {risky}");
    }
}

#[test]
fn security_key_on_which_brokers_disagree_is_expected_without_a_value() {
    let changes = |after| node(after).changes_since(&node("A:SASL_SSL sasl=X"));
    let first = changes("A:SASL_SSL sasl=X,Y");

    for (second, expected) in [
        ("A:SASL_SSL sasl=Y,X", "sasl.enabled.mechanisms=X,Y"),
        ("A:SASL_SSL sasl=X,Z", MECHANISMS),
    ] {
        let accepting = expect("").allowing(&first, true).unwrap();
        let accepting = accepting.allowing(&changes(second), true);
        assert_eq!(accepting, Some(expect(expected)), "{second}");
    }
}
