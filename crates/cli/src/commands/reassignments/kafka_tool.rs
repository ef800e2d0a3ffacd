//! Recognizes the flags and the saved output of `kafka-reassign-partitions.sh`, and names klamm's
//! equivalent. They are not accepted, because klamm's commands do more: `--execute` waits, and
//! removes its throttles.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use clap::error::ErrorKind;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::table::command_lines;

const TOOL: &str = "kafka-reassign-partitions.sh";
const FILE: &str = "--reassignment-json-file";
/// The tool's flags that klamm lacks.
const FLAGS: [&str; 10] = [
    "--verify",
    "--list",
    FILE,
    "--topics-to-move-json-file",
    "--broker-list",
    "--additional",
    "--disable-rack-aware",
    "--disallow-replication-factor-change",
    "--preserve-throttles",
    "--replica-alter-log-dirs-throttle",
];
/// The headings in the tool's output, the most useful first, each with a name for its JSON.
const SECTIONS: [(&str, &str); 2] = [
    ("Proposed partition reassignment configuration", "proposed"),
    ("Current partition replica assignment", "original"),
];

/// The flags of a command line, each with the word that follows it.
struct Flags<'a>(BTreeMap<&'a str, Option<&'a str>>);

/// Explains a command line that did not parse, if it has one of the tool's flags. `args` start with
/// the program's name.
pub(crate) fn translate_kafka_flags(args: &[OsString]) -> Option<clap::Error> {
    let words = Vec::from_iter(args.iter().filter_map(|it| it.to_str()));
    let [_, "reassignments", words @ ..] = &words[..] else {
        return None;
    };
    let flags = Flags::new(words);
    let foreign = FLAGS.into_iter().find(|it| flags.has(it))?;
    let (advice, commands) = flags.equivalent();
    let connection = flags.copy("--bootstrap-server") + &flags.copy("--command-config");
    let complete = |args| command::klamm(&format!("reassignments{args}{connection}"));
    let commands = command_lines(&Vec::from_iter(commands.iter().map(complete)));
    let text = format!("{foreign} is a flag of {TOOL}\n  next step: {advice}:\n{commands}");
    Some(clap::Error::raw(ErrorKind::UnknownArgument, text))
}

/// Explains a file that is not JSON, if it is the tool's output.
pub(super) fn saved_output(path: &Path, text: &str) -> Option<Problem> {
    let (line, name) = SECTIONS.into_iter().find_map(|(heading, name)| {
        let mut section = text
            .lines()
            .zip(1..)
            .skip_while(|(it, _)| it.trim() != heading);
        Some((section.find(|(it, _)| it.starts_with('{'))?.1, name))
    })?;
    let (source, extracted) = (
        path.to_string_lossy(),
        format!("{}.{name}.json", path.display()),
    );
    let (source, extracted) = (quoted(&source), quoted(&extracted));
    let problem = Problem::misuse(format!("failed to read {}", path.display()))
        .because(format!(
            "it is the whole output of {TOOL}, and not only its JSON"
        ))
        .next(format!(
            "extract the {name} assignment, and pass that file instead:"
        ));
    Some(problem.commands(vec![
        format!("sed -n {line}p < {source} > {extracted}"),
        command::klamm(&format!("reassignments --execute {extracted}")),
    ]))
}

impl<'a> Flags<'a> {
    fn new(words: &[&'a str]) -> Self {
        let flags = words.iter().enumerate().map(|(index, &word)| {
            let next = words
                .get(index + 1)
                .copied()
                .filter(|it| !it.starts_with('-'));
            let (flag, value) = word
                .split_once('=')
                .map_or((word, next), |(flag, it)| (flag, Some(it)));
            (
                if flag == "-b" {
                    "--bootstrap-server"
                } else {
                    flag
                },
                value,
            )
        });
        Self(flags.collect())
    }

    /// Returns the advice, and the arguments of each command that it offers.
    fn equivalent(&self) -> (&'static str, Vec<String>) {
        if self.has("--verify") {
            let advice = "klamm's --execute verifies its result, and removes its own throttles. To \
                          wait for another tool's reassignments, run";
            (advice, vec![" --wait 24h".to_owned()])
        } else if self.has("--cancel") {
            (
                "cancel by topic, or with --all",
                vec![" --cancel --topic NAME".to_owned()],
            )
        } else if self.has("--execute") || self.has(FILE) {
            let file = quoted(
                self.value(FILE)
                    .or(self.value("--execute"))
                    .unwrap_or("FILE"),
            );
            let mut args = format!(" --execute {file}{}", self.copy("--throttle"));
            for flag in ["--dry-run", "--strict"]
                .into_iter()
                .filter(|it| self.has(it))
            {
                args += &format!(" {flag}");
            }
            ("pass the file to --execute", vec![args])
        } else if self.has("--list") {
            ("listing needs no flag", vec![String::new()])
        } else {
            let goals =
                ["--add-broker", "--remove-broker"].map(|it| format!(" --generate {it} ID"));
            (
                "name the brokers that join or leave, and any topics with --topic",
                goals.into(),
            )
        }
    }

    fn has(&self, flag: &str) -> bool {
        self.0.contains_key(flag)
    }

    fn value(&self, flag: &str) -> Option<&'a str> {
        *self.0.get(flag)?
    }

    /// Returns a flag that both tools have, with its value and a leading space.
    fn copy(&self, flag: &str) -> String {
        self.value(flag)
            .map_or_else(String::new, |it| format!(" {flag} {}", quoted(it)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_translated() {
        let translate = |flags: &str| {
            let line = format!("klamm reassignments --bootstrap-server=k:1 {flags}");
            translate_kafka_flags(&Vec::from_iter(line.split(' ').map(OsString::from)))
        };
        for (flags, expected) in [
            ("--list", ""),
            ("--verify --reassignment-json-file a", " --wait 24h"),
            (
                "--cancel --reassignment-json-file a",
                " --cancel --topic NAME",
            ),
            (
                "--execute --reassignment-json-file $a --throttle 5",
                " --execute '$a' --throttle 5",
            ),
            (
                "--execute a --additional --dry-run",
                " --execute a --dry-run",
            ),
            (
                "--generate --broker-list 1,2",
                " --generate --add-broker ID",
            ),
        ] {
            let message = translate(flags).unwrap().to_string();
            let command = format!("klamm reassignments{expected} --bootstrap-server k:1\n");
            assert!(message.contains(&command), "{message}");
        }
        assert!(translate("--execute").is_none());
    }
}
