//! Kafka's message schemas as data.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! An Apache Kafka schema file defines a message's fields, their versions and their encoding. This
//! crate parses schemas ([`Schema::parse`]), generates Rust from them ([`rust`]), and provides a
//! reference encoder ([`value`]) for testing the generated code. Only [`load_dir`], which is meant
//! for build scripts and tools, reads files.
//!
//! Source of the language: the README of Apache Kafka's message definitions, and what occurs in the
//! 286 schemas of 4.4.0.

mod comments;
mod error;
mod least;
mod load;
mod model;
mod names;
mod parse;
pub mod rust;
pub mod value;
mod versions;

pub use comments::without_comments;
pub use error::SchemaError;
pub use load::load_dir;
pub use model::{Default, Field, Kind, Schema, Struct, Type};
pub use names::{camel_case, snake_case};
pub use versions::Versions;
