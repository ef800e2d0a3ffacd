//! HTML rendering of the protocol reference and of decoded data.
//!
//! [`Site`] renders all pages with relative links, so they work without a server. [`api_page`] and
//! [`decoded_page`] are self-contained. A page shows one version and embeds the others in
//! compressed form. Its script links bytes to fields using the offsets in the visible tables. All
//! text is escaped by [`Html`], which klamm's other pages also use.

mod api;
mod assets;
mod batches;
mod bytes;
mod decode;
mod decoded;
mod element;
mod errors;
mod features;
mod index;
mod message;
mod names;
mod packed;
mod records;
mod shell;
mod site;
mod table;
mod tree;
mod versions;

pub use api::api_page;
pub use assets::{BASE_STYLE, ICON};
pub use decode::{MOST_INPUT_BYTES, problem};
pub use decoded::{Ask, Decoded, decoded, decoded_page};
pub use element::Html;
pub use site::{Asset, Page, Site};
pub use table::table;

use crate::Part;

/// The CSS class of a message part.
fn part_class(part: Part) -> &'static str {
    match part {
        Part::Frame => "f",
        Part::Header => "h",
        Part::Body => "b",
        Part::Batch => "k",
        Part::Record => "r",
        Part::Tagged => "t",
        Part::Unread => "u",
    }
}
