//! Conversion to Kafka's JSON representation.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Map, Number, Value as Json};

use super::random::default_value;
use super::{StructValue, Value};
use crate::{Field, Schema, Struct, Type, camel_case};

/// Converts a message to JSON like Kafka's converters. Names are camel case, UUIDs and bytes are
/// base64, and records become `…SizeInBytes`. Fields absent from the version and tagged fields at
/// their default are omitted.
///
/// Source: what the converters of kafka-clients 4.4.0 print.
pub fn to_json(schema: &Schema, version: i16, value: &StructValue) -> Json {
    Walk { schema, version }.structure(&schema.root, value)
}

struct Walk<'a> {
    schema: &'a Schema,
    version: i16,
}

impl Walk<'_> {
    fn structure(&self, owner: &Struct, value: &StructValue) -> Json {
        let mut object = Map::new();
        for (field, value) in owner.fields.iter().zip(&value.fields) {
            if self.is_shown(field, value) {
                let name = camel_case(&field.name);
                match (&field.ty, value) {
                    (Type::Records, Value::Bytes(bytes)) => {
                        object.insert(format!("{name}SizeInBytes"), bytes.len().into());
                    }
                    _ => {
                        object.insert(name, self.plain(&field.ty, value));
                    }
                }
            }
        }
        Json::Object(object)
    }

    fn is_shown(&self, field: &Field, value: &Value) -> bool {
        field.versions.contains(self.version)
            && !(field.is_tagged(self.version) && *value == default_value(self.schema, field))
    }

    fn plain(&self, ty: &Type, value: &Value) -> Json {
        match value {
            Value::Null => Json::Null,
            Value::Bool(value) => Json::Bool(*value),
            Value::Int(value) => Json::from(*value),
            Value::Float(value) => Number::from_f64(*value).map_or(Json::Null, Json::Number),
            Value::Uuid(value) => Json::String(BASE64_URL_SAFE_NO_PAD.encode(value)),
            Value::Text(value) => Json::String(value.clone()),
            Value::Bytes(value) => Json::String(BASE64_STANDARD.encode(value)),
            Value::Array(values) => match ty {
                Type::Array(element) => values
                    .iter()
                    .map(|value| self.plain(element, value))
                    .collect(),
                _ => Json::Null,
            },
            Value::Struct(value) => match ty.struct_name() {
                Some(name) => self.structure(self.schema.resolve(name), value),
                None => Json::Null,
            },
        }
    }
}
