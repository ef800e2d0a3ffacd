//! Environment variables, and the system properties that they would give to a JVM.

use std::collections::BTreeMap;

/// The variables that hold JVM options, from the lowest precedence to the highest.
const JVM_OPTIONS: [&str; 4] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_OPTS",
    "_JAVA_OPTIONS",
];

/// A snapshot of the environment, so that tests can supply their own.
#[derive(Clone, Default)]
pub(crate) struct Environment {
    variables: BTreeMap<String, String>,
    java_properties: BTreeMap<String, String>,
}

impl Environment {
    pub(crate) fn of_process() -> Self {
        let unicode = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self::new(unicode.collect())
    }

    /// An environment in which EC2 instance metadata is disabled unless `variables` enable it.
    #[cfg(test)]
    pub(crate) fn for_test(variables: &[(&str, &str)]) -> Self {
        let all = [("AWS_EC2_METADATA_DISABLED", "true")]
            .iter()
            .chain(variables);
        Self::new(
            all.map(|&(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    fn new(variables: BTreeMap<String, String>) -> Self {
        let options = JVM_OPTIONS.into_iter().flat_map(|name| {
            // Kafka's scripts expand their variable in the shell, which leaves quotes in place.
            let quotes: &[char] = if name == "KAFKA_OPTS" {
                &[]
            } else {
                &['"', '\'']
            };
            split_options(variables.get(name).map_or("", String::as_str), quotes)
        });
        let java_properties = options
            .filter_map(|option| {
                let (name, value) = option.strip_prefix("-D")?.split_once('=')?;
                Some((name.to_owned(), value.to_owned()))
            })
            .collect();
        Self {
            variables,
            java_properties,
        }
    }

    /// The value of a variable. An empty variable counts as unset.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.variables
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// The value of the last `-Dname=value` among the JVM options.
    pub(crate) fn java_property(&self, name: &str) -> Option<&str> {
        self.java_properties.get(name).map(String::as_str)
    }
}

/// Splits `text` at whitespace outside of `quotes`, and removes the quotes.
fn split_options(text: &str, quotes: &[char]) -> Vec<String> {
    let (mut options, mut option) = (Vec::new(), String::new());
    let mut open_quote = None;
    for c in text.chars() {
        match open_quote {
            Some(quote) if c == quote => open_quote = None,
            None if quotes.contains(&c) => open_quote = Some(c),
            None if c.is_whitespace() => options.push(std::mem::take(&mut option)),
            _ => option.push(c),
        }
    }
    options.push(option);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_properties_from_java_option_variables_follow_the_precedence_of_the_jvm() {
        let env = Environment::for_test(&[
            ("JAVA_TOOL_OPTIONS", "-Da='x y' -Db=tool -Dc=tool"),
            ("JDK_JAVA_OPTIONS", "-Db=launcher  -Dc=launcher"),
            ("KAFKA_OPTS", "-Dc=first -Dc=it's -Dd=script"),
            ("_JAVA_OPTIONS", "-Dd=last"),
        ]);
        assert_eq!(
            ["a", "b", "c", "d"].map(|name| env.java_property(name)),
            ["x y", "launcher", "it's", "last"].map(Some)
        );
    }
}
