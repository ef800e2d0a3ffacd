use std::time::Duration;

use fastrand::Rng;

use super::often;

/// The broker and client parameters of a run.
#[derive(Clone, Debug)]
pub struct BrokerPlan {
    /// The level of `metadata.version`.
    pub metadata_level: i16,
    /// Whether partitions have eligible leader replicas.
    pub elr: bool,
    /// `min.insync.replicas` of the cluster.
    pub min_isr: usize,
    /// `unclean.leader.election.enable` of the cluster.
    pub unclean: bool,
    /// `broker.session.timeout.ms`.
    pub session: Duration,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat: Duration,
    /// `klamm.broker.connection.loss.grace.ms`, or [`Self::PROBES_ONLY`]. `None` fences brokers only
    /// on session expiry.
    pub grace: Option<Duration>,
    /// `replica.lag.time.max.ms`.
    pub lag: Duration,
    /// `unclean.leader.election.interval.ms`.
    pub unclean_every: Duration,
    /// `leader.imbalance.check.interval.seconds`; `None` disables automatic preferred elections.
    pub rebalance_every: Option<Duration>,
    /// The average time between admin client requests.
    pub request_every: Duration,
    /// The average interval between produce requests. Consumer reads use the same interval.
    pub produce_every: Duration,
    /// The average time between resets of all connections of a broker.
    pub reset_every: Option<Duration>,
    /// The average time between controlled shutdowns.
    pub stop_every: Option<Duration>,
    /// The average time between failures of a log directory.
    pub directory_every: Option<Duration>,
    /// Broker crashes that lose unflushed writes, per thousand.
    pub power: u32,
    /// An injected bug, which the checkers should catch.
    pub flaw: Option<Flaw>,
}

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The controller responds before its records are committed.
    AnswersEarly,
    /// The controller elects a replica that is not in sync.
    ElectsOutOfSync,
    /// The controller fences a broker, and leaves its partitions as they are.
    ForgetsFence,
    /// A controller keeps uncommitted state after losing leadership.
    KeepsDecisions,
    /// The controller treats every broker shutdown as clean.
    TrustsEveryStop,
    /// A leader acknowledges records before its followers have them.
    AcknowledgesEarly,
    /// The controller leaves partitions leaderless although a candidate is available.
    LeavesLeaderless,
    /// A broker acts as leader in another broker's epoch.
    LeadsUninvited,
    /// A leader does not report log divergence to followers.
    HidesDivergence,
    /// A leader sometimes falsely reports that a follower's log diverges at offset 0.
    SaysAllDiverges,
    /// A leader returns its high watermark to clients without the usual checks. The high watermark
    /// may still be stale after an election, or the client's leader epoch may not match.
    TellsOffsetsEarly,
    /// A restarted broker loses its producer state.
    ForgetsProducers,
    /// A follower does not fetch some partitions.
    StopsFetching,
}

impl BrokerPlan {
    /// The value of [`Self::grace`] that leaves the setting unset, as it is by default. A broker is
    /// then fenced before its session expires only if probes of its listener fail.
    pub const PROBES_ONLY: Duration = Duration::MAX;

    pub(super) fn new(rng: &mut Rng) -> Self {
        let millis = |value| Duration::from_millis(value);
        let elr = rng.u8(..4) > 0;
        Self {
            // The latest version, or 3.9, which predates ELR.
            metadata_level: if elr || rng.bool() { 33 } else { 21 },
            elr,
            min_isr: rng.usize(1..=2),
            unclean: rng.u8(..6) == 0,
            session: millis(rng.u64(1_500..4_000)),
            heartbeat: millis(rng.u64(200..700)),
            grace: match rng.u8(..4) {
                0 => None,
                1 => Some(millis(300)),
                _ => Some(Self::PROBES_ONLY),
            },
            lag: millis(rng.u64(700..2_000)),
            unclean_every: millis(rng.u64(500..3_000)),
            rebalance_every: often(rng, 1_000..5_000),
            request_every: millis(rng.u64(100..400)),
            produce_every: millis(rng.u64(20..100)),
            reset_every: often(rng, 1_000..5_000),
            stop_every: often(rng, 1_500..6_000),
            directory_every: (rng.u8(..3) == 0).then(|| millis(rng.u64(2_000..6_000))),
            power: [0, 300, 1_000][rng.usize(..3)],
            flaw: None,
        }
    }
}
