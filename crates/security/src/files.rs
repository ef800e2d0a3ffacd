//! Size-limited reads.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use klamm_config::{decode_commented, read_limited, require_decoded};

/// The maximum size of a key store, JAAS file, token file, HTTP response or process output.
pub(crate) const MAX_BYTES: usize = 8 << 20;

pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_to_end(File::open(path)?)
}

pub(crate) fn read_to_end(source: impl Read) -> io::Result<Vec<u8>> {
    read_limited(source, MAX_BYTES as u64)
}

/// Reads a text file without its trailing whitespace. The error names the path.
pub(crate) fn read_text(path: &str) -> Result<String, String> {
    let text = read_commented(path)?;
    require_decoded(&text).map_err(|error| unreadable(path, error))?;
    Ok(text)
}

/// Like [`read_text`], for a [format with comments](decode_commented).
pub(crate) fn read_commented(path: &str) -> Result<String, String> {
    let bytes = read(path).map_err(|error| unreadable(path, error))?;
    let text = decode_commented(&bytes).map_err(|error| unreadable(path, error))?;
    Ok(text.trim_end().to_owned())
}

pub(crate) fn unreadable(path: &str, cause: impl Display) -> String {
    format!("failed to read {path}: {cause}")
}
