//! Finds what `klamm restore ID` restores: the default file of those brokers, or else the drain that
//! the replica orders show.

use std::collections::BTreeSet;

use klamm_plan::{BrokerId, Cluster, Plan};

use crate::ui::errors::{Problem, plan_problem};
use crate::ui::output::Output;
use crate::ui::saved_drains;
use crate::ui::table::named_brokers;

/// Returns the drain of `brokers`, whose default file has the `stored` plan. The result is already
/// restored if they are not drained.
pub(super) fn plan_restore(
    brokers: &BTreeSet<BrokerId>,
    stored: Option<&Plan>,
    cluster: &Cluster,
    out: &Output,
) -> Result<Plan, Problem> {
    let files = saved_drains::files().list(cluster);
    let records: Vec<_> = files.into_iter().map(|(_, plan)| plan).collect();
    let plan = Plan::drain_to_restore(cluster, brokers, stored, &records).map_err(plan_problem)?;

    let is_new = plan.is_inferred() && !plan.moves().is_empty() && stored != Some(&plan);
    let is_recorded = |&id: &BrokerId| records.iter().any(|record| record.holds_back(id));
    if is_new && !brokers.iter().all(is_recorded) {
        out.warn(&format!(
            "no file on this host records why {} went last, so this restore returns a share of each \
             topic, instead of the original partitions; {}",
            named_brokers(brokers),
            saved_drains::repair_first(brokers)
        ));
    }
    Ok(plan)
}

/// Says that a restore has nothing to do. `brokers` are its operands, unless it has named a file.
pub(super) fn report_no_drain(
    brokers: Option<&BTreeSet<BrokerId>>,
    plan: &Plan,
    recopied: &BTreeSet<BrokerId>,
    out: &Output,
) {
    let Some(brokers) = brokers else {
        out.talk("the plan has already been restored, or its brokers have their leaders again");
        return;
    };

    let verb = if brokers.len() == 1 { "is" } else { "are" };
    out.talk(&format!(
        "{} {verb} not drained, so nothing was changed",
        named_brokers(brokers)
    ));
    for &id in brokers.difference(recopied) {
        if plan.refusals().may_be_compacted(id) {
            out.warn(&format!(
                "this host still refuses broker {id} as a new leader, because it may have compacted \
                 its replicas. Copy them again, and then repeat this command with --recopied {id}"
            ));
        }
    }
}
