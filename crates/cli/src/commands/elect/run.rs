//! The sequence of `klamm elect`: connect, select the partitions, confirm and elect.

use std::collections::BTreeSet;

use klamm_client::leadership::Election;
use klamm_client::{Admin, TopicPartition};
use klamm_plan::{BrokerId, Cluster};

use super::args::{ElectArgs, ElectionType};
use super::plan::{resolve, warn_if_unmatched};
use super::request::{Request, Scope};
use super::{UNCHANGED, file, observe, plan_file};
use crate::connect::{Target, block_on};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::Output;

/// An election whose partitions have been selected.
pub(super) struct PlannedElection<'a> {
    pub(super) args: &'a ElectArgs,
    pub(super) request: &'a Request,
    pub(super) admin: &'a Admin,
    pub(super) election: Election<'a>,
    pub(super) partitions: Vec<TopicPartition>,
    /// The metadata of the selected topics. Controllers serve none.
    pub(super) before: Option<Cluster>,
    /// The brokers to report as drained, because the election cannot give them their leadership.
    pub(super) drained: BTreeSet<BrokerId>,
    pub(super) out: &'a Output,
}

/// Runs `klamm elect`.
pub(crate) fn run(args: &ElectArgs, out: &Output) -> Result<Exit, Problem> {
    // The target comes first, because a command in a usage error needs its connection flags.
    let target = Target::new(&args.connection, out);
    let mut request = Request::new(args)?;
    let target = target?;

    if target.is_controllers() {
        request.check_for_controllers()?;
    }
    if let Scope::File(path) = &request.scope {
        request.scope = Scope::Listed(file::read(path.as_deref())?);
    }

    block_on(elect(args, &request, &target, out))
}

async fn elect(
    args: &ElectArgs,
    request: &Request,
    target: &Target,
    out: &Output,
) -> Result<Exit, Problem> {
    if request.election == ElectionType::Unclean && !request.dry_run {
        out.warn(
            "an unclean election may lose records permanently: the new leader may lack \
             acknowledged records, and the other replicas truncate their logs to match it. Only \
             leaderless partitions are affected.",
        );
    }

    if target.is_controllers() {
        out.warn(
            "not verified: the new leaders: nothing is compared, because controllers serve no topic \
             metadata; use --bootstrap-server with a broker",
        );
    }

    let mut interrupt = Interrupt::new();
    let admin = interrupt.run(UNCHANGED, target.connect()).await?;
    let planned = plan(args, request, target, &admin, out);
    let planned = interrupt.run(UNCHANGED, planned).await?;

    if request.dry_run {
        interrupt.run(UNCHANGED, planned.show_dry_run()).await?;
        return Ok(Exit::Done);
    }
    if request.election == ElectionType::Unclean && may_prompt(args, out) {
        planned.confirm_unclean(&mut interrupt).await?;
    }

    planned.execute(target, &mut interrupt).await
}

/// Selects the partitions, and saves the plan file if there is one.
async fn plan<'a>(
    args: &'a ElectArgs,
    request: &'a Request,
    target: &Target,
    admin: &'a Admin,
    out: &'a Output,
) -> Result<PlannedElection<'a>, Problem> {
    let mut election = Election::new(admin, request.election.into());

    let is_unclean = request.election == ElectionType::Unclean;
    let needs_forecast = request.dry_run || (is_unclean && may_prompt(args, out));
    let observed = if target.is_controllers() {
        None
    } else {
        Some(observe::before(admin, &election, request, needs_forecast, out).await?)
    };
    let (before, drained) = observed.unzip();

    let partitions = resolve(request, before.as_ref())?;
    if let Some(before) = &before {
        warn_if_unmatched(request, before, out);
    }

    if let Some(path) = &request.plan_file {
        let file = plan_file::save(admin, request, &partitions, path).await?;
        election = election.with_plan_file(file);
    }

    Ok(PlannedElection {
        args,
        request,
        admin,
        election,
        partitions,
        before,
        drained: drained.unwrap_or_default(),
        out,
    })
}

/// As with Apache Kafka's tool, scripts are not prompted.
fn may_prompt(args: &ElectArgs, out: &Output) -> bool {
    !args.execution.yes && out.can_ask()
}
