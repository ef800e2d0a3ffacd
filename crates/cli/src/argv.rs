//! Parses the command line, including spellings that Apache Kafka's tools accept and clap does not.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{ArgMatches, Command, FromArgMatches};
use klamm_plan::Expectation;

use crate::args::{self, Cli};
use crate::commands::reassignments::translate_kafka_flags;
use crate::ui::command::{Purpose, TopicFlags, flag};
use crate::ui::output::Format;
use crate::ui::patterns::TopicArg;

/// A parsed command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) command: args::Command,
    /// Whether the result is a JSON object whose `ok` is known only at exit.
    pub(crate) defers_json: bool,
    pub(crate) topics: TopicFlags,
    /// The flags that printed commands for planned work repeat.
    pub(crate) policy_flags: Vec<String>,
}

/// Parses the process's arguments, which start with the program name.
pub(crate) fn parse(args: Vec<OsString>) -> Result<Invocation, clap::Error> {
    let root = args::command();
    let args = normalize(&root, args);
    let matches = root.try_get_matches_from(&args).map_err(suggest_rebalance);
    let matches = matches.map_err(|error| translate_kafka_flags(&args).unwrap_or(error))?;
    let Cli { command } = Cli::from_arg_matches(&matches)?;
    Ok(Invocation {
        defers_json: command.takes_ok_from_exit() && format(&matches) == Some(Format::Json),
        topics: topic_flags(&matches).unwrap_or_default(),
        policy_flags: policy_flags(&matches).unwrap_or_default(),
        command,
    })
}

/// For `klamm rebalance`, clap would suggest only `balance`, which moves no data.
fn suggest_rebalance(mut error: clap::Error) -> clap::Error {
    const TIP: &str =
        "'reassignments --generate --rebalance' moves replicas; 'balance' moves only leaders";

    let unknown = error.get(ContextKind::InvalidSubcommand);
    if matches!(unknown, Some(ContextValue::String(name)) if name == "rebalance") {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![TIP.into()]),
        );
    }
    error
}

fn format(matches: &ArgMatches) -> Option<Format> {
    let (_, flags) = matches.subcommand()?;
    flags.get_one("output").copied()
}

fn topic_flags(matches: &ArgMatches) -> Option<TopicFlags> {
    let (name, flags) = matches.subcommand()?;
    let patterns = |id| {
        let values = flags.try_get_many::<TopicArg>(id).unwrap_or_default();
        values.into_iter().flatten().cloned().collect()
    };

    let partitions = flags.try_get_raw("partition").unwrap_or_default();
    let partitions = partitions.and_then(|mut values| values.next());

    let purpose = match name {
        "check" if !flags.contains_id("stop") => Purpose::Health,
        "check" | "drain" | "roll" => Purpose::Stop,
        "balance" => Purpose::Balance,
        "elect" => Purpose::Election,
        _ => Purpose::Other,
    };
    Some(TopicFlags {
        purpose,
        selected: patterns("topic"),
        excluded: patterns("exclude_topic"),
        partitions: partitions.map(|text| text.to_string_lossy().into_owned()),
    })
}

fn policy_flags(matches: &ArgMatches) -> Option<Vec<String>> {
    let (_, flags) = matches.subcommand()?;
    let is_set = |id| matches!(flags.try_get_one(id), Ok(Some(true)));

    let mut repeated = Vec::new();
    repeated.extend(is_set("strict").then(|| "--strict".to_owned()));
    repeated.extend(is_set("no_pace").then(|| "--no-pace".to_owned()));

    // Without --pace, a batch size turns the pacing off.
    let has_batch_size = flags.try_contains_id("batch_size").unwrap_or(false);
    repeated.extend((is_set("pace") && has_batch_size).then(|| "--pace".to_owned()));

    // Only a roll takes the other kinds of expectations.
    let expectations = flags.try_get_many("expect").unwrap_or_default();
    for expectation in expectations.into_iter().flatten() {
        if let Expectation::Key(key) = expectation {
            repeated.push(flag("expect", key));
        }
    }

    let listeners = flags
        .try_get_many::<String>("exclude_listener")
        .unwrap_or_default();
    for name in listeners.into_iter().flatten() {
        repeated.push(flag("exclude-listener", name));
    }
    Some(repeated)
}

/// Rewrites arguments into spellings that clap accepts: `-flag` becomes `--flag`, `--json` becomes
/// `--output=json`, and `--topic -name` becomes `--topic=-name`.
///
/// Unlike clap's `allow_hyphen_values`, this never takes a flag as a topic name. Otherwise,
/// `--topic $TOPIC --dry-run` with an empty `$TOPIC` would parse `--dry-run` as the topic.
fn normalize(root: &Command, args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args = args.into_iter().peekable();
    let mut normalized: Vec<_> = args.by_ref().take(2).collect();
    if let Some(mut command) = normalized
        .get(1)
        .and_then(|name| root.find_subcommand(name).cloned())
    {
        command.build();
        while let Some(arg) = args.next_if(|arg| arg != "--") {
            let single_dash = arg
                .to_str()
                .and_then(|arg| arg.strip_prefix('-'))
                .filter(|rest| !rest.starts_with('-'));
            match (single_dash, normalized.last_mut()) {
                (Some(flag), _) if is_long_flag(&command, flag) => {
                    normalized.push(format!("--{flag}").into())
                }
                (Some(name), Some(previous)) if previous == "--topic" => {
                    previous.push(format!("=-{name}"))
                }
                _ if arg == "--json" && is_long_flag(&command, "output") => {
                    normalized.push("--output=json".into())
                }
                _ => normalized.push(arg),
            }
        }
    }
    normalized.extend(args);
    normalized
}

fn is_long_flag(command: &Command, flag: &str) -> bool {
    let name = flag.split_once('=').map_or(flag, |(name, _)| name);
    command
        .get_arguments()
        .any(|arg| arg.get_long() == Some(name))
        || command
            .get_subcommands()
            .any(|nested| is_long_flag(nested, flag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_spellings_are_normalized() {
        for (input, expected) in [
            ("k", "k"),
            ("k elect -help -partition=0", "k elect --help --partition=0"),
            ("k leaders -topic -t", "k leaders --topic=-t"),
            ("k elect -topic -dry-run", "k elect --topic --dry-run"),
            ("k elect --topic --dryrun", "k elect --topic --dryrun"),
            ("k health --json", "k health --output=json"),
            ("k quorum status --json", "k quorum status --output=json"),
            ("k server --json", "k server --json"),
            ("k format -sg -c -", "k format -sg -c -"),
            ("k server -- -config", "k server -- -config"),
        ] {
            let args = normalize(&args::command(), input.split(' ').map(OsString::from));
            assert_eq!(args, Vec::from_iter(expected.split(' ')));
        }
    }
}
