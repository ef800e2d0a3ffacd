use std::time::Duration;

use clap::Args;
use klamm_client::BrokerId;

use crate::connect::ConnectionArgs;
use crate::ui::duration;
use crate::ui::output::Format;
use crate::ui::patterns::TopicArg;

/// The default of `--sample`. With fewer readings, deleted segments distort the rates.
const DEFAULT_SAMPLE: Duration = Duration::from_secs(10);

/// Show partition leadership by broker.
///
/// For each broker, shows the current and preferred leader counts, their difference, its replicas,
/// and how many of those are out of sync. A broker that appears drained is marked. Offline brokers
/// are included if they have assigned replicas. --traffic and --size add its traffic and its
/// stored bytes.
#[derive(Clone, Debug, Args)]
#[command(after_long_help = "\
More examples:
  How leadership is spread over the brokers, every 5 seconds:
    klamm leaders --bootstrap-server kafka-1:9092 --watch 5

  The bytes per second that each broker receives as a leader:
    klamm leaders --bootstrap-server kafka-1:9092 --traffic

  The ten busiest partitions, over a minute:
    klamm leaders --bootstrap-server kafka-1:9092 --traffic --partitions \\
        --sample 1m --output plain | head

  The bytes that each broker stores, and how full its disks are:
    klamm leaders --bootstrap-server kafka-1:9092 --size

  Partitions of some topics that are off their preferred leader:
    klamm leaders --bootstrap-server kafka-1:9092 --not-preferred \\
        --topic 'orders.*'

  How many partitions are under-replicated:
    klamm leaders --bootstrap-server kafka-1:9092 --under-replicated \\
        --output json | jq .counts.under_replicated

Exit status:
  0    success
  1    failed to fetch metadata, to sample the traffic, or to read any size
  2    invalid usage
  130  interrupted with Ctrl-C
  143  the same with SIGTERM (129 with SIGHUP)

Formats of --output json and plain: docs/reference/klamm-leaders.md")]
pub(crate) struct LeadersArgs {
    /// Only topics that match this name or glob pattern. May be repeated.
    ///
    /// In a pattern, * matches any characters and ? matches one; dots are literal.
    #[arg(long, short, value_name = "TOPIC", help_heading = "Filters")]
    pub(crate) topic: Vec<TopicArg>,

    /// Only these brokers, and the partitions with a replica on them.
    #[arg(
        long,
        value_name = "ID,...", help_heading = "Filters", value_delimiter = ',', value_parser = broker_id
    )]
    pub(crate) broker: Vec<i32>,

    /// Only partitions that their preferred replica does not lead; implies --partitions.
    #[arg(long, help_heading = "Filters")]
    pub(crate) not_preferred: bool,

    /// Only partitions without a leader; implies --partitions.
    #[arg(long, help_heading = "Filters")]
    pub(crate) leaderless: bool,

    /// Only partitions with a replica that is out of sync; implies --partitions.
    #[arg(long, help_heading = "Filters")]
    pub(crate) under_replicated: bool,

    /// List partitions: leader, preferred leader, ISR and ELR.
    #[arg(long)]
    pub(crate) partitions: bool,

    /// Show the stored bytes, and how full each broker's disks are.
    ///
    /// Needs DESCRIBE on the cluster. With --partitions, the largest come first.
    #[arg(long)]
    pub(crate) size: bool,

    /// List topics by their stored bytes, the largest first; requires --size.
    ///
    /// With --broker, only the replicas on those brokers count.
    #[arg(long, requires = "size", conflicts_with_all = ["partitions", "traffic"])]
    #[arg(conflicts_with_all = ["not_preferred", "leaderless", "under_replicated"])]
    pub(crate) topics: bool,

    /// Measure the bytes per second that each leader stores.
    ///
    /// Reads the log sizes about once a second, which needs DESCRIBE on the cluster. The result
    /// omits the consumers' traffic. With --partitions, the busiest come first.
    #[arg(long)]
    traffic: bool,

    /// How long --traffic measures; 10s by default.
    #[arg(long, value_name = "DURATION", requires = "traffic", value_parser = duration::parse_positive)]
    sample: Option<Duration>,

    /// Refresh at this interval: 5 (seconds), 500ms, 1m. The default is 2 seconds.
    ///
    /// On a terminal, redraws in place and shows the age of the data. Otherwise appends each
    /// result. With --traffic, this is the pause between two samples.
    #[arg(
        long,
        value_name = "INTERVAL",
        num_args = 0..=1,
        default_missing_value = "2",
        value_parser = duration::parse_interval
    )]
    pub(crate) watch: Option<Duration>,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(crate) output: Format,

    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
}

fn broker_id(text: &str) -> Result<i32, String> {
    let id = text.trim().parse().ok().filter(|id| *id >= 0);
    id.ok_or_else(|| "expected broker ids, such as 3 or 1,2,3".to_owned())
}

/// Which partitions and brokers to show.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) topics: Vec<TopicArg>,
    pub(crate) brokers: Vec<BrokerId>,
    pub(crate) not_preferred: bool,
    pub(crate) leaderless: bool,
    pub(crate) under_replicated: bool,
}

impl LeadersArgs {
    pub(crate) fn filter(&self) -> Filter {
        Filter {
            topics: self.topic.clone(),
            brokers: self.broker.iter().copied().map(BrokerId).collect(),
            not_preferred: self.not_preferred,
            leaderless: self.leaderless,
            under_replicated: self.under_replicated,
        }
    }

    /// Returns how long to sample the traffic, if it is to be shown.
    pub(crate) fn sample(&self) -> Option<Duration> {
        self.traffic.then(|| self.sample.unwrap_or(DEFAULT_SAMPLE))
    }

    /// Whether to list partitions.
    pub(crate) fn lists_partitions(&self) -> bool {
        self.partitions || self.not_preferred || self.leaderless || self.under_replicated
    }
}
