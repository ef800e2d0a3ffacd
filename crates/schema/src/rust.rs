//! Rust code generation, for a build script to write into `OUT_DIR`.
//!
//! The code is included in `klamm-protocol` and refers to its items, such as `crate::wire` and
//! `crate::Message`. Each struct gets a `read` and a `write` method that visit its fields in wire
//! order. `write` rejects values that the version cannot represent.

mod code;
mod declare;
mod files;
mod read;
mod run;
mod shape;
mod tables;
mod write;

pub use files::{GeneratedFile, generate};
pub use tables::error_codes;
