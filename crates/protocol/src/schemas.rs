//! The JSON source of Kafka's message schemas, which `klamm_schema::Schema::parse` can parse.

/// The source of one Kafka message schema, embedded at build time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schema {
    /// The folder that contains the schema, such as `clients` or `metadata`.
    pub folder: &'static str,
    /// The schema's name, such as `ElectLeadersRequest`.
    pub name: &'static str,
    /// The schema definition, in Apache Kafka's JSON message format.
    pub text: &'static str,
}

include!(concat!(env!("OUT_DIR"), "/schemas.rs"));

/// The schema with this name.
pub fn find(name: &str) -> Option<&'static Schema> {
    let index = ALL.binary_search_by_key(&name, |schema| schema.name).ok()?;
    Some(&ALL[index])
}
