//! Kafka's properties files and key tables: text in, typed values out.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! This crate does no I/O: the caller supplies the text, a file name for messages, and a [`Lookup`]
//! for config providers. [`Properties`] parses the format of `java.util.Properties`, a [`KeyTable`]
//! defines keys and their valid values, and [`read_client`] validates a client's file.

mod client;
mod error;
mod limit;
mod properties;
mod providers;
mod reading;
mod table;
mod text;
mod values;

pub use client::{CANONICAL_LOOKUP, client_keys, read_client};
pub use error::{ConfigError, Problem, Warning};
pub use limit::{limit_exceeded, read_limited};
pub use properties::{Properties, PropertiesError, PropertiesErrorKind, Property};
pub use providers::Lookup;
pub use reading::Reading;
pub use table::{Key, KeyTable, Kind, Value, is_secret};
pub use text::{TextError, decode_commented, decode_lossy, decode_text, require_decoded};
pub use values::Values;
