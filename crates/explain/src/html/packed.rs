use std::io::Write;

use flate2::Compression;
use flate2::write::DeflateEncoder;

use super::element::Html;
use crate::json::Base64;

/// The fragment separator. NUL never occurs in the generated HTML.
const SEPARATOR: u8 = 0;

/// Embeds HTML fragments as base64-encoded DEFLATE data, which the page's script unpacks.
///
/// API versions are very similar, so an uncompressed page would be ten times as large.
pub(super) fn packed<'a>(
    id: &'static str,
    pieces: impl Iterator<Item = &'a Html>,
    html: &mut Html,
) {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::best());
    let mut write = |bytes: &[u8]| {
        encoder
            .write_all(bytes)
            .expect("writing to a Vec cannot fail")
    };
    for (index, piece) in pieces.enumerate() {
        if index > 0 {
            write(&[SEPARATOR]);
        }
        write(piece.as_str().as_bytes());
    }
    let bytes = encoder.finish().expect("writing to a Vec cannot fail");
    html.leaf(
        "script",
        &[("type", "text/plain"), ("id", id)],
        &Base64(&bytes).to_string(),
    );
}
