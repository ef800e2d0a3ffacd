//! The one place that builds the commands that klamm prints.
//!
//! A pasted command without connection flags would run on whichever cluster the environment names.
//! Every printed command therefore has the flags of this run, even if they came from variables: the
//! operator who reads the log of a scheduled run has other ones. Credentials stay in their file.
//!
//! A command also repeats the run's [topic flags](topics), and gets a [further
//! address](require_server) if the given ones may be down when it is pasted.
//!
//! Planned work also keeps the run's [policy flags](set_policy_flags), through [`planned`],
//! [`planned_within`] and [`restore`].
//!
//! [`klamm`] and [`kafka`] build a command for a line of its own. Prose puts a klamm command in
//! single quotes, and the functions that print prose pass it through [`complete`].

mod topics;
mod wrap;

use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

pub(crate) use self::topics::{Purpose, TopicFlags};
pub(crate) use self::wrap::wrapped;
use crate::ui::duration::Shown;
use crate::ui::escape::{printable, quoted};

/// The subcommands that connect only to brokers.
const FOR_BROKERS: [&str; 10] = [
    "apply",
    "balance",
    "check",
    "drain",
    "leaders",
    "reassignments",
    "recover",
    "restore",
    "roll",
    "transfer",
];
/// The subcommands that connect to brokers or to controllers.
const FOR_ANY_NODE: [&str; 3] = ["elect", "history", "quorum"];

/// A process operates on at most one cluster.
static CONNECTION: Mutex<Option<Connection>> = Mutex::new(None);
static TOPICS: OnceLock<TopicFlags> = OnceLock::new();
static POLICY_FLAGS: OnceLock<Vec<String>> = OnceLock::new();

/// How this run reaches its cluster.
pub(crate) struct Connection {
    /// The bootstrap addresses, separated by commas.
    pub(crate) servers: String,
    /// The addresses that only the printed commands have.
    pub(crate) added_servers: Vec<String>,
    pub(crate) is_controllers: bool,
    /// The client properties file.
    pub(crate) config: Option<PathBuf>,
    /// Whether the file relies on librdkafka's keys, which Apache Kafka's tools do not read.
    pub(crate) is_librdkafka: bool,
}

/// Records the connection for all later commands and prompts.
pub(crate) fn set_connection(new: Connection) {
    *connection() = Some(new);
}

/// Records the topic flags for all later commands.
pub(crate) fn set_topics(topics: TopicFlags) {
    TOPICS.get_or_init(|| topics);
}

/// Records this run's `--strict`, `--no-pace`, `--expect` and `--exclude-listener` for all later
/// planned work. `--force-broker` accepts one loss, so no command repeats it.
pub(crate) fn set_policy_flags(flags: Vec<String>) {
    POLICY_FLAGS.get_or_init(|| flags);
}

/// Adds the first of these broker addresses to all later commands, unless they have any of them.
pub(crate) fn require_server(addresses: &[&str]) {
    if let Some(connection) = connection().as_mut() {
        connection.require_server(addresses);
    }
}

/// Returns the bootstrap addresses, if this run has a cluster.
pub(crate) fn servers() -> Option<String> {
    connection().as_ref().map(|it| it.servers.clone())
}

/// Whether this run connects to controllers.
pub(crate) fn is_for_controllers() -> bool {
    connection().as_ref().is_some_and(|it| it.is_controllers)
}

/// Builds a klamm command that reads, is a step of an incident, accepts a risk, or repeats this
/// run's flags. `args` start with the subcommand, and must be [`quoted`].
pub(crate) fn klamm(args: &str) -> String {
    for_all_topics(&format!("{args}{}", topic_flags(args)))
}

/// Like [`klamm`], but without this run's topic flags.
pub(crate) fn for_all_topics(args: &str) -> String {
    format!("klamm {args}{}", flags(first_word(args)))
}

/// Like [`klamm`], for planned work that moves leaders, and for the check of a planned stop.
pub(crate) fn planned(args: &str) -> String {
    let is_check = first_word(args) == "check";
    let applies = |flag: &&String| !is_check || !matches!(flag.as_str(), "--pace" | "--no-pace");

    let mut args = args.to_owned();
    for flag in POLICY_FLAGS.get().into_iter().flatten().filter(applies) {
        // `args` may repeat this run's flags already.
        if !format!("{args} ").contains(&format!(" {flag} ")) {
            args += &format!(" {flag}");
        }
    }
    klamm(&args)
}

/// Builds the command that undoes the plan at `path`.
pub(crate) fn restore(path: &Path) -> String {
    planned(&format!("restore {}", operand(path)))
}

/// Like [`planned`], but keeps the limits that the operator has chosen.
pub(crate) fn planned_within(
    mut args: String,
    batch_size: Option<NonZeroUsize>,
    pause: Option<Duration>,
    wait: Option<Duration>,
) -> String {
    args.extend(batch_size.map(|size| format!(" --batch-size {size}")));
    args.extend(pause.map(|pause| format!(" --pause {}", Shown(pause))));
    args.extend(wait.map(|wait| format!(" --wait {}", Shown(wait))));
    planned(&args)
}

/// Formats a flag for a shell, on one line.
pub(crate) fn flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("--{name}{separator}{}", word_on_one_line(value))
}

/// Quotes `text` for a shell, without a line break or a tab.
fn word_on_one_line(text: &str) -> String {
    quoted(text)
        .replace('\n', r"'$'\n''")
        .replace('\t', r"'$'\t''")
}

/// Quotes a path so that neither the shell nor klamm reads it as anything else.
pub(crate) fn operand(path: &Path) -> String {
    let path = path.to_string_lossy();
    let prefix = if path.starts_with('-') { "./" } else { "" };
    quoted(&format!("{prefix}{path}")).to_string()
}

/// Builds a command of one of Apache Kafka's tools. `args` must be [`quoted`].
pub(crate) fn kafka(tool: &str, args: &str) -> String {
    // kafka-transactions.sh takes the connection flags only before its subcommand.
    format!("{tool}{} {args}", flags(tool))
}

/// Builds the command that grants `operation` on `topics`. Only the brokers know a client's
/// principal, so the command takes it from a variable.
pub(crate) fn grant<'a>(operation: &str, topics: impl IntoIterator<Item = &'a str>) -> String {
    let principal = r#""${PRINCIPAL:?set it to this user, as in User:klamm}""#;
    let mut args = format!("--add --allow-principal {principal} --operation {operation}");
    for topic in topics {
        args += &format!(" {}", flag("topic", topic));
    }
    kafka("kafka-acls.sh", &args)
}

/// Adds this run's flags to each single-quoted klamm command in `prose` that lacks them. The
/// arguments of such a command must not contain quotes.
pub(crate) fn complete(prose: &str) -> String {
    complete_and_locate(prose).0
}

/// Like [`complete`], but also returns the byte range of each command.
pub(super) fn complete_and_locate(prose: &str) -> (String, Vec<Range<usize>>) {
    match connection().as_ref() {
        Some(connection) => connection.complete(prose),
        None => (prose.to_owned(), Vec::new()),
    }
}

impl Connection {
    fn all_servers(&self) -> Vec<&str> {
        let added = self.added_servers.iter().map(String::as_str);
        self.servers.split(',').chain(added).collect()
    }

    fn require_server(&mut self, addresses: &[&str]) {
        let servers = self.all_servers();
        if let Some(&first) = addresses.first()
            && !addresses.iter().any(|address| servers.contains(address))
        {
            self.added_servers.push(first.to_owned());
        }
    }

    /// Returns the flags for a subcommand or a tool, each with a leading space.
    fn flags(&self, command: &str) -> String {
        // This tool reads local files.
        if command == "kafka-dump-log.sh" {
            return String::new();
        }

        let servers = self.all_servers().join(",");
        let servers = quoted(&servers);
        let mut flags = match self.is_controllers {
            false => format!(" --bootstrap-server {servers}"),
            true if FOR_ANY_NODE.contains(&command) => format!(" --bootstrap-controller {servers}"),
            // No broker is known. The command fails until the operator names one.
            true => " --bootstrap-server HOST:PORT".to_owned(),
        };

        // This tool's long flag has been renamed from --config, but the short one has stayed.
        let config_flag = match first_word(command) {
            "kafka-cluster.sh" => "-c",
            _ => "--command-config",
        };
        if self.is_librdkafka && command.starts_with("kafka-") {
            flags += &format!(" {config_flag} JAVA_CLIENT_FILE");
        } else if let Some(file) = &self.config {
            flags += &format!(" {config_flag} {}", quoted(&file.to_string_lossy()));
        }
        flags
    }

    fn complete(&self, prose: &str) -> (String, Vec<Range<usize>>) {
        const OPENING: &str = "'klamm ";
        let mut parts = prose.split(OPENING);
        let mut text = parts.next().unwrap_or_default().to_owned();
        let mut commands = Vec::new();
        for part in parts {
            let start = text.len();
            text += OPENING;
            let name = first_word(part);
            let connects = FOR_BROKERS.contains(&name) || FOR_ANY_NODE.contains(&name);
            let before_quote = part.split('\'').next().unwrap_or_default();
            let flags = topic_flags(before_quote) + &self.flags(name);
            let ending = format!("{}'", printable(&flags));
            match part.split_once(&ending).or_else(|| part.split_once('\'')) {
                Some((args, rest)) if connects && !args.contains("--bootstrap-") => {
                    text.extend([args, &ending]);
                    commands.push(start..text.len());
                    text += rest;
                }
                _ => text += part,
            }
        }
        (text, commands)
    }
}

fn connection() -> MutexGuard<'static, Option<Connection>> {
    CONNECTION.lock().unwrap_or_else(PoisonError::into_inner)
}

fn flags(command: &str) -> String {
    let flags = connection().as_ref().map(|it| it.flags(command));
    flags.unwrap_or_default()
}

fn topic_flags(args: &str) -> String {
    let flags = TOPICS.get().map(|topics| topics.for_command(args));
    flags.unwrap_or_default()
}

fn first_word(args: &str) -> &str {
    args.split([' ', '\'']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_commands_get_the_flags_once() {
        let connection = Connection {
            servers: "[::1]:9092".into(),
            added_servers: Vec::new(),
            is_controllers: false,
            config: Some("it's $HOME".into()),
            is_librdkafka: true,
        };
        let flags = r"--bootstrap-server '[::1]:9092' --command-config 'it'\''s $HOME'";
        let prose = "if 'klamm check' finds the broker's fault, 'klamm drain 1'; see 'klamm help'";
        let (text, commands) = connection.complete(prose);
        let expected = ["check", "drain 1"].map(|args| format!("'klamm {args} {flags}'"));
        let found = Vec::from_iter(commands.iter().map(|it| &text[it.clone()]));
        assert_eq!(found, expected);
        assert_eq!(text.replace(&format!(" {flags}"), ""), prose);
        assert_eq!(connection.complete(&text), (text, commands));
        assert!(
            connection
                .flags("kafka-configs.sh")
                .ends_with(" JAVA_CLIENT_FILE")
        );
    }

    #[test]
    fn cluster_tool_gets_the_config_flag_of_all_its_releases() {
        for (is_librdkafka, file) in [(false, "file"), (true, "JAVA_CLIENT_FILE")] {
            let connection = Connection {
                servers: "b:9092".into(),
                added_servers: Vec::new(),
                is_controllers: false,
                config: Some("file".into()),
                is_librdkafka,
            };
            let flags = connection.flags("kafka-cluster.sh unregister");
            assert_eq!(flags, format!(" --bootstrap-server b:9092 -c {file}"));
        }
    }

    #[test]
    fn address_is_added_only_if_none_stays_up() {
        let mut connection = Connection {
            servers: "a:1,b:1".into(),
            added_servers: Vec::new(),
            is_controllers: false,
            config: None,
            is_librdkafka: false,
        };
        for remaining in [&["c:1", "b:1"][..], &[], &["d:1", "c:1"], &["e:1", "d:1"]] {
            connection.require_server(remaining);
        }
        assert_eq!(connection.flags("check"), " --bootstrap-server a:1,b:1,d:1");
    }

    #[test]
    fn dump_tool_gets_no_connection_flags() {
        let connection = Connection {
            servers: "b:9092".into(),
            added_servers: Vec::new(),
            is_controllers: false,
            config: Some("file".into()),
            is_librdkafka: false,
        };
        assert_eq!(connection.flags("kafka-dump-log.sh"), "");
    }

    #[test]
    fn controllers_are_not_passed_as_brokers() {
        let connection = Connection {
            servers: "c:9093".into(),
            added_servers: Vec::new(),
            is_controllers: true,
            config: None,
            is_librdkafka: false,
        };
        assert_eq!(connection.flags("quorum"), " --bootstrap-controller c:9093");
        assert_eq!(connection.flags("check"), " --bootstrap-server HOST:PORT");
    }
}
