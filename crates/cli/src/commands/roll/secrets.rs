//! Keeps the secrets that a shell has expanded into a command out of klamm's output.

use std::env;

use crate::ui::command::{flag, word_on_one_line};

/// A name that contains one of these suggests a secret.
const SECRET_PARTS: [&str; 5] = ["PASSWORD", "PASSWD", "PASSPHRASE", "SECRET", "CREDENTIAL"];
/// So does a name with a word that ends in one of these. They also begin harmless words.
const SECRET_ENDINGS: [&str; 5] = ["PASS", "PW", "PWD", "TOKEN", "KEY"];

/// The environment variables whose names suggest a secret.
pub(super) struct Secrets {
    /// The names and values.
    variables: Vec<(String, String)>,
}

impl Secrets {
    pub(super) fn from_environment() -> Self {
        let variables = env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::among(variables)
    }

    fn among(variables: impl Iterator<Item = (String, String)>) -> Self {
        let mut variables: Vec<_> = variables
            .filter(|(name, value)| !value.is_empty() && is_shell_name(name) && is_secret(name))
            .collect();
        variables.sort();
        Self { variables }
    }

    /// Formats a flag for a shell, with a reference to its variable in place of each secret. A
    /// shell that lacks the variable fails, instead of running the command with an empty value.
    pub(super) fn flag(&self, name: &str, value: &str) -> String {
        if self.has_escaped_secret(value) {
            let variable = name.to_ascii_uppercase();
            return format!("--{name}=\"${{{variable}:?set it to your --{name} command}}\"");
        }
        if self.first_in(value).is_none() {
            return flag(name, value);
        }

        let mut word = String::new();
        let mut rest = value;
        while let Some((start, variable, secret)) = self.first_in(rest) {
            if start > 0 {
                word += &word_on_one_line(&rest[..start]);
            }
            word += &format!("\"${{{variable}:?}}\"");
            rest = &rest[start + secret.len()..];
        }
        if !rest.is_empty() {
            word += &word_on_one_line(rest);
        }

        format!("--{name}={word}")
    }

    /// Whether `text` has a secret with added quotes or backslashes, which no reference reproduces.
    fn has_escaped_secret(&self, text: &str) -> bool {
        let unquoted = |text: &str| text.replace(['\'', '"', '\\'], "");

        let mut rest = text.to_owned();
        while let Some((start, _, secret)) = self.first_in(&rest) {
            rest.replace_range(start..start + secret.len(), "\0");
        }
        let rest = unquoted(&rest);

        let mut secrets = self.variables.iter().map(|(_, value)| unquoted(value));
        secrets.any(|secret| !secret.is_empty() && rest.contains(&secret))
    }

    /// Returns the position, the variable and the value of the first secret in `text`. Of several
    /// at one position, that is the longest, whose end would otherwise be printed.
    fn first_in(&self, text: &str) -> Option<(usize, &str, &str)> {
        self.variables
            .iter()
            .filter_map(|(name, value)| Some((text.find(value)?, name.as_str(), value.as_str())))
            .min_by_key(|&(start, _, value)| (start, std::cmp::Reverse(value.len())))
    }
}

fn is_shell_name(name: &str) -> bool {
    let has_only_word_characters = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    has_only_word_characters && !name.starts_with(|c: char| c.is_ascii_digit())
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    // The shell's working directories.
    if name == "PWD" || name == "OLDPWD" {
        return false;
    }

    let has_secret_ending = |word: &str| {
        let singular = word.strip_suffix('S').unwrap_or(word);
        SECRET_ENDINGS
            .iter()
            .any(|ending| word.ends_with(ending) || singular.ends_with(ending))
    };
    let mut words = name.split(|c: char| !c.is_ascii_alphabetic());

    SECRET_PARTS.iter().any(|part| name.contains(part)) || words.any(has_secret_ending)
}

#[cfg(all(test, unix))]
mod tests {
    use std::process::{Command, Output};

    use super::*;

    const VARIABLES: [(&str, &str); 5] = [
        ("PASSWORD", "s3cr'et $x"),
        ("API_KEY", "s3cr"),
        ("vault_token", "line\n*"),
        ("EMPTY_SECRET", ""),
        ("NO-SHELL-KEY", "probe"),
    ];

    fn printed(value: &str) -> String {
        let variables = VARIABLES.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Secrets::among(variables.into_iter()).flag("verify", value)
    }

    fn paste(flag: &str, variables: &[(&str, &str)]) -> Output {
        let mut shell = Command::new("/bin/bash");
        shell.env_clear().envs(variables.iter().copied());
        let script = format!("printf '%s|' {flag}");
        let output = shell.args(["-c", &script]).output();
        output.expect("bash is installed")
    }

    #[test]
    fn printed_flag_lacks_the_secrets_and_has_the_same_value_in_the_shell() {
        for value in [
            "./probe -X sasl.password=s3cr'et $x",
            "s3cr",
            "s3crs3cr'et $xs3cr",
            "-k 's3cr' \"$KLAMM_NODE_ID\"\n\tline\n* é",
        ] {
            let flag = printed(value);
            for part in ["s3cr", "et $x", "line", "\n"] {
                assert!(!flag.contains(part), "{flag}");
            }

            let pasted = String::from_utf8(paste(&flag, &VARIABLES).stdout).unwrap();
            assert_eq!(pasted, format!("--verify={value}|"));

            let elsewhere = paste(&flag, &[]);
            assert!(!elsewhere.status.success() && elsewhere.stdout.is_empty());
        }
    }

    #[test]
    fn command_with_an_escaped_secret_is_replaced_as_a_whole() {
        let variables = [("PW".to_owned(), r#"it's "hidden""#.to_owned())];
        let secrets = Secrets::among(variables.into_iter());

        for value in [
            r#"it\'s\ \"hidden\""#,
            r#"'it'\''s "hidden"'"#,
            r#""it's \"hidden\"""#,
        ] {
            let flag = secrets.flag("verify", &format!("./probe {value}"));
            assert!(!flag.contains("hidden"), "{flag}");

            assert!(!paste(&flag, &[]).status.success());
            assert_eq!(paste(&flag, &[("VERIFY", "a b")]).stdout, b"--verify=a b|");
        }
    }

    #[test]
    fn command_without_a_secret_is_printed_as_it_is() {
        let value = "./probe -X sasl.password=$PASSWORD";
        assert_eq!(printed(value), flag("verify", value));
    }

    #[test]
    fn only_names_that_suggest_a_secret_count() {
        let secret = "PGPASSWORD SSHPASS db_pass MYSQL_PWD KAFKA_PW \
                      AWS_SECRET_ACCESS_KEY apiKey KEY2 \
                      CI_JOB_TOKEN TOKEN_A API_KEYS KAFKA_SSL_KEYSTORE_CREDENTIALS";
        for name in secret.split(' ') {
            assert!(is_secret(name), "{name}");
        }
        for name in "PWD OLDPWD PATH USER KEYTIMEOUT TOKENIZERS_PARALLELISM".split(' ') {
            assert!(!is_secret(name), "{name}");
        }
    }
}
