//! Parses the command line, including spellings that Apache Kafka's tools accept and clap does not.

use std::ffi::OsString;

use clap::{Command, FromArgMatches};

use crate::args::{self, Cli};

/// Parses the process's arguments, which start with the program name.
pub(crate) fn parse(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let root = args::command();
    let args = normalize(&root, args);
    Cli::from_arg_matches_mut(&mut root.try_get_matches_from(args)?)
}

/// Rewrites arguments into spellings that clap accepts: `-flag` becomes `--flag`, and
/// `--topic -name` becomes `--topic=-name`.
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
    fn argument_parser_accepts_long_flags_written_with_a_single_dash() {
        for (input, expected) in [
            ("k", "k"),
            ("k elect -help -partition=0", "k elect --help --partition=0"),
            ("k leaders -topic -t", "k leaders --topic=-t"),
            ("k elect -topic -dry-run", "k elect --topic --dry-run"),
            ("k elect --topic --dryrun", "k elect --topic --dryrun"),
            ("k format -sg -c -", "k format -sg -c -"),
            ("k server -- -config", "k server -- -config"),
        ] {
            let args = normalize(&args::command(), input.split(' ').map(OsString::from));
            assert_eq!(args, Vec::from_iter(expected.split(' ')));
        }
    }
}
