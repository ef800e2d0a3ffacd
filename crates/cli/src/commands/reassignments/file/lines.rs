//! Writes compact JSON, but with each element of a top-level array on a line of its own.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::Formatter;

use crate::ui::escape::escape_json;

/// The depth of an array that is a value of the document.
const TOP_LEVEL: usize = 2;

#[derive(Default)]
struct Lines {
    /// The number of open arrays and objects.
    depth: usize,
    is_line_open: bool,
}

pub(super) fn render(document: &impl Serialize) -> String {
    let mut json = Vec::new();
    let mut serializer = Serializer::with_formatter(&mut json, Lines::default());
    document
        .serialize(&mut serializer)
        .expect("a reassignment file serializes to JSON");
    escape_json(&String::from_utf8_lossy(&json)).into_owned() + "\n"
}

impl Formatter for Lines {
    fn begin_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth += 1;
        writer.write_all(b"{")
    }

    fn end_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth -= 1;
        writer.write_all(b"}")
    }

    fn begin_array<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth += 1;
        writer.write_all(b"[")
    }

    fn begin_array_value<W: Write + ?Sized>(
        &mut self,
        writer: &mut W,
        is_first: bool,
    ) -> io::Result<()> {
        if !is_first {
            writer.write_all(b",")?;
        }
        if self.depth == TOP_LEVEL {
            self.is_line_open = true;
            writer.write_all(b"\n")?;
        }
        Ok(())
    }

    fn end_array<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        if self.depth == TOP_LEVEL && self.is_line_open {
            self.is_line_open = false;
            writer.write_all(b"\n")?;
        }
        self.depth -= 1;
        writer.write_all(b"]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_top_level_arrays_have_lines() {
        let document = serde_json::json!({"a": [{"b": [1, 2]}, 3], "c": [], "d": {"e": [4]}});
        let expected = "{\"a\":[\n{\"b\":[1,2]},\n3\n],\"c\":[],\"d\":{\"e\":[4]}}\n";
        assert_eq!(render(&document), expected);
    }
}
