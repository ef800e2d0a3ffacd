//! Decides which of a run's `--topic` and `--exclude-topic` flags a printed command repeats.
//!
//! An exclusion means something else to each command. A drain's accepts an outage of the topic,
//! whereas an election's only leaves its leaders alone. No printed command may accept an outage
//! that the operator has not accepted.

use super::{first_word, flag};
use crate::ui::patterns::TopicArg;

/// The topic flags of this run.
#[derive(Debug, Default)]
pub(crate) struct TopicFlags {
    pub(crate) purpose: Purpose,
    pub(crate) selected: Vec<TopicArg>,
    pub(crate) excluded: Vec<TopicArg>,
    /// The value of `--partition`.
    pub(crate) partitions: Option<String>,
}

/// What a run selects its topics for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// They must stay available while a node stops.
    Stop,
    /// They must be healthy.
    Health,
    /// Their leaders are to be balanced.
    Balance,
    /// They are to get new leaders.
    Election,
    /// They are to be changed or shown.
    #[default]
    Other,
}

impl TopicFlags {
    /// Returns the flags for the klamm command with these `args`, each with a leading space.
    pub(super) fn for_command(&self, args: &str) -> String {
        let (selects, excludes) = match (first_word(args), self.purpose) {
            ("check", purpose) if args.contains(" --stop") => (false, purpose == Purpose::Stop),
            ("check", Purpose::Health) | ("balance", Purpose::Balance) => (true, true),
            ("check" | "drain", Purpose::Stop) | ("elect" | "balance", _) => (false, true),
            // A recovery of other partitions would accept a loss that the operator has not chosen.
            ("recover", Purpose::Election) => (true, false),
            _ => (false, false),
        };

        let mut flags = String::new();
        for (is_kept, name, patterns) in [
            (selects, "topic", &self.selected),
            (excludes, "exclude-topic", &self.excluded),
        ] {
            for pattern in patterns.iter().filter(|_| is_kept) {
                flags.extend([" ", &flag(name, &pattern.to_string())]);
            }
        }

        let is_recovery = first_word(args) == "recover" && !flags.is_empty();
        if let Some(partitions) = self.partitions.as_ref().filter(|_| is_recovery) {
            flags.extend([" ", &flag("partition", partitions)]);
        }
        flags
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stop_passes_its_exclusions_to_the_check_of_a_stop() {
        const EXCLUDED: &str = " --exclude-topic 'tmp*'";
        const BOTH: &str = " --topic=-a --exclude-topic 'tmp*'";

        for (args, expected) in [
            ("check --stop 1 --strict", [EXCLUDED, "", ""]),
            ("check --wait 2m", [EXCLUDED, BOTH, ""]),
            ("drain 1 --plan p", [EXCLUDED, "", ""]),
            ("elect --all", [EXCLUDED; 3]),
            ("balance --dry-run", [EXCLUDED, EXCLUDED, BOTH]),
            ("restore p", [""; 3]),
            ("recover", [""; 3]),
        ] {
            let found = [Purpose::Stop, Purpose::Health, Purpose::Balance].map(|purpose| {
                let topics = TopicFlags {
                    purpose,
                    selected: vec!["-a".parse().unwrap()],
                    excluded: vec!["tmp*".parse().unwrap()],
                    partitions: Some("0".to_owned()),
                };
                topics.for_command(args)
            });
            assert_eq!(found, expected, "{args}");
        }
    }
}
