//! Replaces the ids and epochs that each side assigns with symbolic names, for comparison.

use std::collections::BTreeMap;

use klamm_metadata::Record;
use klamm_protocol::Uuid;
use serde_json::Value;

use crate::log::Entry;

/// The symbolic names of the ids, keyed by their text, and epochs that a controller assigned.
#[derive(Default)]
pub(crate) struct Names {
    ids: BTreeMap<String, String>,
    epochs: BTreeMap<i64, String>,
    runs: BTreeMap<i32, u32>,
    ports: Vec<u16>,
    /// Substrings of configuration values, with their symbolic names.
    texts: Vec<(String, &'static str)>,
}

/// Lists whose order is significant, in addition to lists of numbers.
const ORDERED: [&str; 3] = ["directories", "assignments", "synonyms"];
/// Sets that Apache Kafka writes in the order of its hash sets.
const SETS: [&str; 3] = [
    "eligibleLeaderReplicas",
    "lastKnownElr",
    "EligibleLeaderReplicas",
];

impl Names {
    /// Clears the previous history's registrations, so that their numbering restarts at one.
    pub(crate) fn reset(&mut self) {
        self.runs.clear();
    }

    pub(crate) fn port(&mut self, port: u16) {
        self.ports.push(port);
    }

    pub(crate) fn text(&mut self, text: String, name: &'static str) {
        self.texts.push((text, name));
    }

    /// Assigns names to the ids and epochs in a record.
    pub(crate) fn learn(&mut self, entry: &Entry) {
        match &entry.record {
            Record::Topic(topic) => {
                let name = format!("<id of {}>", topic.name);
                self.ids.insert(topic.topic_id.to_string(), name);
            }
            Record::AccessControlEntry(acl) => {
                let mut acl = acl.clone();
                let id = std::mem::replace(&mut acl.id, Uuid::ZERO);
                self.ids.insert(id.to_string(), format!("<id of {acl:?}>"));
            }
            Record::RegisterBroker(broker) => {
                let run = self.runs.entry(broker.broker_id).or_default();
                *run += 1;
                let name = format!("<epoch {run} of {}>", broker.broker_id);
                self.epochs.insert(broker.broker_epoch, name);
            }
            Record::RegisterController(controller) => {
                let name = format!("<run of {}>", controller.controller_id);
                self.ids.insert(controller.incarnation_id.to_string(), name);
            }
            _ => {}
        }
    }

    /// Substitutes the symbolic names, and sorts unordered lists.
    pub(crate) fn substitute(&self, json: &mut Value) {
        self.walk("", json);
    }

    fn walk(&self, key: &str, json: &mut Value) {
        match json {
            Value::Object(fields) => {
                // Error messages are implementation-specific, but must match on success.
                let code = fields.get("errorCode").and_then(Value::as_i64);
                if code.is_some_and(|code| code != 0) {
                    fields.remove("errorMessage");
                }
                // Throttling depends on timing, which is not compared.
                fields.remove("throttleTimeMs");
                for (name, value) in fields.iter_mut() {
                    // In these records `epoch` is a broker epoch; in others it is a leader epoch.
                    let is_fence =
                        key.starts_with("FenceBroker") || key.starts_with("UnfenceBroker");
                    let name = if is_fence && name == "epoch" {
                        "brokerEpoch"
                    } else {
                        name
                    };
                    self.walk(name, value);
                }
            }
            Value::Array(list) => {
                list.iter_mut().for_each(|item| self.walk(key, item));
                order(key, list);
            }
            Value::String(text) => {
                if let Some(name) = self.ids.get(text.as_str()) {
                    name.clone_into(text);
                }
                for (own, name) in &self.texts {
                    if text.contains(own) {
                        *text = text.replace(own, name);
                    }
                }
            }
            Value::Number(number) => {
                let number = number.as_i64();
                if let Some(name) = number.and_then(|number| self.number(key, number)) {
                    *json = name.into();
                }
            }
            _ => {}
        }
    }

    fn number(&self, key: &str, number: i64) -> Option<String> {
        match key {
            "brokerEpoch" => self.epochs.get(&number).cloned(),
            "port" => u16::try_from(number)
                .ok()
                .filter(|port| self.ports.contains(port))
                .map(|_| "<port>".to_owned()),
            _ => None,
        }
    }
}

/// Sorts unordered lists again after a modification.
pub(crate) fn order_again(key: &str, json: &mut Value) {
    match json {
        Value::Object(fields) => {
            for (name, value) in fields {
                order_again(name, value);
            }
        }
        Value::Array(list) => {
            list.iter_mut().for_each(|item| order_again(key, item));
            order(key, list);
        }
        _ => {}
    }
}

fn order(key: &str, list: &mut [Value]) {
    let is_of_numbers = list.iter().all(Value::is_number) && !SETS.contains(&key);
    if !is_of_numbers && !ORDERED.contains(&key) {
        list.sort_by_cached_key(Value::to_string);
    }
}
