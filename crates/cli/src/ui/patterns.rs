use std::fmt;
use std::str::FromStr;

use klamm_plan::matches_glob;

/// A `--topic` argument: a name or a glob pattern.
///
/// `*` matches zero or more characters and `?` matches one. Neither is valid in a topic name, so
/// names and patterns are unambiguous. Dots are literal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TopicArg {
    /// Exactly this topic.
    Name(String),
    /// Every topic whose whole name matches.
    Glob(String),
}

/// Kafka's limit on the length of a topic's name.
const MAX_NAME: usize = 249;

impl FromStr for TopicArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        check(text, "._-*?").map_err(|problem| match problem {
            InvalidName::Character(_) => format!(
                "{problem}; a pattern is a glob with * (any characters) and ? (one), not a regular expression"
            ),
            _ => problem.to_string(),
        })?;
        let text = text.to_owned();
        Ok(if text.contains(['*', '?']) {
            Self::Glob(text)
        } else {
            Self::Name(text)
        })
    }
}

/// Returns the text of each argument, as the options of a run take it.
pub(crate) fn patterns(args: &[TopicArg]) -> Vec<String> {
    args.iter()
        .map(|(TopicArg::Name(text) | TopicArg::Glob(text))| text.clone())
        .collect()
}

/// The reason a topic name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidName {
    Empty,
    TooLong,
    /// The name contains this invalid character.
    Character(char),
}

impl fmt::Display for InvalidName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("topic name must not be empty"),
            Self::TooLong => write!(f, "topic name must have at most {MAX_NAME} characters"),
            Self::Character(invalid) => write!(
                f,
                "invalid character '{}' in topic name",
                invalid.escape_debug()
            ),
        }
    }
}

/// Validates the length and characters of a topic name.
pub(crate) fn check_name(text: &str) -> Result<(), InvalidName> {
    check(text, "._-")
}

fn check(text: &str, marks: &str) -> Result<(), InvalidName> {
    let legal = |c: char| c.is_ascii_alphanumeric() || marks.contains(c);
    match text.chars().find(|&c| !legal(c)) {
        _ if text.is_empty() => Err(InvalidName::Empty),
        _ if text.len() > MAX_NAME => Err(InvalidName::TooLong),
        Some(invalid) => Err(InvalidName::Character(invalid)),
        None => Ok(()),
    }
}

impl fmt::Display for TopicArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(text) | Self::Glob(text) => f.write_str(text),
        }
    }
}

impl TopicArg {
    /// Whether `topic` equals this name or matches this pattern.
    pub(crate) fn matches(&self, topic: &str) -> bool {
        match self {
            Self::Name(name) => name == topic,
            Self::Glob(pattern) => matches_glob(pattern, topic),
        }
    }

    /// Advice for an unmatched pattern that looks like a regular expression.
    pub(crate) fn regex_hint(&self) -> Option<String> {
        match self {
            Self::Glob(pattern) if pattern.contains(".*") => Some(format!(
                "patterns are globs, not regular expressions, and '.' is literal: try '{}'",
                pattern.replace(".*", "*")
            )),
            _ => None,
        }
    }

    /// The topic name, or `None` for a pattern.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Name(name) => Some(name),
            Self::Glob(_) => None,
        }
    }
}

/// Whether any argument matches `topic`. An empty list matches every topic.
pub(crate) fn any_matches(topics: &[TopicArg], topic: &str) -> bool {
    topics.is_empty() || topics.iter().any(|arg| arg.matches(topic))
}

/// Whether no `--exclude-topic` argument matches `topic`.
pub(crate) fn none_matches(excluded: &[TopicArg], topic: &str) -> bool {
    !excluded.iter().any(|arg| arg.matches(topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arg(text: &str) -> TopicArg {
        text.parse().expect("topic name or glob should parse")
    }

    #[test]
    fn literal_topic_name_requires_an_exact_match() {
        assert_eq!(arg("orders.eu"), TopicArg::Name("orders.eu".to_owned()));
        assert!(arg("orders.eu").matches("orders.eu"));
        assert!(!arg("orders.eu").matches("ordersxeu"));
        assert!(!arg("orders").matches("orders2"));
    }

    #[test]
    fn globs_match_whole_topic_names() {
        for (pattern, topic) in [
            ("*", "a"),
            ("orders.*", "orders.eu"),
            ("orders.*", "orders."),
            ("*.eu", "orders.v1.eu"),
            ("o*s.?u", "orders.eu"),
            ("**a**", "bab"),
            ("*ab*ab", "abxabab"),
        ] {
            assert!(arg(pattern).matches(topic), "{pattern} must match {topic}");
        }
        for (pattern, topic) in [
            ("orders.*", "orders"),
            ("orders.*", "ordersxeu"),
            ("?", "ab"),
            ("*b", "ba"),
            ("a*a", "a"),
            ("*ab*ab", "abab2"),
        ] {
            assert!(
                !arg(pattern).matches(topic),
                "{pattern} must not match {topic}"
            );
        }
    }

    #[test]
    fn glob_with_many_wildcards_does_not_backtrack_exponentially() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let (pattern, topic) = (arg(&("*a".repeat(100) + "b")), "a".repeat(249));
        std::thread::spawn(move || sender.send(pattern.matches(&topic)));
        let deadline = std::time::Duration::from_secs(60);
        assert_eq!(receiver.recv_timeout(deadline), Ok(false));
    }

    #[test]
    fn invalid_topic_names_are_rejected() {
        let error = |text: &str| {
            text.parse::<TopicArg>()
                .expect_err("invalid topic name should be rejected")
        };
        assert_eq!(error(""), "topic name must not be empty");
        assert_eq!(
            error(&"a".repeat(250)),
            "topic name must have at most 249 characters"
        );
        assert_eq!(
            error("orders[0-9]+"),
            "invalid character '[' in topic name; a pattern is a glob with * (any characters) and ? (one), \
             not a regular expression"
        );
    }

    #[test]
    fn empty_topic_filter_matches_all_topics() {
        assert!(any_matches(&[], "a"));
        assert!(any_matches(&[arg("b"), arg("a*")], "a"));
        assert!(!any_matches(&[arg("b")], "a"));
    }
}
