//! Source text formatting.

use std::fmt::Write as _;

/// A Rust source buffer with automatic indentation.
#[derive(Debug, Default)]
pub(super) struct Code {
    text: String,
    depth: usize,
}

impl Code {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Appends a line. A leading closing bracket reduces the indentation from this line on, and a
    /// trailing opening bracket increases it from the next line on.
    pub(super) fn line(&mut self, line: impl AsRef<str>) {
        let line = line.as_ref();
        if line.starts_with(['}', ')', ']']) {
            self.depth = self.depth.saturating_sub(1);
        }
        if line.is_empty() {
            self.text.push('\n');
        } else {
            let _ = writeln!(self.text, "{:width$}{line}", "", width = 4 * self.depth);
        }
        if line.ends_with(['{', '(', '[']) {
            self.depth += 1;
        }
    }

    /// Emits `body`, wrapped in an `if` block if there is a condition.
    pub(super) fn when(&mut self, condition: Option<&str>, body: impl FnOnce(&mut Self)) {
        match condition {
            None => body(self),
            Some(condition) => {
                self.line(format!("if {condition} {{"));
                body(self);
                self.line("}");
            }
        }
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }
}
