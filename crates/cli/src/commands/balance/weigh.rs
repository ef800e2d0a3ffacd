//! Measures the partitions for a weighted balance.

use std::collections::BTreeSet;

use klamm_client::Admin;
use klamm_client::leadership::{LeadershipError, require_readable_logs, weigh_by_size};
use klamm_plan::{Cluster, LoadSample, LoadUnit, View};
use klamm_protocol::SmallString;

use super::{BalanceArgs, Weight};
use crate::engines::leadership::Weights;
use crate::ui::output::Output;
use crate::ui::traffic;

/// Measures the `selected` partitions. Returns their weights, and the sample if they are rates.
/// An unmeasured partition of the `fixed_topics` only causes a warning.
pub(super) async fn weigh(
    admin: &Admin,
    view: &View,
    selected: &mut Cluster,
    fixed_topics: &BTreeSet<SmallString>,
    args: &BalanceArgs,
    out: &Output,
) -> Result<(Option<Weights>, Option<LoadSample>), LeadershipError> {
    let unit = match args.weight {
        Weight::Count => return Ok((None, None)),
        Weight::Size => {
            require_readable_logs(view, selected)?;
            weigh_by_size(admin, selected).await?;
            return Ok((Some(Weights::of_sizes(selected)), None));
        }
        Weight::Rate => LoadUnit::Records,
        Weight::Bytes => LoadUnit::Bytes,
    };

    let mut movable = selected.clone();
    movable
        .topics
        .retain(|name, _| !fixed_topics.contains(name));
    require_readable_logs(view, &movable)?;

    let sample = traffic::sample(admin, view, selected, unit, args.sample_duration(), out).await?;
    sample.require_measured(&movable)?;
    for item in &sample.unverified {
        out.warn(&format!(
            "the balance omits an excluded topic's load, so it may make that broker busier; not \
             measured: {item}"
        ));
    }

    let weights = Weights::of_sample(selected, &sample.load);
    Ok((Some(weights), Some(sample.load)))
}
