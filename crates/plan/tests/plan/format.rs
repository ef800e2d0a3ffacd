use klamm_plan::{FormatError, Plan};
use serde_json::{Value, json};

use crate::{cluster, restore};

/// A compatibility promise: never edit this file. Add another for a new version.
const VERSION_1: &str = include_str!("version-1.json");

#[test]
fn version_1_plan_file_round_trips_and_restores_the_original_replica_order() {
    let mut plan = Plan::from_json(VERSION_1).unwrap();
    assert_eq!(plan.to_json(), VERSION_1);
    let interrupted = cluster(3, &[&[2, 3, 1], &[3, 2, 1], &[2, 1, 3]]);
    assert_eq!(
        restore(&mut plan, &interrupted),
        cluster(3, &[&[1, 2, 3], &[1, 3, 2], &[2, 1, 3]])
    );
}

#[test]
fn plan_file_stays_valid_after_json_reformatting() {
    let value: Value = serde_json::from_str(VERSION_1).unwrap();
    let text = format!("\u{feff}{value:#}").replace('\n', "\r\n");
    assert_eq!(Plan::from_json(&text).unwrap().to_json(), VERSION_1);
}

#[test]
fn plan_file_with_any_truncation_or_bit_flip_is_rejected() {
    for position in 0..VERSION_1.trim_end().len() {
        assert!(Plan::from_json(&VERSION_1[..position]).is_err());
        for bit in 0..7 {
            let mut bytes = VERSION_1.as_bytes().to_vec();
            bytes[position] ^= 1 << bit;
            let text = String::from_utf8(bytes).unwrap();
            assert!(
                Plan::from_json(&text).is_err(),
                "corrupt plan must be rejected: {text}"
            );
        }
    }
}

#[test]
fn plan_file_without_a_checksum_is_still_validated() {
    for (pointer, value, expected) in [
        ("/partitions/0/target", json!([2, 3, 4]), "same replicas"),
        ("/partitions/0/target", json!([2, 3]), "same replicas"),
        (
            "/partitions/1/earlier_targets/0",
            json!([1, 1, 2]),
            "same replicas",
        ),
        ("/partitions/0/original", json!([]), "at least one"),
        ("/partitions/0/original", json!([1, 1, 2]), "only once"),
        ("/partitions/0/partition", json!(1), "listed twice"),
        ("/partitions/0/partition", json!(-1), "negative"),
        ("/partitions/0/topic_id", json!("x"), "invalid topic_id"),
        ("/operation", json!("balance"), "must be empty"),
    ] {
        let mut plan: Value = serde_json::from_str(VERSION_1).unwrap();
        plan.as_object_mut().unwrap().remove("checksum");
        assert!(Plan::from_json(&plan.to_string()).is_ok());
        *plan.pointer_mut(pointer).unwrap() = value;
        let error = Plan::from_json(&plan.to_string()).unwrap_err().to_string();
        assert!(error.contains(expected), "{pointer}: {error}");
    }
}

#[test]
fn newer_plan_file_fails_with_a_version_error_despite_unknown_fields() {
    let result = Plan::from_json(r#"{"steps": [], "klamm_plan_version": 2}"#);
    assert!(matches!(result, Err(FormatError::Version(2))));
}
