//! The recommended form of each toolkit command, which both `-h` and `--help` show.

use clap::Command;

#[rustfmt::skip]
const EXAMPLES: &[(&str, &str)] = &[
    ("check", r"
  Check the cluster's health:
    klamm check -b kafka-1:9092
  Check that broker 1 can stop:
    klamm check --stop 1 --wait 10m -b kafka-1:9092"),
    ("leaders", r"
  Show each broker's leaders and replicas:
    klamm leaders -b kafka-1:9092"),
    ("elect", r"
  Return all partitions to their preferred leaders (--dry-run previews it):
    klamm elect --all -b kafka-1:9092"),
    ("drain", r"
  Prepare broker 1 for maintenance; the output has the next commands:
    klamm drain 1 -b kafka-1:9092"),
    ("restore", r"
  Return broker 1's leadership after its maintenance:
    klamm restore 1 --wait 10m -b kafka-1:9092"),
    ("transfer", r"
  Make broker 2 the leader of orders-0:
    klamm transfer --topic orders --partition 0 --to 2 --plan transfer.json \
        -b kafka-1:9092"),
    ("balance", r"
  Even out the brokers' traffic (--dry-run previews it):
    klamm balance --weight bytes --plan balance.json -b kafka-1:9092"),
    ("apply", r"
  Execute the plan of a dry run:
    klamm apply balance.json -b kafka-1:9092"),
    ("roll", r#"
  Restart all brokers, and stop at a risky change (--dry-run previews it):
    RESTART='ssh "$KLAMM_NODE_HOST" sudo systemctl restart kafka'
    klamm roll --plan roll.json --restart "$RESTART" -b kafka-1:9092
  To require a new setting and stop at any other, add --expect KEY=VALUE."#),
    ("reassignments", r"
  Give the new broker 4 its share of the replicas:
    klamm reassignments --generate --add-broker 4 -b kafka-1:9092 > add-4.json
    klamm reassignments --execute add-4.json -b kafka-1:9092"),
    ("recover", r"
  Compare the surviving replicas, before you accept a loss:
    klamm recover --topic orders --dry-run -b kafka-1:9092"),
    ("history", r"
  Leadership that broker 3 gained or lost in the last two hours:
    klamm history --broker 3 --since 2h --bootstrap-controller kafka-1:9093"),
    ("quorum", r"
  Show the voters and their lag:
    klamm quorum status -b kafka-1:9092"),
];

/// Adds the example to the short help, and before the other text that ends the long help.
pub(super) fn with_example(command: Command) -> Command {
    let Some((_, example)) = EXAMPLES
        .iter()
        .find(|(name, _)| *name == command.get_name())
    else {
        return command;
    };

    let short = format!("Example:{example}");
    let long = match command.get_after_long_help() {
        Some(rest) => format!("{short}\n\n{rest}"),
        None => short.clone(),
    };
    command.after_help(short).after_long_help(long)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::argv::parse;

    #[test]
    fn short_help_has_a_valid_example() {
        for (name, example) in EXAMPLES {
            let mut root = crate::args::command().term_width(80);
            root.build();
            let help = root.find_subcommand_mut(name).unwrap().render_help();
            assert!(help.to_string().contains(example), "{help}");

            let joined = example.replace("\\\n", "");
            let is_command = |line: &&str| line.starts_with("    ") && !line.contains("RESTART=");
            for line in joined.lines().filter(is_command) {
                // Leave out a redirection.
                let command = line.split('>').next().unwrap();
                parse(command.split_whitespace().map(Into::into).collect()).expect(line);
            }
        }
    }
}
