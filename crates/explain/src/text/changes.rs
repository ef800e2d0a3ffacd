use klamm_protocol::ApiKey;

use super::{Look, wrap};
use crate::changes::{Sign, between};
use crate::{Direction, NoSuchVersion, message_schema};

/// Formats the differences between two versions of an API.
pub fn changes(
    key: ApiKey,
    (from, to): (i16, i16),
    directions: &[Direction],
    look: Look,
) -> Result<String, NoSuchVersion> {
    let title = format!("{key}: version {from} to {to}");
    let mut out = format!("{}\n", look.bold(&title));
    for direction in directions {
        let changes = between(key, *direction, (from, to))?;
        let name = message_schema(key, *direction).map_or("", |schema| &schema.name);
        out.push_str(&format!("\n{}\n", look.bold(name)));
        for change in changes {
            let code = match change.sign {
                Sign::Added => "32",
                Sign::Removed => "31",
                Sign::Changed => "33",
                Sign::Same => "2",
            };
            let mut marker = change.sign.symbol().to_string();
            let width = look.width.unwrap_or(usize::MAX).saturating_sub(2);
            for line in wrap(&change.text, width) {
                out.push_str(&look.paint(code, &format!("{marker} {line}")));
                out.push('\n');
                marker = " ".to_owned();
            }
        }
    }
    Ok(out)
}
