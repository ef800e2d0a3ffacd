//! The controller's metadata log, as Apache Kafka's tool reads it.

use std::path::PathBuf;

use crate::java::{Value, parse};

use crate::Cluster;
use crate::kinds::Role;

/// A record of the metadata log.
#[derive(Debug)]
pub struct MetadataRecord {
    /// The record's offset in the log.
    pub offset: i64,
    /// When it was appended.
    pub time_ms: i64,
    /// The record type, such as `PARTITION_CHANGE_RECORD`.
    pub kind: String,
    /// Its fields.
    pub data: Value,
}

impl MetadataRecord {
    /// Whether the record fences the broker.
    pub fn fences(&self, broker: i32) -> bool {
        self.changes_broker(broker) && self.data["fenced"] == 1
    }

    /// Whether the record unfences the broker.
    pub fn unfences(&self, broker: i32) -> bool {
        self.changes_broker(broker) && self.data["fenced"] == -1
    }

    /// Whether the record registers an incarnation of the broker.
    pub fn registers(&self, broker: i32) -> bool {
        self.kind == "REGISTER_BROKER_RECORD" && self.data["brokerId"] == broker
    }

    /// Whether it changes a broker's registration.
    pub fn changes_broker(&self, broker: i32) -> bool {
        self.kind == "BROKER_REGISTRATION_CHANGE_RECORD" && self.data["brokerId"] == broker
    }

    /// Whether it changes a partition of a topic.
    pub fn changes_partition_of(&self, topic_id: &str) -> bool {
        self.kind == "PARTITION_CHANGE_RECORD" && self.data["topicId"] == topic_id
    }

    /// The leader that the record assigns to a partition of the topic; `None` if it changes no
    /// leader.
    pub fn new_leader(&self, topic_id: &str) -> Option<i64> {
        let leader = self.data["leader"].as_i64();
        leader.filter(|_| self.changes_partition_of(topic_id))
    }
}

impl Cluster {
    /// The metadata log's files with this extension, in offset order.
    ///
    /// # Panics
    /// If the first controller has none.
    pub fn metadata_files(&self, extension: &str) -> Vec<PathBuf> {
        let mut nodes = self.addresses.iter();
        let controller = nodes.find(|node| node.role != Role::Broker);
        let controller = controller.expect("a cluster has a controller");
        let dir = self.data_dir(controller.id).join("__cluster_metadata-0");
        let mut files: Vec<PathBuf> = std::fs::read_dir(dir)
            .expect("a controller has the metadata log")
            .map(|entry| entry.expect("the directory is readable").path())
            .filter(|path| path.extension().is_some_and(|of_file| of_file == extension))
            .collect();
        files.sort_unstable();
        files
    }

    /// Dumps files of the metadata log with Apache Kafka's tool, and returns its output.
    ///
    /// # Panics
    /// If the tool fails.
    pub fn dump_metadata(&self, files: &[PathBuf]) -> String {
        assert!(!files.is_empty(), "no files to dump");
        let files: Vec<String> = files
            .iter()
            .map(|file| file.display().to_string())
            .collect();
        let args = ["--cluster-metadata-decoder", "--files", &files.join(",")];
        let (status, output) = self.offline_tool("DumpLogSegments", &args);
        assert_eq!(status, 0, "{output}");
        output
    }

    /// The records of the metadata log, starting at an offset.
    ///
    /// # Panics
    /// If it cannot be read.
    pub fn metadata_since(&self, offset: i64) -> Vec<MetadataRecord> {
        let dumped = self.dump_metadata(&self.metadata_files("log"));
        let records = dumped.lines().filter_map(record);
        records.filter(|record| record.offset >= offset).collect()
    }

    /// The offset after the last record of the metadata log.
    ///
    /// # Panics
    /// If it cannot be read.
    pub fn metadata_end(&self) -> i64 {
        let records = self.metadata_since(0);
        records.last().map_or(0, |last| last.offset + 1)
    }

    /// The id of a topic, from the record that created it.
    ///
    /// # Panics
    /// If no record created the topic.
    pub fn topic_id(&self, name: &str) -> String {
        let records = self.metadata_since(0);
        let creates_it =
            |record: &&MetadataRecord| record.kind == "TOPIC_RECORD" && record.data["name"] == name;
        let record = records.iter().find(creates_it);
        let record = record.unwrap_or_else(|| panic!("no record created {name}"));
        let id = record.data["topicId"].as_str();
        id.expect("a topic has an id").to_owned()
    }
}

/// `| offset: 7 CreateTime: 1700000000000 ... payload: {"type":...,"version":...,"data":{...}}`
fn record(line: &str) -> Option<MetadataRecord> {
    let (head, payload) = line.split_once(" payload: ")?;
    let number_after = |name: &str| {
        let (_, rest) = head.split_once(name)?;
        rest.split_whitespace().next()?.parse().ok()
    };
    let mut payload = parse(payload);
    Some(MetadataRecord {
        offset: number_after("offset: ")?,
        time_ms: number_after("CreateTime: ")?,
        kind: payload["type"].as_str()?.to_owned(),
        data: payload["data"].take(),
    })
}
