//! Parses numeric flag values, and formats sizes.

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

/// Formats a size in binary units, such as `1.5 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => {
            let tenths = bytes.saturating_mul(10) >> shift;
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} B"),
    }
}

/// Parses the id of a broker or controller.
pub(crate) fn node_id(text: &str) -> Result<BrokerId, &'static str> {
    let id = text.trim().parse().ok().filter(|&id| id >= 0);
    id.map(BrokerId)
        .ok_or("expected a node id such as 1; 'klamm leaders' lists the brokers")
}
