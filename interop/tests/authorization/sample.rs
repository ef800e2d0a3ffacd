//! Encodes a one-line sample request in any version, by walking its API's schema.
//!
//! `FIELD=VALUE` sets every field of that name, at any depth. Otherwise a list of topics has all of
//! [`TOPICS`], any other list has one element, the group is `group`, the transactional id is
//! `transaction`, and other fields have their defaults. `topic=NAME` replaces [`TOPICS`], and
//! `since=N` skips the versions below N.

use std::collections::BTreeMap;

use klamm_explain::{Direction, message_schema};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_protocol::{ApiKey, Uuid};
use klamm_schema::value::{StructValue, Value, encode};
use klamm_schema::{Default as FieldDefault, Field, Schema, Struct, Type};

/// The first two topics exist.
const TOPICS: [&str; 3] = ["orders", "secret", "missing"];

pub(crate) type TopicIds = BTreeMap<String, Uuid>;

pub(crate) struct Sample<'a> {
    pub(crate) line: &'a str,
    pub(crate) api: ApiKey,
    pub(crate) since: i16,
    topics: Vec<&'a str>,
    fields: BTreeMap<&'a str, &'a str>,
    schema: &'static Schema,
}

impl<'a> Sample<'a> {
    pub(crate) fn all() -> Vec<Self> {
        let lines = include_str!("samples.txt").lines();
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines.map(Self::parse).collect()
    }

    pub(crate) fn parse(line: &'a str) -> Self {
        let mut words = line.split(' ');
        let api = words.next().and_then(ApiKey::from_name).expect(line);
        let schema = message_schema(api, Direction::Request).expect(line);
        let mut fields: BTreeMap<_, _> = words.map(|it| it.split_once('=').expect(line)).collect();
        let since = fields.remove("since").map_or(Ok(0), str::parse);
        let topics = fields.remove("topic").map_or(TOPICS.into(), |it| vec![it]);
        for name in fields.keys() {
            let structs = schema.structs.iter().chain([&schema.root]);
            let mut known = structs.flat_map(|it| &it.fields);
            assert!(known.any(|it| it.name == *name), "{line}: no field {name}");
        }
        Self {
            line,
            api,
            since: since.expect(line),
            topics,
            fields,
            schema,
        }
    }

    /// The request with its size prefix and header.
    pub(crate) fn frame(&self, version: i16, ids: &TopicIds) -> Vec<u8> {
        let builder = Builder {
            sample: self,
            version,
            ids,
            topic: "",
        };
        // The correlation id is 0, and the client id is empty.
        let mut frame = [self.api.0, version, 0, 0, 0]
            .map(i16::to_be_bytes)
            .concat();
        if self.api.request_header_version(version) >= 2 {
            // No tagged fields.
            frame.push(0);
        }
        let body = builder.structure(&self.schema.root);
        frame.extend(encode(self.schema, version, &body));
        [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
    }
}

#[derive(Clone, Copy)]
struct Builder<'a> {
    sample: &'a Sample<'a>,
    version: i16,
    ids: &'a TopicIds,
    /// The topic of the enclosing list element.
    topic: &'a str,
}

impl Builder<'_> {
    fn structure(self, definition: &Struct) -> StructValue {
        let fields = definition.fields.iter();
        StructValue {
            fields: fields.map(|field| self.value(field, &field.ty)).collect(),
            unknown: Vec::new(),
        }
    }

    fn value(self, field: &Field, ty: &Type) -> Value {
        let given = self.sample.fields.get(&*field.name).copied();
        let text = given.map_or_else(|| self.default(field), str::to_owned);
        let definition = ty.struct_name().and_then(|it| self.sample.schema.find(it));
        match (ty, &*text) {
            (_, "null") if field.nullable_versions.contains(self.version) => Value::Null,
            (Type::Array(_), "[]" | "null") => Value::Array(Vec::new()),
            (Type::Array(element), _) => {
                let is_topic = |it: &Field| it.entity_type.as_deref() == Some("topicName");
                let has_topic = |it: &Struct| it.fields.iter().any(is_topic);
                let topics = match definition.map_or(is_topic(field), has_topic) {
                    true if given.is_none() => &self.sample.topics[..],
                    _ => &[self.topic],
                };
                let builders = topics.iter().map(|topic| Builder { topic, ..self });
                Value::Array(builders.map(|it| it.value(field, element)).collect())
            }
            (Type::Struct(name), _) => Value::Struct(self.structure(definition.expect(name))),
            (Type::Uuid, "0") => Value::Uuid([0; 16]),
            (Type::Uuid, _) => {
                let id = self.ids.get(self.topic);
                Value::Uuid(id.map_or([7; 16], |id| *id.as_bytes()))
            }
            (Type::String, _) => Value::Text(text),
            (Type::Bytes, _) => Value::Bytes(text.into_bytes()),
            (Type::Records, kind) => Value::Bytes(batch(kind == "transactional")),
            (Type::Bool, text) => Value::Bool(text == "1"),
            (Type::Float64, _) => Value::Float(1.0),
            (_, "") => Value::Int(0),
            (_, text) => Value::Int(text.parse().expect(self.sample.line)),
        }
    }

    fn default(self, field: &Field) -> String {
        match (field.entity_type.as_deref(), &field.default) {
            (Some("topicName"), _) => self.topic.into(),
            (Some("groupId"), _) => "group".into(),
            (Some("transactionalId"), _) => "transaction".into(),
            _ if field.name == "TimeoutMs" => "30000".into(),
            (_, FieldDefault::Null) => "null".into(),
            (_, FieldDefault::True) => "1".into(),
            (_, FieldDefault::Int(number)) => number.to_string(),
            _ => String::new(),
        }
    }
}

fn batch(transactional: bool) -> Vec<u8> {
    let mut options = BatchOptions::default();
    if transactional {
        options = BatchOptions {
            transactional,
            producer_id: 1,
            producer_epoch: 0,
            base_sequence: 0,
            ..options
        };
    }
    let mut batch = BatchBuilder::new(options);
    batch
        .append(&NewRecord::default())
        .expect("the record should be appended");
    batch
        .finish()
        .expect("the batch should encode")
        .bytes()
        .to_vec()
}
