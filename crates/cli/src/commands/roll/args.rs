//! The arguments of `klamm roll`, and the command lines that continue a roll.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use klamm_client::leadership::{RollChoice, RollFile, RollOptions, RollPart, Waiver};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Expectation, Expectations};

use super::variables::{RESTART, VERIFY};
use crate::connect::ConnectionArgs;
use crate::engines::leadership::brokers_in_rack;
use crate::ui::command::{self, flag};
use crate::ui::duration::{self, Shown};
use crate::ui::errors::Problem;
use crate::ui::number::{between, node_id};
use crate::ui::output::Format;
use crate::ui::patterns::TopicArg;
use crate::ui::saved_drains;
use crate::ui::table::id_list;
use crate::ui::unverified::StrictArgs;

/// The arguments that select and restart the nodes of a whole roll.
const WHOLE_ROLL: [&str; 8] = [
    "nodes",
    "rack",
    "restart",
    "again",
    "verify_each",
    "controllers",
    "parallel",
    "dry_run",
];

/// Restart brokers and controllers in turn, without making a partition unavailable.
///
/// Each step waits until its nodes can stop, drains them, and runs the restart command. Once the
/// new process is in sync and has passed its checks, klamm returns its leadership, and waits until
/// the cluster is stable. The roll stops at a node that fails a check or has a risky change, such
/// as a shorter retention or a lost listener; that broker stays drained. The active controller goes
/// last.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("bootstrap_controller", |arg| arg.hide(true)),
    after_long_help = "\
More examples:
  klamm roll --dry-run --bootstrap-server kafka-1:9092
  klamm roll --plan roll.json --expect message.max.bytes=4000000 \\
      --restart \"$RESTART\" --bootstrap-server kafka-1:9092,kafka-2:9092
  klamm roll --plan roll.json --status

Exit status:
  0         every node passed, or this was a dry run; with --before, restart now
  1         a node or a command failed, or a wait expired; see the next step
  2         invalid arguments, an unreadable plan, or one finished over 1 h ago
  128+N     interrupted by signal N; run one of the printed commands

Reference: docs/reference/klamm-roll.md"
)]
pub(crate) struct RollArgs {
    /// Ids of the nodes to restart. The default is all brokers.
    #[arg(value_name = "NODE", value_delimiter = ',', value_parser = node_id)]
    pub(super) nodes: Vec<BrokerId>,

    /// Restart the brokers in this rack; may be repeated.
    #[arg(long)]
    rack: Vec<String>,

    /// Shell command that restarts node $KLAMM_NODE_ID on host $KLAMM_NODE_HOST.
    ///
    /// Required for a whole roll. KLAMM_NODE_RACK and KLAMM_NODE_ROLES are set too. Unless this is
    /// a plain path, a printed command has "$RESTART" in its place.
    #[arg(long, value_name = "COMMAND", required_unless_present_any = ["dry_run", "mode"])]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) restart: Option<String>,

    /// Accept or require this change, and stop at any other; may be repeated.
    ///
    /// KEY=VALUE requires an effective value. KEY, or a pattern of keys (* and ?), lets settings
    /// change. release=4.4 requires a Kafka release, and lets defaults change. 'directory' allows
    /// an empty log directory, and 'none' allows no change. A key also accepts a new leader
    /// whose value deletes or rejects records. Without this flag, only a risky change stops the roll.
    #[arg(long, value_name = "CHANGE")]
    pub(super) expect: Vec<Expectation>,

    /// Shell command that tests one node after its leadership has returned.
    ///
    /// It has the restart command's environment. A failure drains the broker, and stops the roll.
    /// Unless this is a plain path, a printed command has "$VERIFY" in its place.
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    pub(super) verify: Option<String>,

    /// Record the progress here, for a repeated command; required unless this is a dry run.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    pub(super) plan: Option<PathBuf>,

    /// Restart these nodes of the plan file again, after a correction or a revert.
    ///
    /// They go first, and need not be running if the controllers have a quorum. If they are the
    /// only selected nodes, this is a revert, and --verify waits until all have restarted.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = node_id)]
    #[arg(requires = "plan")]
    pub(super) again: Vec<BrokerId>,

    /// Verify the nodes of --again one by one, even if no other node is selected.
    #[arg(long, requires = "again")]
    verify_each: bool,

    /// Confirm that these brokers have copied their incomplete replicas again.
    ///
    /// klamm checks their log starts anyway, but cannot tell whether a log was compacted.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = node_id)]
    #[arg(requires = "plan", conflicts_with_all = ["status", "before", "again"])]
    pub(super) recopied: Vec<BrokerId>,

    /// Only prepare the restart of this node, which another tool then performs.
    ///
    /// Exit status 0 means that the node can be restarted now. Pass the same flags to --after.
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    #[arg(group = "mode", requires = "plan", conflicts_with_all = WHOLE_ROLL)]
    before: Option<BrokerId>,

    /// Only check this node after that restart, and return its leadership.
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    #[arg(group = "mode", requires = "plan", conflicts_with_all = WHOLE_ROLL)]
    after: Option<BrokerId>,

    /// Show the progress in the plan file, even while the roll runs. This needs no connection.
    #[arg(long, group = "mode", requires = "plan", conflicts_with_all = WHOLE_ROLL)]
    #[arg(conflicts_with_all = ["verify", "exclude_topic", "exclude_listener", "wait", "settle"])]
    #[arg(conflicts_with_all = ["drain", "no_drain", "pace", "no_pace", "strict"])]
    #[arg(conflicts_with_all = ["expect", "force_broker"])]
    pub(super) status: bool,

    /// Restart all controllers too.
    #[arg(long)]
    pub(super) controllers: bool,

    /// Restart up to this many brokers of one rack together, if they can stop together.
    ///
    /// One broker must pass its checks first. Use a tenth of the brokers on a large cluster.
    #[arg(long, value_name = "COUNT", default_value = "1")]
    #[arg(value_parser = between(NonZeroUsize::MIN, NonZeroUsize::MIN.saturating_add(999)))]
    pub(super) parallel: NonZeroUsize,

    /// Accept an outage of topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, value_name = "PATTERN")]
    pub(super) exclude_topic: Vec<TopicArg>,

    /// Accept that this listener fails or is removed; may be repeated.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(super) exclude_listener: Vec<String>,

    /// Let this broker take over without a trial or a wait, even at a loss; may be repeated.
    ///
    /// Accepts a gap in its logs, a lag, a stalled link, a broken address, a failed trial and a
    /// failed read. The other replicas delete the records that the broker lacks. After its own
    /// restart, the broker must still pass every check.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
    pub(super) force_broker: Vec<BrokerId>,

    /// Limit of each wait: for a safe stop, for each command, and for the node to be in sync.
    #[arg(long, value_name = "DURATION", default_value = "30m")]
    #[arg(value_parser = duration::parse_positive)]
    wait: Duration,

    /// How long the cluster must be stable after each restart, and after leadership has returned.
    ///
    /// A time below 10s is meant for tests. The roll then does not stop for a broker that rejects the
    /// producers, and shortens its waits for an idle partition and for DNS caches.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    settle: Duration,

    /// Drain each broker before its restart, and restore it afterwards. This is the default.
    #[arg(long, conflicts_with = "no_drain")]
    drain: bool,

    /// Restart each broker without a drain, for a cluster that rejects new replica orders.
    ///
    /// Kafka's rebalancer can then elect a restarted broker before klamm has compared it, so a
    /// shorter retention can delete records. The graceful shutdown moves all leaders at once.
    #[arg(long)]
    no_drain: bool,

    /// Pace the elections, so that applications stall less. This is the default.
    #[arg(long, conflicts_with = "no_pace")]
    pace: bool,

    /// Move a broker's leadership all at once. This is faster, but stalls applications longer.
    #[arg(long)]
    no_pace: bool,

    #[command(flatten)]
    evidence: StrictArgs,

    /// Show the steps, without restarting a node.
    #[arg(long)]
    pub(super) dry_run: bool,

    /// Do not prompt for confirmation. There is no prompt without a terminal.
    #[arg(long, short)]
    pub(super) yes: bool,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(super) output: Format,

    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

impl RollArgs {
    /// Replaces the racks with their brokers. Kafka before 4.0 does not report the rack of a broker
    /// that is down, so the members in the plan `file` count too.
    pub(super) async fn resolve_racks(
        &self,
        admin: &Admin,
        file: Option<&RollFile>,
    ) -> Result<Self, Problem> {
        let mut resolved = self.clone();
        let stored = file
            .and_then(RollFile::plan)
            .map_or(&[][..], |it| &it.nodes);
        for rack in std::mem::take(&mut resolved.rack) {
            let known = stored.iter().filter(|it| it.rack.as_ref() == Some(&rack));
            let members = brokers_in_rack(admin, &rack, known.map(|it| it.id)).await?;
            resolved.nodes.extend(members);
        }
        Ok(resolved)
    }

    pub(super) fn options(&self) -> RollOptions {
        let mut options = RollOptions::default();
        options.nodes.extend(&self.nodes);
        options.again.extend(&self.again);
        options.recopied.extend(&self.recopied);
        options.drain_files = saved_drains::files();
        options
            .excluded_listeners
            .extend(self.exclude_listener.clone());
        options.forced_brokers.extend(&self.force_broker);
        options.verify_each = self.verify_each;
        options.part = self.part();
        options.controllers = self.controllers;
        options.parallel = self.parallel;
        options.wait = self.wait;
        options.settle = self.settle;
        options.strict = self.evidence.strict;
        options.pace = self.pace || !self.no_pace;
        options.drain = self.drain || !self.no_drain;
        options.expect = self.expect.iter().cloned().collect();
        options
    }

    pub(super) fn part(&self) -> RollPart {
        match (self.before, self.after) {
            (Some(id), _) => RollPart::Before(id),
            (_, Some(id)) => RollPart::After(id),
            _ => RollPart::Whole,
        }
    }

    /// How long the cluster may be unreadable at first. `--after` begins while its node starts,
    /// which may be the bootstrap server or the active controller.
    pub(super) fn startup_wait(&self, file: Option<&RollFile>) -> Duration {
        let restart = self
            .after
            .and_then(|id| file?.plan()?.node(id)?.external.as_ref());
        restart.map_or(Duration::ZERO, |_| self.wait)
    }

    /// Whether a topic must stay available.
    pub(super) fn is_checked(&self, topic: &str) -> bool {
        !self.exclude_topic.iter().any(|it| it.matches(topic))
    }

    /// Returns the command of `choice` with the flags of a `waiver`.
    pub(super) fn command_with(&self, waiver: &Waiver, choice: &RollChoice) -> Option<String> {
        let mut args = self.clone();
        let mut forced = None;
        match waiver {
            Waiver::ExcludeListener(name) => args.exclude_listener.push(name.clone()),
            Waiver::ExcludeTopics(topics) => {
                args.exclude_topic
                    .extend(topics.iter().cloned().map(TopicArg::Name));
            }
            Waiver::Expect(expect) => args.expect = expect.iter().cloned().collect(),
            Waiver::ForceBroker(id) => forced = Some(*id),
            Waiver::NoDrain => args.no_drain = true,
            _ => return None,
        }

        let mut words = args.words_for(&choice.options(&args.options())?);
        words.extend(forced.map(|id| format!("--force-broker {id}")));
        Some(command::klamm(&format!("roll {}", words.join(" "))))
    }

    /// Returns this command with the selection of nodes and the expectations in `options`.
    pub(super) fn command_for(&self, options: &RollOptions) -> String {
        command::klamm(&format!("roll {}", self.words_for(options).join(" ")))
    }

    fn words_for(&self, options: &RollOptions) -> Vec<String> {
        let RollOptions { nodes, again, .. } = options;
        let mut words = match options.part {
            RollPart::Before(id) => vec![format!("--before {id}")],
            RollPart::After(id) => vec![format!("--after {id}")],
            _ if !again.is_empty() && nodes == again => vec![id_list(nodes)],
            _ => nodes.iter().map(ToString::to_string).collect(),
        };
        words.extend(options.controllers.then(|| "--controllers".to_owned()));
        words.extend((!again.is_empty()).then(|| format!("--again {}", id_list(again))));
        words.extend(options.verify_each.then(|| "--verify-each".to_owned()));
        words.extend(expect_flags(&options.expect));
        words.extend(self.common_flags());
        words
    }

    /// Returns this command for half a step.
    pub(super) fn command_for_part(&self, part: RollPart) -> String {
        let mut options = self.options();
        options.part = part;
        self.command_for(&options)
    }

    /// Omits `--yes` and `--output`, because a person runs the command. Omits `--recopied` and
    /// `--force-broker`, so that a pasted command neither confirms a copy nor accepts another loss.
    fn common_flags(&self) -> Vec<String> {
        let defaults = RollOptions::default();
        let changed = |value, default| (value != default).then(|| Shown(value).to_string());
        let mut values = vec![
            (
                "plan",
                self.plan.as_ref().map(|it| it.display().to_string()),
            ),
            ("restart", self.restart.clone()),
            ("verify", self.verify.clone()),
            (
                "parallel",
                (self.parallel != defaults.parallel).then(|| self.parallel.to_string()),
            ),
            ("wait", changed(self.wait, defaults.wait)),
            ("settle", changed(self.settle, defaults.settle)),
            (
                "timeout",
                self.connection.timeout.map(|it| Shown(it).to_string()),
            ),
        ];
        values.extend(
            self.exclude_topic
                .iter()
                .map(|it| ("exclude-topic", Some(it.to_string()))),
        );
        values.extend(
            self.exclude_listener
                .iter()
                .map(|it| ("exclude-listener", Some(it.clone()))),
        );

        let format = |name, value: String| match name {
            "restart" => RESTART.format(&value),
            "verify" => VERIFY.format(&value),
            _ => flag(name, &value),
        };
        let mut flags: Vec<_> = values
            .into_iter()
            .filter_map(|(name, value)| Some(format(name, value?)))
            .collect();
        flags.extend(self.evidence.strict.then(|| "--strict".to_owned()));
        flags.extend(self.no_pace.then(|| "--no-pace".to_owned()));
        flags.extend(self.no_drain.then(|| "--no-drain".to_owned()));
        flags
    }
}

pub(super) fn expect_flags(expect: &Expectations) -> Vec<String> {
    expect
        .iter()
        .map(|it| flag("expect", &it.to_string()))
        .collect()
}

#[cfg(all(test, unix))]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: RollArgs,
    }

    #[test]
    fn printed_command_keeps_every_option() {
        let words = "roll|1|3|--controllers|--again=1|--plan=-a b|--restart=x\n\t'$y'|--verify=z|\
            --parallel=2|--wait=90s|--settle=0s|--timeout=1m|--exclude-topic=t*|--strict|\
            --exclude-listener=A|--no-pace|--no-drain|--verify-each|--expect=a.b=c d|--expect=e.f";
        let line = Line::parse_from(words.split('|'));
        let printed = line.args.command_for(&line.args.options());
        let script = printed.replacen("klamm", "printf '%s|'", 1);
        let output = std::process::Command::new("bash")
            .args(["-c", &script])
            .env("RESTART", "x\n\t'$y'")
            .output();
        let words = String::from_utf8(output.unwrap().stdout).unwrap();
        let parsed = Line::parse_from(words.split_terminator('|'));
        assert_eq!(format!("{parsed:?}"), format!("{line:?}"));
    }
}
