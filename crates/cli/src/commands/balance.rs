//! `klamm balance`: evens out leadership.

mod notes;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use klamm_client::BrokerId;
use klamm_client::leadership::{BalanceRequest, BalanceWeight, PlanRequest};
use klamm_plan::LoadUnit;

use crate::engines::leadership::{CommonArgs, EPILOGUE, Session};
use crate::ui::duration;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::patterns::{TopicArg, patterns};

/// The default of `--sample`. Each half must cover a cycle of the producers' bursts, which often
/// takes up to a minute.
const DEFAULT_SAMPLE: Duration = Duration::from_secs(120);

/// Even out leadership by traffic or by counts.
///
/// Evens out the bytes that the brokers receive as leaders (--weight bytes), or by default the
/// leaders per broker and then per topic. Only replica lists are reordered; no data is copied. A
/// drained broker gets no leadership; 'klamm restore' ends its drain.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
pub(crate) struct BalanceArgs {
    /// Consider only topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, short, value_name = "PATTERN")]
    topic: Vec<TopicArg>,

    /// Keep the leaders of topics that match this name or pattern; may be repeated.
    ///
    /// With --weight bytes or rate, their traffic still counts towards each broker's load.
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<TopicArg>,

    /// Even out only the brokers' totals, which takes fewer leader changes.
    #[arg(long)]
    brokers_only: bool,

    /// Change at most this many leaders.
    #[arg(long, value_name = "COUNT")]
    max_moves: Option<usize>,

    /// Keep leadership off this broker; may be repeated.
    #[arg(long, value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    exclude_broker: Vec<BrokerId>,

    /// Place leaders in this rack wherever it has an in-sync replica; may be repeated.
    #[arg(long, value_name = "RACK")]
    prefer_rack: Vec<String>,

    /// The quantity to even out.
    #[arg(long, default_value = "count")]
    weight: Weight,

    /// How long to measure the traffic for --weight bytes or rate; 2m by default.
    ///
    /// Nothing changes unless the busiest broker's load falls by 10% in both halves of the sample.
    /// A sample cannot see a longer cycle, so let it cover the producers' bursts.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    sample: Option<Duration>,

    /// Save the plan here, for 'klamm restore'; with --dry-run, for 'klamm apply'.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Weight {
    /// Number of partitions.
    Count,
    /// Log size in bytes; implies --brokers-only.
    Size,
    /// Records produced per second, whatever their sizes; implies --brokers-only.
    Rate,
    /// Bytes stored per second (recommended); implies --brokers-only.
    Bytes,
}

impl BalanceArgs {
    fn is_sampled(&self) -> bool {
        matches!(self.weight, Weight::Rate | Weight::Bytes)
    }

    fn sample_duration(&self) -> Duration {
        self.sample.unwrap_or(DEFAULT_SAMPLE)
    }

    fn weight(&self) -> BalanceWeight {
        let traffic = |unit| BalanceWeight::Traffic {
            unit,
            sample: self.sample_duration(),
        };
        match self.weight {
            Weight::Count if self.brokers_only => BalanceWeight::TotalCount,
            Weight::Count => BalanceWeight::Count,
            Weight::Size => BalanceWeight::Size,
            Weight::Rate => traffic(LoadUnit::Records),
            Weight::Bytes => traffic(LoadUnit::Bytes),
        }
    }
}

pub(crate) fn run(args: &BalanceArgs, out: &Output) -> Result<Exit, Problem> {
    if args.sample.is_some() && !args.is_sampled() {
        return Err(Problem::misuse(
            "--sample requires --weight rate or --weight bytes",
        ));
    }

    let mut request = BalanceRequest::default();
    request.weight = args.weight();
    request.topics.included = patterns(&args.topic);
    request.topics.excluded = patterns(&args.exclude_topic);
    request.excluded_brokers.extend(&args.exclude_broker);
    request.preferred_racks.clone_from(&args.prefer_rack);
    request.max_moves = args.max_moves;
    request.file.clone_from(&args.plan);

    Session::new(PlanRequest::Balance(request), &args.common, out)?
        .with_balance_notes(&|balance| notes::explain(balance, args, out))
        .run()
}
