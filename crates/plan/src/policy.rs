//! Decides whether evidence against a new leader refuses that broker, or only causes a warning.
//!
//! "What klamm refuses" in `docs/guides/safety.md` states [`Command::refuses`] as four rules and
//! their exceptions, and so does its test. This module is only for `klamm-client` and `klamm-cli`.

/// A command that gives brokers leadership, with its protective flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// A preferred leader election, or the execution of a plan.
    Move { pace: bool, strict: bool },
    /// A rolling restart.
    Roll { expect: bool, strict: bool },
    /// The execution of a reassignment.
    Reassignment { strict: bool },
    /// The check of a stop, after which the controller elects the successors.
    CheckStop { strict: bool },
}

/// What a comparison with the present leaders has found out about a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Its defaults would delete or reject records.
    HarmfulSetting,
    /// It has a wide [`Gap`](crate::Gap). That includes one under its defaults if the topic's configs
    /// were not read: on a healthy broker, that ends within minutes, but a deletion is permanent.
    WideGap,
    /// Its gaps are narrow, or are in partitions that have a faulty leader or that it will not lead.
    ExcusedGap,
    /// It has a [recorded refusal](crate::Refusals), and its logs are not proven to be complete.
    RecordedRefusal,
    /// It has a wide gap after a failed or repeated restart, or any gap after an unobserved one.
    GapAfterRestart,
    /// A request for settings or logs has failed.
    Unreadable,
    /// The user may not read the brokers' settings.
    DeniedSettings,
    /// The comparison of logs needs a request that the user may not send, or that the brokers lack.
    DeniedLogs,
    /// A listener that works on the present leaders is broken or missing.
    BrokenListener,
}

impl Command {
    /// The move that refuses no broker, and thus overrides the refusal of any other command.
    pub const OVERRIDE: Self = Self::Move {
        pace: false,
        strict: false,
    };

    /// Whether `evidence` refuses the broker. Otherwise, it causes at most a warning.
    pub fn refuses(self, evidence: Evidence) -> bool {
        use Evidence::{
            BrokenListener, DeniedLogs, DeniedSettings, ExcusedGap, GapAfterRestart,
            HarmfulSetting, RecordedRefusal, Unreadable, WideGap,
        };

        match self {
            Self::Move { pace, strict } => match evidence {
                RecordedRefusal => pace || strict,
                HarmfulSetting | WideGap | Unreadable => strict,
                // An unpaced move requires no permission to read, and probes no listener.
                DeniedSettings | DeniedLogs | BrokenListener => pace && strict,
                ExcusedGap | GapAfterRestart => false,
            },
            Self::Roll { expect, strict } => match evidence {
                RecordedRefusal | GapAfterRestart => true,
                HarmfulSetting | WideGap => expect || strict,
                Unreadable => strict,
                DeniedSettings | DeniedLogs => expect && strict,
                // A roll compares a node's listeners with those from before its restart instead.
                ExcusedGap | BrokenListener => false,
            },
            Self::Reassignment { strict } => match evidence {
                HarmfulSetting | WideGap | RecordedRefusal | BrokenListener => true,
                Unreadable | DeniedSettings | DeniedLogs => strict,
                ExcusedGap | GapAfterRestart => false,
            },
            Self::CheckStop { strict } => match evidence {
                HarmfulSetting | WideGap | Unreadable | DeniedLogs => strict,
                // A check does not require DESCRIBE_CONFIGS on the cluster.
                DeniedSettings => false,
                ExcusedGap | RecordedRefusal | GapAfterRestart | BrokenListener => false,
            },
        }
    }
}
