//! Intentional differences that generated histories can reach; see "Controller" in
//! docs/nodes/differences.md. The generator avoids those that cause permanent divergence.

mod factor;
mod moves;
mod partitions;

use klamm_metadata::{Image, Partition};
use klamm_protocol::BrokerId;
use serde_json::{Map, Value, json};

use crate::history::Outcome;
use crate::names::order_again;

/// An occurrence of a known difference.
pub(crate) struct KnownDifference {
    pub(crate) what: &'static str,
    /// A topic that has diverged as a result.
    pub(crate) topic: Option<String>,
}

/// The known differences that histories reach. The crate's README.md explains
/// each.
pub(crate) const ROWS: [&str; 10] = [
    FENCED_STOPS,
    FENCED_ELECTS,
    LAST_DIR,
    partitions::OFFLINE_NAMED,
    partitions::OFFLINE_COUNTS,
    partitions::REMOVED_ELIGIBLE,
    factor::FACTOR,
    moves::REPLACED,
    moves::CANCELLED,
    moves::FIRST_COUNTS,
];

/// The known differences that a run of 200 histories may miss.
pub(crate) const RARE: [&str; 3] = [
    FENCED_ELECTS,
    partitions::REMOVED_ELIGIBLE,
    moves::FIRST_COUNTS,
];

const FENCED_STOPS: &str = "a fenced broker requests shutdown: it is fenced again";
const FENCED_ELECTS: &str = "a fenced broker requests shutdown: pending unclean elections run";
const LAST_DIR: &str = "a broker's last directory fails: a no-op record is written";

/// Removes the intentional differences from both outcomes, and returns them. `before` is Apache
/// Kafka's image before the operation, and `after` is klamm's image after it.
pub(crate) fn recognize(
    before: &Image,
    after: &Image,
    apache: &mut Outcome,
    klamm: &mut Outcome,
) -> Vec<KnownDifference> {
    let mut met = match apache.exchange.api {
        "BrokerHeartbeatRequest" => heartbeat(before, apache, klamm),
        "AssignReplicasToDirsRequest" => {
            let mut met = partitions::names_offline(apache, klamm);
            met.extend(partitions::counts_offline(before, after, apache, klamm));
            met
        }
        "CreatePartitionsRequest" => factor::factor(before, apache, klamm),
        "AlterPartitionReassignmentsRequest" => moves::moves(before, after, apache, klamm),
        _ => Vec::new(),
    };
    met.extend(partitions::eligible(before, after, apache, klamm));
    apache.records.sort_by_cached_key(Value::to_string);
    order_again("", &mut apache.response);
    met
}

fn heartbeat(before: &Image, apache: &mut Outcome, klamm: &Outcome) -> Vec<KnownDifference> {
    let request = &apache.exchange.request;
    let id = BrokerId(number(&request["brokerId"]));
    let broker = before.cluster().broker(id);
    let stops = request["wantShutDown"] == true && broker.is_some_and(|broker| broker.fenced);
    let fails = request["offlineLogDirs"].is_array();
    let mut met = Vec::new();
    let mut remove_record = |is_meant: bool, fields: Value, what| {
        let is_it = |record: &Value| registration_change(record) == Some(fields.clone());
        let at = apache.records.iter().position(is_it);
        if let Some(at) = at.filter(|_| is_meant && !klamm.records.iter().any(is_it)) {
            apache.records.remove(at);
            met.push(KnownDifference { what, topic: None });
        }
    };
    remove_record(stops, json!({ "fenced": 1 }), FENCED_STOPS);
    remove_record(fails, json!({}), LAST_DIR);
    if stops {
        // Kafka revisits the leaderless partitions whose last in-sync replica is this broker.
        let is_pending = |was: &Partition| was.leader() == BrokerId::NONE && was.isr()[..] == [id];
        let elections = apache.records.extract_if(.., |record| {
            partition_change(record).is_some_and(|change| {
                let partition = TopicPartition::of(change);
                change.get("isr") == Some(&json!([change.get("leader")]))
                    && partition.partition(before).is_some_and(is_pending)
                    && partition.change(&klamm.records).is_none()
            })
        });
        let elected = elections.filter_map(|record| TopicPartition::of_change(&record));
        met.extend(elected.map(|partition| partition.known_difference(FENCED_ELECTS)));
    }
    met
}

/// Returns the fields of a broker's registration that a record changes.
fn registration_change(record: &Value) -> Option<Value> {
    let (name, fields) = record.as_object()?.iter().next()?;
    let mut fields = fields.as_object().cloned()?;
    fields.retain(|key, _| key != "brokerId" && key != "brokerEpoch");
    name.starts_with("BrokerRegistrationChangeRecord ")
        .then_some(fields.into())
}

/// A topic name and partition index.
#[derive(Clone, PartialEq)]
struct TopicPartition {
    topic: String,
    index: i32,
}

impl TopicPartition {
    fn of(change: &Map<String, Value>) -> Self {
        let id = change["topicId"].as_str().unwrap_or_default();
        let name = id
            .strip_prefix("<id of ")
            .and_then(|id| id.strip_suffix('>'));
        Self {
            topic: name.unwrap_or_default().to_owned(),
            index: number(&change["partitionId"]),
        }
    }

    /// The partition that a record changes.
    fn of_change(record: &Value) -> Option<Self> {
        partition_change(record).map(Self::of)
    }

    fn partition<'a>(&self, image: &'a Image) -> Option<&'a Partition> {
        let topic = image.topics().by_name(&self.topic)?;
        topic.partition(self.index.into())
    }

    fn known_difference(&self, what: &'static str) -> KnownDifference {
        let topic = Some(self.topic.clone());
        KnownDifference { what, topic }
    }

    /// Returns this partition's change, if there is exactly one.
    fn change<'a>(&self, records: &'a [Value]) -> Option<&'a Map<String, Value>> {
        let mut changes = records.iter().filter_map(partition_change);
        let change = changes.find(|change| Self::of(change) == *self);
        change.filter(|_| !changes.any(|change| Self::of(change) == *self))
    }
}

fn is_partition_change(name: &str) -> bool {
    name.starts_with("PartitionChangeRecord ")
}

fn partition_change(record: &Value) -> Option<&Map<String, Value>> {
    let (name, fields) = record.as_object()?.iter().next()?;
    fields.as_object().filter(|_| is_partition_change(name))
}

fn partition_change_mut(record: &mut Value) -> Option<&mut Map<String, Value>> {
    let (name, fields) = record.as_object_mut()?.iter_mut().next()?;
    let is_change = is_partition_change(name);
    fields.as_object_mut().filter(|_| is_change)
}

fn number(value: &Value) -> i32 {
    let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
    number.unwrap_or(-1)
}

fn ids(value: &Value) -> Vec<BrokerId> {
    let ids = value.as_array().into_iter().flatten();
    ids.map(|id| BrokerId(number(id))).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::ROWS;

    #[test]
    fn documentation_lists_the_known_differences() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
        let text = std::fs::read_to_string(path).expect("README.md should be readable");
        let table = text.lines().skip_while(|line| *line != "| --- | --- |");
        let rows = table.skip(1).take_while(|line| line.starts_with('|'));
        let rows: Vec<&str> = rows.filter_map(|line| line.split(" | ").next()).collect();
        let listed: Vec<String> = ROWS.iter().map(|row| format!("| {row}")).collect();
        assert_eq!(rows, listed);
    }
}
