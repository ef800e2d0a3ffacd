//! Recognizes the flags and the saved output of `kafka-reassign-partitions.sh`, and names klamm's
//! equivalent. They are not accepted, because klamm's commands do more: `--execute` waits, and
//! removes its throttles.

use std::ffi::OsString;
use std::path::Path;

use clap::error::ErrorKind;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;

const TOOL: &str = "kafka-reassign-partitions.sh";
const FILE: &str = "--reassignment-json-file";
const SAME_FACTOR: &str = "--disallow-replication-factor-change";
const NO_THROTTLE: &str = "-1";
/// The tool's flags that klamm expresses in another way.
const REPLACED: [&str; 5] = [
    "--verify",
    FILE,
    "--topics-to-move-json-file",
    "--broker-list",
    "--additional",
];
/// The tool's flags that have no equivalent.
const UNSUPPORTED: [&str; 4] = [
    "--disable-rack-aware",
    SAME_FACTOR,
    "--preserve-throttles",
    "--replica-alter-log-dirs-throttle",
];
/// The actions that both tools have, although with other arguments.
const ACTIONS: [&str; 3] = ["--cancel", "--execute", "--generate"];
/// The headings in the tool's output, the most useful first, each with a description of its JSON.
const SECTIONS: [(&str, &str); 2] = [
    (
        "Proposed partition reassignment configuration",
        "the proposed assignment",
    ),
    (
        "Current partition replica assignment",
        "the original assignment, which undoes the reassignment",
    ),
];

/// The flags of a command line, each with its value.
struct Flags<'a>(Vec<(&'a str, Option<&'a str>)>);

/// Explains a command line that did not parse, if it has one of the tool's flags. `args` start with
/// the program's name.
pub(crate) fn translate_kafka_flags(args: &[OsString]) -> Option<clap::Error> {
    let words = Vec::from_iter(args.iter().filter_map(|it| it.to_str()));
    let [_, "reassignments", words @ ..] = &words[..] else {
        return None;
    };
    let flags = Flags::new(words);
    let foreign = REPLACED
        .iter()
        .chain(&UNSUPPORTED)
        .find(|it| flags.has(it))?;
    let mut text = format!("{foreign} is a flag of {TOOL}\n");
    for flag in UNSUPPORTED.iter().filter(|it| flags.has(it)) {
        text += &format!("  note: klamm has no equivalent of {flag}\n");
    }
    let (advice, commands) = flags.equivalent();
    let complete = |args| command::klamm(&format!("reassignments{args}{}", flags.others()));
    let indent = |line: String| command::wrapped(&line, "    ", None);
    let commands: String = commands.iter().map(complete).map(indent).collect();
    text += &format!("  next step: {advice}:\n{commands}");
    Some(clap::Error::raw(ErrorKind::UnknownArgument, text))
}

/// Explains a file that is not JSON, if it is the tool's output.
pub(super) fn saved_output(path: &Path, text: &str) -> Option<Problem> {
    let (line, content) = SECTIONS.into_iter().find_map(|(heading, content)| {
        let mut section = text
            .lines()
            .zip(1..)
            .skip_while(|(it, _)| it.trim() != heading);
        Some((section.find(|(it, _)| it.starts_with('{'))?.1, content))
    })?;
    let source = path.to_string_lossy();
    let problem = Problem::misuse(format!("failed to read {source}"))
        .because(format!(
            "it is the whole output of {TOOL}, and not only its JSON"
        ))
        .next(format!(
            "line {line} has {content}; review it, and repeat this command with only that line"
        ));
    // A pipe cannot be read again.
    if !path.is_file() {
        return Some(problem);
    }
    let extracted = format!("{source}.line-{line}.json");
    let (source, extracted) = (quoted(&source), quoted(&extracted));
    Some(problem.commands(vec![
        format!("sed -n {line}p < {source} > {extracted}"),
        command::klamm(&format!("reassignments --execute {extracted} --dry-run")),
    ]))
}

impl<'a> Flags<'a> {
    fn new(words: &[&'a str]) -> Self {
        let (mut words, mut flags) = (words.iter().copied().peekable(), Vec::new());
        while let Some(word) = words.next() {
            flags.push(match word.split_once('=') {
                Some((flag, value)) => (flag, Some(value)),
                None => (
                    word,
                    words.next_if(|it| !it.starts_with('-') || *it == NO_THROTTLE),
                ),
            });
        }
        Self(flags)
    }

    /// Returns the advice, and the arguments of each command that it offers.
    fn equivalent(&self) -> (&'static str, Vec<String>) {
        let file = self.value(FILE).or(self.value("--execute"));
        let execute = format!(" --execute {}", quoted(file.unwrap_or("FILE")));
        let preview = match self.has("--dry-run") {
            true => execute.clone(),
            false => format!("{execute} --dry-run"),
        };
        if self.has("--verify") {
            let advice = "klamm's --execute verifies its own result. If Kafka's tool started the \
                          reassignment, run that tool's --verify, which removes its throttles. To \
                          only list what is running, and what the file has left to start, run";
            (advice, vec![String::new(), preview])
        } else if self.has("--cancel") {
            let cancel = " --cancel --topic NAME --partition LIST".to_owned();
            ("name the partitions of each topic", vec![cancel])
        } else if self.has("--execute") && self.has(SAME_FACTOR) {
            ("review the replica lists in a dry run first", vec![preview])
        } else if self.has("--execute") {
            ("pass the file to --execute", vec![execute])
        } else if self.has("--generate") || self.has("--broker-list") {
            let goals = ["--rebalance", "--add-broker ID", "--remove-broker ID"];
            (
                "even out all brokers, or name only those that join or leave; select any topics \
                 with --topic",
                goals.map(|goal| format!(" --generate {goal}")).into(),
            )
        } else {
            ("to list the reassignments, omit it", vec![String::new()])
        }
    }

    /// Returns the flags that every offered command keeps, each with a leading space.
    fn others(&self) -> String {
        let translated = [&REPLACED[..], &UNSUPPORTED, &ACTIONS].concat();
        let words = self
            .0
            .iter()
            .flat_map(|&(flag, value)| match (flag, value) {
                _ if translated.contains(&flag) => vec![],
                // The tool's timeout is for moves between log directories.
                ("--timeout", _) | ("--throttle", Some(NO_THROTTLE)) => vec![],
                ("--bootstrap-controller", _) => vec!["--bootstrap-server", "HOST:PORT"],
                _ => [flag].into_iter().chain(value).collect(),
            });
        words.fold(String::new(), |line, it| format!("{line} {}", quoted(it)))
    }

    fn has(&self, flag: &str) -> bool {
        self.0.iter().any(|it| it.0 == flag)
    }

    fn value(&self, flag: &str) -> Option<&'a str> {
        self.0.iter().find(|it| it.0 == flag)?.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate(flags: &str) -> Option<String> {
        let line = format!("klamm reassignments {flags}").replace("--file", FILE);
        let args = Vec::from_iter(line.split(' ').map(OsString::from));
        translate_kafka_flags(&args).map(|it| it.to_string())
    }

    #[test]
    fn translation_keeps_the_other_flags() {
        for (flags, expected) in [
            (
                "--verify --bootstrap-controller c:1",
                " --bootstrap-server HOST:PORT",
            ),
            (
                "--execute --file a --throttle -1 --timeout 100",
                " --execute a",
            ),
            ("--wait=1h --file a", " --wait 1h"),
            ("--verify --file a", " --execute a --dry-run"),
            (
                "--cancel --file a --dry-run",
                " --cancel --topic NAME --partition LIST --dry-run",
            ),
            (
                "--execute --file $a --throttle 5",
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
            ("--generate --broker-list 1,2", " --generate --rebalance"),
        ] {
            for others in ["-bk:1 --journal j", "--bootstrap-server k:1 --strict"] {
                let message = translate(&format!("{flags} {others}")).unwrap();
                let command = format!("klamm reassignments{expected} {others}\n");
                assert!(message.contains(&command), "{message}");
            }
        }
        assert!(translate("--execute").is_none());
    }

    #[test]
    fn unsupported_flags_are_named() {
        for flag in UNSUPPORTED {
            let message = translate(&format!("--execute --file a {flag}")).unwrap();
            assert!(message.contains(&format!("no equivalent of {flag}")));
            assert_eq!(message.contains("--dry-run"), flag == SAME_FACTOR);
        }
    }
}
