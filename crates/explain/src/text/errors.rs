use klamm_protocol::ErrorCode;
use thiserror::Error;

use super::table::{Align, Cell, Style, Table};
use super::{Look, wrap};
use crate::about;

/// The maximum paragraph width.
const WIDEST: usize = 100;

/// The error for an unknown error code or name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown error code or name {0:?}")]
pub struct UnknownError(pub String);

/// Formats a table of all error codes.
pub fn errors(look: Look) -> String {
    let mut table = Table::new(&[
        ("CODE", Align::Right),
        ("NAME", Align::Left),
        ("RETRIABLE", Align::Left),
        ("MEANING", Align::Wrap),
    ]);
    for code in ErrorCode::all() {
        table.row(vec![
            Cell::from(code.0),
            Cell::new(code.name().unwrap_or_default(), Style::Bold),
            Cell::new(if code.is_retriable() { "yes" } else { "no" }, Style::Dim),
            Cell::from(about::error(code).map_or("", |text| text.meaning)),
        ]);
    }
    table.render(look)
}

/// Formats one error, looked up by code, name or Java exception. Case is ignored.
pub fn error(text: &str, look: Look) -> Result<String, UnknownError> {
    let code = find_error(text).ok_or_else(|| UnknownError(text.to_owned()))?;
    let mut out = format!("{}\n", look.bold(&code.to_string()));
    if let Some(text) = about::error(code) {
        for text in [text.meaning, text.next_step] {
            for line in wrap(text, look.width.unwrap_or(WIDEST).min(WIDEST)) {
                out.push_str(&format!("{line}\n"));
            }
        }
    }
    let yes = |is: bool| if is { "yes" } else { "no" };
    out.push_str(&format!(
        "\nretriable         {}\n",
        yes(code.is_retriable())
    ));
    out.push_str(&format!(
        "refresh metadata  {}\n",
        yes(code.is_invalid_metadata())
    ));
    Ok(out)
}

/// Looks up an error by code, name or Java exception.
pub(crate) fn find_error(text: &str) -> Option<ErrorCode> {
    let number = text.parse::<i16>().ok();
    let class = class_name(text);

    ErrorCode::all().find(|&code| {
        Some(code.0) == number
            || code
                .name()
                .is_some_and(|name| name.eq_ignore_ascii_case(text))
            || about::exception(code).is_some_and(|name| name.eq_ignore_ascii_case(class))
    })
}

/// Removes the package and the message from an exception as Java logs it.
fn class_name(logged: &str) -> &str {
    let qualified = logged.split_once(':').map_or(logged, |(class, _)| class);

    // Other packages have unrelated classes of the same name, such as `TimeoutException`.
    match qualified.rsplit_once('.') {
        Some((package, class)) if package.starts_with("org.apache.kafka.") => class,
        _ => qualified,
    }
}
