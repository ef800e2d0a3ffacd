//! Parses numeric flag values.

use std::fmt::Display;
use std::str::FromStr;

use klamm_client::BrokerId;

/// Returns a parser for integers from `min` to `max`, inclusive. Unlike clap's parser, it does not
/// print the bounds in Rust's range syntax.
pub(crate) fn between<T>(min: T, max: T) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: Copy + Display + FromStr + PartialOrd,
{
    move |text| match text.parse() {
        Ok(number) if min <= number && number <= max => Ok(number),
        _ => Err(format!("must be an integer from {min} to {max}")),
    }
}

/// Parses the id of a broker or controller.
pub(crate) fn node_id(text: &str) -> Result<BrokerId, &'static str> {
    let id = text.trim().parse().ok().filter(|&id| id >= 0);
    id.map(BrokerId)
        .ok_or("expected a node id such as 1; 'klamm leaders' lists the brokers")
}
