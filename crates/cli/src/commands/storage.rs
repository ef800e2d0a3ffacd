//! `klamm format`, `klamm info` and `klamm random-uuid`: what Apache Kafka's storage tool does.

mod args;
mod format;
mod info;
mod render;

pub(crate) use args::{FormatArgs, InfoArgs, RandomUuidArgs};
pub(crate) use format::run as format;
pub(crate) use info::run as info;

use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, show};

/// Runs `klamm random-uuid`.
pub(crate) fn random_uuid(_: &RandomUuidArgs, out: &Output) -> Result<Exit, Problem> {
    show(&format!("{}\n", new_id()?), out)?;
    Ok(Exit::Done)
}

fn new_id() -> Result<String, Problem> {
    let id = klamm_server::random_uuid();
    id.map(|id| id.to_string()).map_err(|error| {
        Problem::failure("failed to generate a random id").because(error.to_string())
    })
}
