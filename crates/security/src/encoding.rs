//! The two readings of non-ASCII credentials.
//!
//! klamm reads a properties file as UTF-8 if it is valid UTF-8, whereas Kafka always reads it as
//! ISO-8859-1. The same file thus gives two passwords, and peers of both kinds exist.

/// What Kafka reads where a UTF-8 properties file contains `text`.
pub(crate) fn as_latin1(text: &str) -> String {
    text.bytes().map(char::from).collect()
}
