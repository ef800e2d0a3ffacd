use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use klamm_client::BrokerId;

use crate::connect::ConnectionArgs;
use crate::engines::leadership::ExecutionArgs;
use crate::ui::command;
use crate::ui::duration::Shown;
use crate::ui::escape::quoted;
use crate::ui::number::node_id;
use crate::ui::partitions::PartitionSet;
use crate::ui::patterns::{TopicArg, any_matches};
use crate::ui::unverified::StrictArgs;

const EPILOGUE: &str = "\
Exit status:
  0         every selected partition has a verified leader and its min ISR, or this was a dry run
  1         a partition is offline or below min ISR, another replica won, or nothing was confirmed
  2         invalid arguments or an unreadable journal
  128+N     interrupted by signal N; run the command again to finish

Reference: docs/reference/klamm-recover.md";

/// Bring offline partitions back from their best surviving replicas.
///
/// Compares the logs of the live replicas, and elects the one with the latest leader epoch and the
/// highest end offset. This is an unclean election: records that only stopped brokers have are
/// lost. Partitions that have a leader are never changed.
#[derive(Debug, Args)]
#[command(
    after_long_help = EPILOGUE,
    mut_arg("bootstrap_controller", |arg| arg.hide(true)),
    mut_arg("wait", |arg| arg.long_help(None).help(
        "First wait up to this long for a crashed leader to be fenced, and for the missing \
         replicas to return. A dry run does not wait"
    )),
    mut_arg("yes", |arg| arg.long_help(None).help(
        "Do not prompt for confirmation. Required without a terminal"
    )),
)]
pub(crate) struct RecoverArgs {
    /// Recover only this topic. May be repeated, and may be a pattern such as 'orders-*'.
    #[arg(long, short)]
    pub(super) topic: Vec<TopicArg>,

    /// Recover only these partitions of each topic: 3, or 0,2,5-7.
    #[arg(long, requires = "topic")]
    pub(super) partition: Option<PartitionSet>,

    /// Elect this broker, even if another replica has a better log, is starting or cannot be read.
    #[arg(long, value_name = "BROKER", value_parser = node_id)]
    pub(super) to: Option<BrokerId>,

    /// Remove this stopped broker from the replica lists that must be reordered.
    ///
    /// This lowers the replication factor. It is needed only if the broker has been unregistered,
    /// because Kafka then rejects every list that contains it. May be repeated.
    #[arg(long, value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    pub(super) remove_replica: Vec<BrokerId>,

    /// Confirm that this fenced broker has stopped, where klamm cannot verify that.
    ///
    /// If it is still running, the writes that it acknowledges are lost. May be repeated.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
    pub(super) force_broker: Vec<BrokerId>,

    /// Keep the original replica orders in this file until they are restored.
    ///
    /// The default is klamm/recover-CLUSTER_ID.json in $XDG_STATE_HOME or ~/.local/state.
    #[arg(long, value_name = "FILE")]
    pub(super) journal: Option<PathBuf>,

    #[command(flatten)]
    pub(super) execution: ExecutionArgs,

    #[command(flatten)]
    pub(super) strict: StrictArgs,

    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

impl RecoverArgs {
    pub(super) fn selects(&self, topic: &str, partition: i32) -> bool {
        let partitions = self.partition.as_ref();
        any_matches(&self.topic, topic) && partitions.is_none_or(|set| set.contains(partition))
    }

    /// Returns this command without `--strict`, and without `--wait`, which has already passed.
    /// It also confirms the stops of the `unconfirmed` brokers, and prompts again if it `can_ask`.
    pub(super) fn accepting_command(
        &self,
        unconfirmed: &BTreeSet<BrokerId>,
        can_ask: bool,
    ) -> String {
        let stopped: BTreeSet<_> = self.force_broker.iter().chain(unconfirmed).collect();

        let mut words = vec!["recover".to_owned()];
        words.extend(self.selection_flags());
        words.extend(self.other_flags());
        words.extend(flags("force-broker", stopped));
        words.extend(self.execution.dry_run.then(|| "--dry-run".to_owned()));
        words.extend((self.execution.yes && !can_ask).then(|| "--yes".to_owned()));
        command::klamm(&words.join(" "))
    }

    /// Returns the arguments that recover every offline partition after a prompt. The start of a
    /// damaged last leader truncates all its partitions, and not only the selected ones.
    pub(super) fn args_for_all_partitions(&self) -> String {
        let mut words = vec!["recover".to_owned()];
        words.extend(self.other_flags());
        words.extend(self.strict.strict.then(|| "--strict".to_owned()));
        words.join(" ")
    }

    fn selection_flags(&self) -> Vec<String> {
        let partitions = match &self.partition {
            Some(PartitionSet::Numbers(numbers)) => {
                Some(Vec::from_iter(numbers.iter().map(i32::to_string)).join(","))
            }
            _ => None,
        };

        flags("topic", &self.topic)
            .chain(flags("partition", partitions))
            .chain(flags("to", self.to))
            .collect()
    }

    fn other_flags(&self) -> Vec<String> {
        let execution = &self.execution;
        let mut words = Vec::new();
        words.extend(flags("remove-replica", &self.remove_replica));
        words.extend(flags("journal", self.journal.as_deref().map(Path::display)));
        words.extend(flags("batch-size", execution.batch_size));
        words.extend(flags("pause", execution.pause.map(Shown)));
        words.extend(flags("timeout", self.connection.timeout.map(Shown)));
        words
    }
}

/// Formats a flag once for each of its `values`.
fn flags(name: &str, values: impl IntoIterator<Item: ToString>) -> impl Iterator<Item = String> {
    values.into_iter().map(move |value| {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        format!("--{name}{separator}{}", quoted(&value))
    })
}
