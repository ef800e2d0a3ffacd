//! What the benches beside Apache Kafka's servers share: requests, rows, and what processes use.

mod client;
mod options;
mod partitions;
mod report;
mod usage;

pub use client::{Client, check};
pub use options::{Options, main};
pub use partitions::{TOPIC_PARTITIONS, Topics};
pub use report::{HEAD, Row, Samples, Target, Unit};
pub use usage::{cpu_time, peak_resident_mib, resident_mib};
