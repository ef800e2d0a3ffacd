//! Groups the commands by job in `klamm --help`, and ends each command's help with its maturity.

use clap::Command;
use clap::builder::StyledStr;

/// The width of the command list. clap does not wrap text that is part of a template.
const LIST_WIDTH: usize = 80;

const READS: &str = "for production clusters. This command changes nothing in the cluster.";
const MOVES_LEADERS: &str = "for production clusters. Like any leader change, a move can delay \
    producers and lose acks=1 records.";
const ELECTS: &str = "for production clusters. Any leader change can delay producers and lose \
    acks=1 records. An unclean election can also lose acks=all records.";
const RESTARTS: &str = "for production clusters. Even a graceful stop can lose acks=1 records.";
const RECOVERS: &str = "for production clusters. An unclean election can lose acks=all records \
    and cannot be undone, so run --dry-run first.";
const REASSIGNS: &str = "for production clusters. --execute moves replicas and leaders, which can \
    lose acks=1 records. --cancel discards the data that the new replicas have copied. Listing and \
    --generate change nothing.";
const CHANGES_VOTERS: &str = "for production clusters. Removing a voter can reduce the number of \
    failures that the quorum tolerates.";
const GUARD: &str = "experimental. The guard can pause the broker with SIGSTOP and reset its \
    connections, and an early failover can lose acks=1 records. Start with --dry-run.";
const TEST_DATA: &str = "for development and tests only. Do not store production data on klamm's \
    broker.";
const DRILL: &str = "for tests and rehearsals. On an existing cluster, the drill writes to a topic \
    of its own and injects no fault.";
const CONTROLLER: &str = "for evaluation. klamm's controller has no production history, and its \
    early failover can lose more acks=1 records than Apache Kafka's controller.";
const SERVER: &str = "the controller role is for evaluation, and has no production history. The \
    broker role is for development and tests only; do not store production data on it.";
const FORMATS: &str = "for klamm's and Apache Kafka's nodes. Never format a controller from a \
    start script: a voter with an empty log can make the quorum lose metadata.";
const LOCAL: &str = "for general use. This command changes no cluster.";

/// Each heading, with the name and the maturity of its commands.
const GROUPS: &[(&str, &[(&str, &str)])] = &[
    (
        "Move leadership",
        &[
            ("elect", ELECTS),
            ("drain", MOVES_LEADERS),
            ("restore", MOVES_LEADERS),
            ("transfer", MOVES_LEADERS),
            ("balance", MOVES_LEADERS),
            ("apply", MOVES_LEADERS),
        ],
    ),
    (
        "Restart and repair",
        &[
            ("roll", RESTARTS),
            ("recover", RECOVERS),
            ("reassignments", REASSIGNS),
            ("quorum", CHANGES_VOTERS),
        ],
    ),
    (
        "Inspect",
        &[
            ("check", READS),
            ("leaders", READS),
            ("history", READS),
            ("explain", LOCAL),
        ],
    ),
    ("Shorten outages (experimental)", &[("guard", GUARD)]),
    ("Test applications", &[("up", TEST_DATA), ("drill", DRILL)]),
    (
        "Run klamm's own nodes (not for production)",
        &[
            ("controller", CONTROLLER),
            ("broker", TEST_DATA),
            ("server", SERVER),
        ],
    ),
    (
        "Set up",
        &[
            ("format", FORMATS),
            ("info", LOCAL),
            ("random-uuid", LOCAL),
            ("completions", LOCAL),
            ("man", LOCAL),
        ],
    ),
];

/// Adds the grouped command list to `root`, and the maturity to each of its commands.
pub(super) fn annotate(root: Command) -> Command {
    let style = root.get_styles().get_header();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (heading, commands) in GROUPS {
        let list = list(&root, commands.iter().map(|(name, _)| *name));
        template += &format!("{style}{heading}:{style:#}\n{}\n", list.ansi());
    }
    template += &format!("{style}Options:{style:#}\n{{options}}{{after-help}}");
    root.help_template(template).mut_subcommands(with_maturity)
}

/// Renders the names and summaries of some commands. clap has only one heading for all of them.
fn list(root: &Command, names: impl Iterator<Item = &'static str>) -> StyledStr {
    let entry = |name| {
        let about = root.find_subcommand(name)?.get_about()?;
        Some(Command::new(name).about(about.clone()))
    };
    Command::default()
        .subcommands(names.filter_map(entry))
        .disable_help_subcommand(true)
        .term_width(LIST_WIDTH)
        .help_template("{subcommands}")
        .render_help()
}

fn with_maturity(command: Command) -> Command {
    let mut entries = GROUPS.iter().flat_map(|(_, commands)| *commands);
    let Some((_, maturity)) = entries.find(|(name, _)| *name == command.get_name()) else {
        return command;
    };
    let append = |text: Option<&StyledStr>| match text {
        Some(text) => format!("{text}\n\nMaturity: {maturity}"),
        None => format!("Maturity: {maturity}"),
    };
    let short = append(command.get_after_help());
    match command.get_after_long_help().map(|it| append(Some(it))) {
        Some(long) => command.after_help(short).after_long_help(long),
        None => command.after_help(short),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_command_is_listed_once_and_has_a_maturity() {
        let mut root = crate::args::command();
        let overview = root.clone().render_help().to_string();
        for command in root.get_subcommands_mut() {
            let name = command.get_name().to_owned();
            assert_eq!(
                overview.matches(&format!("\n  {name} ")).count(),
                1,
                "{name}"
            );
            for help in [command.render_help(), command.render_long_help()] {
                assert!(help.to_string().contains("\nMaturity: "), "{name}");
            }
        }
    }
}
