//! Explains Kafka messages, captures and logs byte by byte.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! [`decode`] interprets the message schemas, which are parsed on first use, and returns a [`Tree`]
//! whose nodes cover every input byte. Malformed input yields a partial tree and a list of
//! [`Problem`]s. The [`text`], [`json`] and [`html`] modules render trees. [`smallest_frame`]
//! generates an example of any message.
//!
//! The decoder shares only the schemas with the generated code in `klamm-protocol`; property tests
//! compare the two on random messages. Other tests use logs and captures recorded from Apache
//! Kafka. This crate performs no I/O and reads no clock.

pub mod about;
pub mod capture;
mod catalog;
mod changes;
mod contents;
pub mod decode;
mod fields;
pub mod html;
pub mod input;
pub mod json;
pub mod log;
mod node;
mod secrets;
mod smallest;
pub mod text;
mod time;
mod walk;
mod words;

pub use catalog::{
    Direction, UnknownApi, apis, find_api, is_readable, message_schema, schema, schema_source,
};
pub use changes::{Changes, FieldChange, Traits, changes};
pub use contents::{Contents, RecordType};
pub use node::{Node, Part, Place, Problem, Region, Role, Severity, Subject, Tree, Value};
pub use smallest::{
    EMPTY_BATCH, NoSuchRecord, NoSuchVersion, SmallestRecord, smallest_frame, smallest_record,
};
pub use walk::{Limits, Options};
