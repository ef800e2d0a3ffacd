//! Human-readable text output.

mod capture;
mod changes;
mod errors;
mod escape;
mod layout;
mod list;
mod log;
mod page;
mod records;
mod schema;
pub mod table;
mod tree;
mod value;

pub use capture::{finding_line, message_headings, message_line, skipped_packets, summary};
pub use changes::changes;
pub use errors::{UnknownError, error, errors};
pub use escape::{escape_json, printable};
pub use layout::layout;
pub(crate) use layout::runs;
pub use list::list;
pub(crate) use log::{describe_rest, describe_tail};
pub use log::{
    in_short, index_end, index_entry, log_entry, log_file, log_headings, log_problem, log_tail,
    log_total,
};
pub(crate) use page::title;
pub use page::{decoded, page};
pub use records::{record_list, record_page};
use schema::schema_text;
pub use tree::tree;

pub use crate::words::count;

pub(crate) use errors::find_error;
pub(crate) use escape::needs_escape;
pub(crate) use value::{base64_url, bytes_shown, compact_length, shown_up_to, shown_value};

use crate::Part;
use table::wrap;

/// The capabilities of the output terminal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Look {
    /// Whether to use ANSI colours.
    pub colour: bool,
    /// The terminal width in columns; `None` for unlimited.
    pub width: Option<usize>,
}

impl Look {
    fn paint(self, code: &str, text: &str) -> String {
        if self.colour && !code.is_empty() && !text.is_empty() {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }

    fn bold(self, text: &str) -> String {
        self.paint("1", text)
    }

    fn dim(self, text: &str) -> String {
        self.paint("2", text)
    }

    fn bad(self, text: &str) -> String {
        self.paint("31", text)
    }

    fn part(self, part: Part, text: &str) -> String {
        self.paint(colour(part), text)
    }
}

/// The ANSI colour code of a message part.
fn colour(part: Part) -> &'static str {
    match part {
        Part::Frame => "33",
        Part::Header => "36",
        Part::Body => "32",
        Part::Batch => "35",
        Part::Record => "34",
        Part::Tagged => "93",
        Part::Unread => "31",
    }
}
