//! The flags with which an operator accepts what a command would refuse.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use klamm_plan::policy::Overrides;
use klamm_plan::{BrokerId, Expectation};

use crate::ui::command;

/// The overrides of "What klamm refuses" in `docs/guides/safety.md`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct OverrideArgs {
    /// Accept a new leader whose value of this setting deletes or rejects records; may be repeated.
    #[arg(long, value_name = "KEY", value_parser = key, help_heading = "Overrides")]
    pub(crate) expect: Vec<Expectation>,

    /// Accept a new leader on which this listener is broken or missing; may be repeated.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    #[arg(help_heading = "Overrides")]
    pub(crate) exclude_listener: Vec<String>,

    /// Let this broker lead without a trial or a wait, even if that loses records; may be repeated.
    ///
    /// Accepts a gap in its logs, a lag, a stalled link, a broken address, a failed trial and a
    /// failed read. The other replicas delete the records that the broker lacks. This accepts
    /// neither a harmful setting nor a broken listener.
    ///
    /// In an unclean election, it also confirms that this broker, as the old leader, has stopped.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = broker_id)]
    #[arg(help_heading = "Overrides")]
    pub(crate) force_broker: Vec<BrokerId>,
}

impl OverrideArgs {
    pub(crate) fn overrides(&self) -> Overrides {
        let mut overrides = Overrides::default();
        overrides.keys = self.expect.iter().cloned().collect();
        overrides.listeners = self.exclude_listener.iter().cloned().collect();
        overrides.brokers = self.force_broker.iter().copied().collect();
        overrides
    }
}

/// Returns the flags that give these overrides, each with its value, for a shell.
pub(crate) fn flags(overrides: &Overrides) -> Vec<String> {
    let mut flags = Vec::new();
    for key in overrides.keys.iter() {
        flags.push(command::flag("expect", &key.to_string()));
    }
    for name in &overrides.listeners {
        flags.push(command::flag("exclude-listener", name));
    }
    for id in &overrides.brokers {
        flags.push(format!("--force-broker {id}"));
    }
    flags
}

/// Returns a clause that says what these overrides can lose.
pub(crate) fn losses(overrides: &Overrides) -> String {
    let mut losses = Vec::new();
    if !overrides.keys.is_empty() {
        losses.push("the differing settings delete or reject records".to_owned());
    }
    for name in &overrides.listeners {
        losses.push(format!("the clients of listener {name} can fail"));
    }
    for id in &overrides.brokers {
        losses.push(format!(
            "the partitions of broker {id} can fail, or lose the records that it lacks"
        ));
    }
    losses.join(", and that ")
}

fn key(text: &str) -> Result<Expectation, &'static str> {
    match text.parse() {
        Ok(key @ Expectation::Key(_)) => Ok(key),
        _ => Err("must be the key of a broker setting, without a value, such as log.retention.ms"),
    }
}

fn broker_id(text: &str) -> Result<BrokerId, &'static str> {
    match text.parse() {
        Ok(id @ 0..) => Ok(BrokerId(id)),
        _ => Err("must be a broker id, such as 2"),
    }
}
