//! The loads, and the configuration of the nodes.

use std::fmt;
use std::time::Duration;

use klamm_harness::Spec;

/// Apache Kafka's defaults where [`Spec`] lowers them, the usual min ISR, and a single transaction
/// coordinator.
const PROPERTIES: [(&str, &str); 5] = [
    ("num.io.threads", "8"),
    ("num.network.threads", "3"),
    ("background.threads", "10"),
    ("min.insync.replicas", "2"),
    ("transaction.state.log.num.partitions", "1"),
];
/// The sizes avoid full collections, whose pauses would count as stalls.
const JVM_OPTIONS: [&str; 4] = [
    "-Xms512m",
    "-Xmn64m",
    "-XX:MetaspaceSize=128m",
    "-Dklamm.fetcher.log.level=DEBUG",
];

/// The parameters of one cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) size: Size,
    pub(super) backoff: Backoff,
    /// The brokers' `replica.fetch.wait.max.ms`, unless they have the default.
    pub(super) fetch_wait_ms: Option<u16>,
    pub(super) real_disk: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Size {
    /// 100 leaders, 500 records/s, 2 ms per fsync
    Small,
    /// 400 leaders, 800 records/s, 5 ms per fsync
    Large,
    /// Like `Small`, but the preferred broker leads no other partition
    #[value(skip)]
    Restarted,
    /// 200 leaders on each broker, 600 records/s, 5 ms per fsync, and no background application
    #[value(skip)]
    Even,
    /// A tenth of the leaders get a record a second, with 5 ms per fsync
    #[value(skip)]
    Skewed { leaders: u16, quiet: Quiet },
    /// 200 leaders, 600 records/s
    #[value(skip)]
    Written { fsync_ms: u16 },
}

/// The traffic of the other nine tenths of a skewed load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Quiet {
    /// No records
    Idle,
    /// A record for each partition every 30 s
    Rare,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Backoff {
    #[value(name = "1000")]
    Default,
    #[value(name = "50")]
    Short,
}

impl Setup {
    pub(super) fn spec(self) -> Spec {
        let mut spec = Spec::separate(1, 3).heap_mib(768).jvm_options(&JVM_OPTIONS);
        for (key, value) in PROPERTIES {
            spec = spec.property(key, value);
        }
        if self.backoff != Backoff::Default {
            spec = spec.property("replica.fetch.backoff.ms", &self.backoff.ms().to_string());
        }
        if let Some(millis) = self.fetch_wait_ms {
            spec = spec.property("replica.fetch.wait.max.ms", &millis.to_string());
        }
        if !self.real_disk {
            spec = spec.stallable_fsyncs();
        }
        spec
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} leaders", self.size.leaders())?;
        if self.size == Size::Restarted {
            f.write_str(" of a restarted broker")?;
        }
        if let Size::Skewed { leaders, quiet } = self.size {
            let traffic = match quiet {
                Quiet::Idle => "idle",
                Quiet::Rare => "rarely written",
            };
            write!(f, ", {} {traffic}", leaders - self.size.written())?;
        }
        if let Size::Written { fsync_ms } = self.size {
            write!(f, ", {fsync_ms} ms per fsync")?;
        }
        write!(f, ", {} ms backoff", self.backoff.ms())?;
        if let Some(millis) = self.fetch_wait_ms {
            write!(f, ", {millis} ms fetch wait")?;
        }
        if self.real_disk {
            f.write_str(", real disk")?;
        }
        Ok(())
    }
}

impl Size {
    pub(super) fn leaders(self) -> u16 {
        match self {
            Self::Small | Self::Restarted => 100,
            Self::Large => 400,
            Self::Even => 600,
            Self::Skewed { leaders, .. } => leaders,
            Self::Written { .. } => 200,
        }
    }

    /// The number of partitions, counted from the first, that share [`Self::records_per_second`].
    pub(super) fn written(self) -> u16 {
        match self {
            Self::Skewed { leaders, .. } => leaders / 10,
            _ => self.leaders(),
        }
    }

    /// The number of further partitions that get a record every 30 s.
    pub(super) fn rarely_written(self) -> u16 {
        match self {
            Self::Skewed {
                leaders,
                quiet: Quiet::Rare,
            } => leaders - self.written(),
            _ => 0,
        }
    }

    pub(super) fn records_per_second(self) -> u16 {
        match self {
            Self::Small | Self::Restarted => 500,
            Self::Large => 800,
            Self::Even | Self::Written { .. } => 600,
            Self::Skewed { .. } => self.written(),
        }
    }

    /// The partitions and the records per second of the background application, if there is one. In
    /// a drain, it only proves that each broker works as a leader, so that none needs a trial.
    pub(super) fn background_load(self) -> Option<[u16; 2]> {
        match self {
            Self::Small | Self::Large => Some([1, 250]),
            Self::Even | Self::Restarted => None,
            Self::Skewed { .. } | Self::Written { .. } => Some([3, 3]),
        }
    }

    pub(super) fn fsync_delay(self) -> Duration {
        Duration::from_millis(match self {
            Self::Small | Self::Restarted => 2,
            Self::Large | Self::Even | Self::Skewed { .. } => 5,
            Self::Written { fsync_ms } => fsync_ms.into(),
        })
    }
}

impl Backoff {
    pub(super) fn ms(self) -> u16 {
        match self {
            Self::Default => 1_000,
            Self::Short => 50,
        }
    }
}
