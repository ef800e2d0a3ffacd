//! Subscriptions to clients' metrics (KIP-714).

use std::collections::BTreeMap;

use super::ConfigType::{Int, List};
use super::value::Check::{Any, Items};
use super::{ConfigError, ConfigKey, ConfigValue, check_each, row};

/// The config keys of client metrics subscriptions.
pub const CLIENT_METRICS_KEYS: &[ConfigKey] = &[
    row("metrics", List, "", Items, &[]),
    row("interval.ms", Int, "300000", Any, &[]),
    row("match", List, "", Items, &[]),
];

/// The valid range of the push interval, in milliseconds.
const INTERVALS: std::ops::RangeInclusive<i64> = 100..=3_600_000;

/// The client attributes that a `match` pattern can select on.
const MATCHES: &[&str] = &[
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// Validates a subscription's configs. `match` patterns are Java regular expressions, of which only
/// brackets, quantifiers and escapes are checked.
pub fn validate_client_metrics(name: &str, new: &BTreeMap<&str, &str>) -> Result<(), ConfigError> {
    if name.is_empty() {
        return Err(ConfigError::NoSubscription);
    }
    let is_known = |name: &str| CLIENT_METRICS_KEYS.iter().any(|key| key.name == name);
    if let Some(name) = new.keys().find(|name| !is_known(name)) {
        return Err(ConfigError::UnknownClientMetricsKey((*name).to_owned()));
    }
    check_each(CLIENT_METRICS_KEYS, |name| new.get(name).copied())?;
    for key in CLIENT_METRICS_KEYS {
        let value = new.get(key.name).map(|text| key.parse(text)).transpose()?;
        match value {
            Some(ConfigValue::Number(interval)) if !INTERVALS.contains(&interval) => {
                return Err(ConfigError::Interval(interval));
            }
            Some(ConfigValue::List(items)) if key.name == "match" => {
                if let Some(wrong) = items.iter().find(|item| !is_pattern(item)) {
                    return Err(ConfigError::Pattern(wrong.clone()));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_pattern(item: &str) -> bool {
    let Some((name, pattern)) = item.split_once('=') else {
        return false;
    };
    let (name, pattern) = (name.trim(), pattern.trim());
    MATCHES.contains(&name) && !pattern.is_empty() && !pattern.contains('=') && is_regex(pattern)
}

/// Whether `pattern` looks like a valid regular expression. Checks only that brackets are balanced,
/// every quantifier has an operand, and escapes are complete.
fn is_regex(pattern: &str) -> bool {
    let mut depth = 0usize;
    let mut in_class = false;
    // Whether the previous token can be quantified, and how many quantifiers follow it.
    let (mut repeats, mut repeated) = (false, 0u8);
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        if c == '\\' {
            if chars.next().is_none() {
                return false;
            }
            (repeats, repeated) = (true, 0);
            continue;
        }
        if in_class {
            in_class = c != ']';
            continue;
        }
        match c {
            '[' => {
                in_class = true;
                // A leading `]` is a literal member of the class.
                chars.next_if_eq(&'^');
                chars.next_if_eq(&']');
                (repeats, repeated) = (true, 0);
            }
            '(' => {
                depth += 1;
                let is_special = chars.next_if_eq(&'?').is_some();
                (repeats, repeated) = (is_special, 0);
            }
            ')' => {
                let Some(outer) = depth.checked_sub(1) else {
                    return false;
                };
                depth = outer;
                (repeats, repeated) = (true, 0);
            }
            '{' => {
                if !repeats || repeated > 0 || !is_count(&mut chars) {
                    return false;
                }
                repeated = 1;
            }
            // One `?` or `+` after a quantifier makes it reluctant or possessive.
            '?' | '+' if repeats && repeated < 2 => repeated += 1,
            '*' if repeats && repeated == 0 => repeated = 1,
            '?' | '+' | '*' => return false,
            '|' => (repeats, repeated) = (false, 0),
            _ => (repeats, repeated) = (true, 0),
        }
    }
    depth == 0 && !in_class
}

/// Parses the rest of a `{2}` quantifier. `{2,3}` cannot occur, since commas separate list items.
fn is_count(chars: &mut impl Iterator<Item = char>) -> bool {
    let mut count = String::new();
    loop {
        match chars.next() {
            Some('}') => return count.parse::<u32>().is_ok(),
            Some(c) => count.push(c),
            None => return false,
        }
    }
}
