//! Environment variables, and the JVM system properties in `KAFKA_OPTS`.

use std::collections::BTreeMap;

/// A snapshot of the environment, so that tests can supply their own.
#[derive(Clone, Default)]
pub(crate) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(crate) fn of_process() -> Self {
        let unicode = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self(unicode.collect())
    }

    /// An environment in which EC2 instance metadata is disabled unless `variables` enable it.
    #[cfg(test)]
    pub(crate) fn for_test(variables: &[(&str, &str)]) -> Self {
        let all = [("AWS_EC2_METADATA_DISABLED", "true")]
            .iter()
            .chain(variables);
        Self(
            all.map(|&(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    /// The value of a variable. An empty variable counts as unset.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// The value of the last `-Dname=value` in `KAFKA_OPTS`. As in Kafka's scripts, the variable is
    /// split at whitespace.
    pub(crate) fn java_property(&self, name: &str) -> Option<&str> {
        let mut options = self.variable("KAFKA_OPTS")?.split_whitespace().rev();
        options.find_map(|option| {
            option
                .strip_prefix("-D")?
                .strip_prefix(name)?
                .strip_prefix('=')
        })
    }
}
