//! JAAS login configuration, from `sasl.jaas.config` or from the file named in `KAFKA_OPTS`.
//!
//! ```text
//! file   = { name "{" { module } "}" ";" }
//! module = class flag { key "=" value } ";"
//! ```
//!
//! Syntax errors give a position and never quote the text, any part of which may be a password.

use crate::environment::Environment;
use crate::error::Invalid;
use crate::files;
use crate::options::Options;

pub(crate) const KEY: &str = "sasl.jaas.config";
pub(crate) const FILE_PROPERTY: &str = "java.security.auth.login.config";

/// A JAAS login module entry: a class name and its options.
pub struct LoginModule {
    pub(crate) class: String,
    pub(crate) options: Options,
    /// The setting that supplied the login module, for error messages.
    origin: &'static str,
}

impl LoginModule {
    pub(crate) fn invalid(&self, message: impl Into<String>) -> Invalid {
        Invalid::new(self.origin, message)
    }

    /// Calls `read` with the login module's options. If `read` fails, the error is rewritten to
    /// name the JAAS setting and the option.
    pub(crate) fn read<'a, T>(
        &'a self,
        read: impl FnOnce(&'a Options) -> Result<T, Invalid>,
    ) -> Result<T, Invalid> {
        read(&self.options)
            .map_err(|Invalid { key, message }| self.invalid(format!("option {key}: {message}")))
    }
}

/// Loads the login module from `sasl.jaas.config`, or else the modules in `section` of the JAAS
/// file named in `KAFKA_OPTS`. The result is never empty.
pub(crate) fn load(
    options: &Options,
    env: &Environment,
    section: &str,
) -> Result<Vec<LoginModule>, Invalid> {
    if let Some(text) = options.get(KEY) {
        let module = parse_inline(text).map_err(|message| Invalid::new(KEY, message))?;
        return Ok(vec![module]);
    }
    let Some(path) = env.java_property(FILE_PROPERTY) else {
        let message = format!("SASL requires this property, or KAFKA_OPTS=-D{FILE_PROPERTY}=FILE");
        return Err(Invalid::new(KEY, message));
    };
    read_file(path, |text| {
        parse_required_section(text, section, |name| system_property(env, name))
    })
}

/// Loads a listener's login modules from the JAAS file named in `KAFKA_OPTS`, if there is one.
pub(crate) fn load_server(env: &Environment, listener: &str) -> Result<Vec<LoginModule>, Invalid> {
    let Some(path) = env.java_property(FILE_PROPERTY) else {
        return Ok(Vec::new());
    };
    read_file(path, |text| {
        let section = |name: &str| parse_section(text, name, |name| system_property(env, name));
        match section(&format!("{}.KafkaServer", listener.to_lowercase()))? {
            modules if modules.is_empty() => section("KafkaServer"),
            modules => Ok(modules),
        }
    })
}

fn read_file<T>(path: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, Invalid> {
    // Java accepts a URL, and a second '=' that overrides the JVM's other login files.
    let path = path.trim_start_matches('=').trim_start_matches("file:");
    files::read_commented(path)
        .and_then(|text| parse(&text).map_err(|error| format!("{path}: {error}")))
        .map_err(|message| Invalid::new(FILE_PROPERTY, message))
}

fn system_property<'a>(env: &'a Environment, name: &str) -> Option<&'a str> {
    match name {
        "/" => Some("/"),
        "user.home" => env.java_property(name).or(env.variable("HOME")),
        "user.name" => env.java_property(name).or(env.variable("USER")),
        _ => env.java_property(name),
    }
}

/// Parses the value of `sasl.jaas.config`.
pub fn parse_inline(text: &str) -> Result<LoginModule, String> {
    let mut parser = Parser { text, rest: text };
    let (class, options) = parser.module()?;
    if !parser.is_at_end() {
        return Err(parser.expected("nothing after the first login module"));
    }
    Ok(LoginModule {
        class,
        options: options.into_iter().collect(),
        origin: KEY,
    })
}

/// Parses a JAAS file and returns the first login module of `section`. `property` resolves
/// `${name}`.
#[cfg(any(test, feature = "testing"))]
pub fn parse_file<'a>(
    text: &str,
    section: &str,
    property: impl Fn(&str) -> Option<&'a str>,
) -> Result<LoginModule, String> {
    parse_required_section(text, section, property).map(|mut modules| modules.remove(0))
}

fn parse_required_section<'a>(
    text: &str,
    section: &str,
    property: impl Fn(&str) -> Option<&'a str>,
) -> Result<Vec<LoginModule>, String> {
    let modules = parse_section(text, section, property)?;
    if modules.is_empty() {
        return Err(format!(
            "a {section} section with a login module is required"
        ));
    }
    Ok(modules)
}

fn parse_section<'a>(
    text: &str,
    section: &str,
    property: impl Fn(&str) -> Option<&'a str>,
) -> Result<Vec<LoginModule>, String> {
    let mut parser = Parser { text, rest: text };
    let mut modules = Vec::new();
    while !parser.is_at_end() {
        let name = parser.string("a section name")?;
        parser.expect('{')?;
        while !parser.accept('}') {
            let (class, mut options) = parser.module()?;
            if name != section {
                continue;
            }
            for (key, value) in &mut options {
                *value = expand(value, &property).ok_or_else(|| {
                    format!("option {key} refers to a system property that KAFKA_OPTS does not set")
                })?;
            }
            modules.push(LoginModule {
                class,
                options: options.into_iter().collect(),
                origin: FILE_PROPERTY,
            });
        }
        parser.expect(';')?;
    }
    Ok(modules)
}

fn expand<'a>(mut value: &str, property: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, reference)) = value.split_once("${")
        && let Some((name, after)) = reference.split_once('}')
    {
        expanded.extend([before, property(name)?]);
        value = after;
    }
    Some(expanded + value)
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Parser<'_> {
    fn module(&mut self) -> Result<(String, Vec<(String, String)>), String> {
        const FLAG: &str = "required, requisite, sufficient or optional after the class name";
        let class = self.string("a login module class")?;
        let flag = self.string(FLAG)?.to_ascii_lowercase();
        if !matches!(&*flag, "required" | "requisite" | "sufficient" | "optional") {
            return Err(self.expected(FLAG));
        }
        let mut options = Vec::new();
        while !self.accept(';') {
            let key = self.string("an option or the final ';'")?;
            self.expect('=')?;
            options.push((key, self.string("a quoted value")?));
        }
        Ok((class, options))
    }

    /// Reads a string. Unlike a comment, it must have been decoded without errors.
    fn string(&mut self, description: &str) -> Result<String, String> {
        let string = self.quoted_or_word(description)?;
        if string.contains(char::REPLACEMENT_CHARACTER) {
            let parsed = &self.text[..self.text.len() - self.rest.len()];
            let line = parsed.lines().count();
            return Err(klamm_config::TextError::Undecodable { line }.to_string());
        }
        Ok(string)
    }

    /// Reads a quoted string or a bare word. As in Java, a word must not start like a number.
    fn quoted_or_word(&mut self, description: &str) -> Result<String, String> {
        if let Some(quote) = ['"', '\''].into_iter().find(|&quote| self.accept(quote)) {
            return self
                .quoted(quote)
                .ok_or_else(|| self.expected("a closing quote"));
        }
        let starts_word = |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '$' | '\u{a0}'..);
        if !self.rest.starts_with(starts_word) {
            return Err(self.expected(description));
        }
        let end = self
            .rest
            .find(|c| !starts_word(c) && !matches!(c, '0'..='9' | '.' | '-'));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        Ok(word.to_owned())
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut value = String::new();
        loop {
            match self.next_char()? {
                '\n' | '\r' => return None,
                '\\' => value.push(self.escape()?),
                c if c == quote => return Some(value),
                c => value.push(c),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        // The longest run of up to three octal digits that fits in a byte.
        for digits in (1..=3).rev() {
            if let Some((octal, rest)) = self.rest.split_at_checked(digits)
                && !octal.starts_with('+')
                && let Ok(byte) = u8::from_str_radix(octal, 8)
            {
                self.rest = rest;
                return Some(byte.into());
            }
        }
        Some(match self.next_char()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }

    fn next_char(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn accept(&mut self, symbol: char) -> bool {
        self.skip_comments();
        self.rest.starts_with(symbol) && self.next_char().is_some()
    }

    fn expect(&mut self, symbol: char) -> Result<(), String> {
        if self.accept(symbol) {
            Ok(())
        } else {
            Err(self.expected(&format!("'{symbol}'")))
        }
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_comments();
        self.rest.is_empty()
    }

    fn skip_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|c| c <= ' ');
            let end = match self.rest.split_at_checked(2) {
                Some(("/*", comment)) => comment.split_once("*/"),
                Some(("//", comment)) => comment.split_once('\n'),
                _ => return,
            };
            self.rest = end.map_or("", |(_, rest)| rest);
        }
    }

    fn expected(&self, description: &str) -> String {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|&c| c != '\n').count() + 1;
        format!("invalid JAAS syntax at line {line}, column {column}: expected {description}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jaas_values_are_unescaped_as_in_java() {
        for (written, value) in [
            (r#""a;b=c//d""#, "a;b=c//d"),
            (r#"'it"s'"#, "it\"s"),
            (r#""\"\\\q\t\101\477\+1""#, "\"\\q\tA'7+1"),
            ("/* old */ abc-1_$x // new\n", "abc-1_$x"),
            ("'${kept}'", "${kept}"),
        ] {
            let module =
                parse_inline(&format!("a.B REQUIRED password = {written};")).expect(written);
            assert_eq!(module.options.get("password"), Some(value));
        }
    }

    #[test]
    fn jaas_syntax_errors_do_not_echo_the_input() {
        for text in [
            "hunter2",
            "a.B hunter2;",
            "a.B required hunter2;",
            "a.B required password='hunter2'",
            "a.B required password='hunter2;",
            "a.B required password=1hunter2;",
            "a.B required password=a/hunter2;",
            "a.B required; hunter2 required;",
        ] {
            let error = parse_inline(text).err().expect(text);
            assert!(
                error.contains("column") && !error.contains("hunter2"),
                "error must give the column and omit the input: {error}"
            );
        }
    }

    #[test]
    fn jaas_file_section_is_selected_by_name_with_system_properties_expanded() {
        let text = "Other { a.A required x=\"${unset}\"; };\nKafkaClient {\n b.B required keyTab=\"${dir}/k\";\n};";
        let parse = |section| parse_file(text, section, |name| (name == "dir").then_some("/etc"));
        let module = parse("KafkaClient").expect("KafkaClient section should parse");
        assert_eq!(
            (&*module.class, module.options.get("keyTab")),
            ("b.B", Some("/etc/k"))
        );
        assert!(parse("Other").is_err_and(|error| error.contains("option x")));
        assert!(parse("Missing").is_err_and(|error| error.contains("Missing section")));
    }
}
