//! `ssl.principal.mapping.rules`: maps a certificate's subject to a user name.
//!
//! ```text
//! rules = rule { "," rule }
//! rule  = "DEFAULT" | "RULE:" pattern "/" replacement "/" [ "L" | "U" ]
//! ```

use regex_lite::Regex;

const SYNTAX: &str =
    "each rule must be DEFAULT or RULE:pattern/replacement/, optionally followed by L or U";

/// Principal mapping rules. The first rule whose pattern matches the whole subject applies.
#[derive(Debug)]
pub struct PrincipalRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Default,
    Rewrite(Rewrite),
}

#[derive(Debug)]
struct Rewrite {
    pattern: Regex,
    anchored: Regex,
    /// The replacement, in the syntax of [`regex_lite::Captures::expand`].
    template: String,
    convert_case: fn(&str) -> String,
}

impl PrincipalRules {
    /// Parses a comma-separated list of rules.
    pub fn parse(mut text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        while !text.trim().is_empty() {
            rules.push(match text.trim_start().strip_prefix("RULE:") {
                Some(rest) => {
                    text = rest;
                    Rule::Rewrite(Rewrite::parse(&mut text)?)
                }
                None if take_item(&mut text) == "DEFAULT" => Rule::Default,
                None => return Err(SYNTAX.into()),
            });
        }
        match rules.is_empty() {
            true => Err(SYNTAX.into()),
            false => Ok(Self(rules)),
        }
    }

    /// The user name for a distinguished name, or `None` if no rule matches.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Rewrite(rewrite) => rewrite.apply(subject),
        })
    }
}

impl Rewrite {
    fn parse(text: &mut &str) -> Result<Self, String> {
        let source = take_field(text).ok_or(SYNTAX)?;
        let replacement = take_field(text).ok_or(SYNTAX)?;
        let compile = |pattern: &str| {
            Regex::new(pattern).map_err(|error| format!("unsupported pattern: {error}"))
        };
        let pattern = compile(source)?;
        Ok(Self {
            anchored: compile(&format!("^(?:{source})$"))?,
            template: template(replacement, &pattern)
                .ok_or("'$' in a replacement must be followed by a group's number or {name}")?,
            pattern,
            convert_case: match take_item(text) {
                "" => str::to_owned,
                "L" => str::to_lowercase,
                "U" => str::to_uppercase,
                _ => return Err(SYNTAX.into()),
            },
        })
    }

    /// Maps a certificate subject to a user name. Returns `None` unless the rule's pattern matches
    /// the whole subject. Replacement follows Java's `replaceAll`. In particular, an empty match
    /// directly after another match is replaced too.
    fn apply(&self, subject: &str) -> Option<String> {
        self.anchored.find(subject)?;
        let (mut name, mut copied, mut next) = (String::new(), 0, 0);
        while next <= subject.len()
            && let Some(captures) = self.pattern.captures_at(subject, next)
        {
            let found = captures.get(0)?;
            name.push_str(&subject[copied..found.start()]);
            captures.expand(&self.template, &mut name);
            (copied, next) = (found.end(), found.end());
            if found.is_empty() {
                next += subject[next..].chars().next().map_or(1, char::len_utf8);
            }
        }
        Some((self.convert_case)(&(name + &subject[copied..])))
    }
}

/// Consumes the text up to the next comma or the end.
fn take_item<'a>(text: &mut &'a str) -> &'a str {
    let item;
    (item, *text) = text.split_once(',').unwrap_or((text, ""));
    item.trim()
}

/// Consumes the text up to the next unescaped slash.
fn take_field<'a>(text: &mut &'a str) -> Option<&'a str> {
    let mut is_escaped = false;
    let field;
    (field, *text) = text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })?;
    Some(field)
}

/// Converts a Java regex replacement string to `regex_lite` syntax, or returns `None` if it is
/// malformed. As in Java, `$12` means group 12 if that group exists, and otherwise group 1 followed
/// by `2`. As in Kafka, a reference to a group number that does not exist stays literal text.
fn template(replacement: &str, pattern: &Regex) -> Option<String> {
    let mut template = String::new();
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        let (group, after) = match c {
            '$' if rest.starts_with('{') => rest[1..]
                .split_once('}')
                .filter(|(name, _)| pattern.capture_names().any(|known| known == Some(name)))?,
            '$' => {
                rest.chars().next().filter(char::is_ascii_digit)?;
                let number = |len| rest.get(..len)?.parse::<usize>().ok();
                let groups = (1..)
                    .map_while(number)
                    .take_while(|group| *group < pattern.captures_len());
                rest.split_at(groups.count())
            }
            _ => ("", rest),
        };
        chars = after.chars();
        match if c == '\\' { chars.next()? } else { c } {
            '$' if group.is_empty() => template.push_str("$$"),
            '$' => template.extend(["${", group, "}"]),
            literal => template.push(literal),
        }
    }
    Some(template)
}
