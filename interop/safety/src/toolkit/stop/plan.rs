//! The degraded states of a seed.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;

use crate::plan::CONTROLLERS;
use crate::toolkit::cluster::VISIBLE_PREFIX;
use crate::toolkit::{BROKERS, Implementation};

/// One cluster, and the states that it passes through.
#[derive(Debug)]
pub(super) struct Plan {
    /// Whether klamm's controller may fence a broker before its session expires.
    pub(super) early_fencing: bool,
    /// Whether eligible leader replicas are enabled, which rules out a min ISR per broker.
    pub(super) elr: bool,
    /// Whether a broker with a hung disk still fetches metadata.
    pub(super) separate_metadata_dir: bool,
    pub(super) states: Vec<State>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) kind: Kind,
    /// The faults and their nodes, in the order of injection.
    pub(super) faults: Vec<(Kind, u32)>,
    pub(super) topics: Vec<Topic>,
    /// How long a stale or isolated broker has been so when the commands run, at least.
    pub(super) staleness: Duration,
    /// The pause between background writes, if there are any.
    pub(super) load: Option<Duration>,
    pub(super) bootstrap: u32,
    /// The node to check and stop.
    pub(super) target: u32,
    pub(super) drain: Drain,
    /// Whether to follow the advice of `klamm check` instead of stopping the target.
    pub(super) follows_advice: bool,
}

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) assignment: Vec<Vec<u32>>,
    /// `None` leaves it to the brokers.
    pub(super) min_isr: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Drain {
    pub(super) broker: u32,
    pub(super) bootstrap: u32,
    pub(super) topic: Option<String>,
    /// Whether it precedes the check, as in a rolling restart, or follows the stop.
    pub(super) is_first: bool,
}

/// The kinds of state. Faults that the controller repairs by itself are injected last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Healthy,
    SingleReplica,
    HiddenTopic,
    MinIsr,
    Reassignment,
    StaleBroker,
    IsolatedBroker,
    StartingBroker,
    ShrunkIsr,
    StoppedBroker,
    HungDisk,
    LaggingFollower,
    UnreachableLeader,
    FrozenBroker,
    DeadBroker,
    FrozenVoter,
    StoppedVoter,
}

/// Consecutive states cycle through this list.
const KINDS: [Kind; 18] = [
    Kind::Healthy,
    Kind::StaleBroker,
    Kind::DeadBroker,
    Kind::SingleReplica,
    Kind::HungDisk,
    Kind::StoppedVoter,
    Kind::ShrunkIsr,
    Kind::HiddenTopic,
    Kind::Healthy,
    Kind::IsolatedBroker,
    Kind::FrozenBroker,
    Kind::MinIsr,
    Kind::LaggingFollower,
    Kind::FrozenVoter,
    Kind::StoppedBroker,
    Kind::Reassignment,
    Kind::UnreachableLeader,
    Kind::StartingBroker,
];

/// The kinds that need a quorum, or the authorizer that only the KRaft clusters have.
const KRAFT_KINDS: [Kind; 5] = [
    Kind::HiddenTopic,
    Kind::IsolatedBroker,
    Kind::StartingBroker,
    Kind::FrozenVoter,
    Kind::StoppedVoter,
];

/// The faults that may affect a second broker.
const SECOND_FAULTS: [Kind; 6] = [
    Kind::ShrunkIsr,
    Kind::StoppedBroker,
    Kind::HungDisk,
    Kind::LaggingFollower,
    Kind::FrozenBroker,
    Kind::DeadBroker,
];

impl Plan {
    pub(super) fn new(seed: u64, cases: u64, nodes: Implementation) -> Self {
        let is_kraft = nodes != Implementation::ZooKeeper;
        let mut kinds = Vec::from(KINDS);
        kinds.retain(|kind| is_kraft || !KRAFT_KINDS.contains(kind));
        let rng = &mut Rng::with_seed(seed);
        let state = |index, rng: &mut Rng| {
            let position = seed.wrapping_mul(cases).wrapping_add(index) % kinds.len() as u64;
            State::new(kinds[position as usize], index, is_kraft, rng)
        };
        Self {
            early_fencing: rng.u8(..3) == 0,
            elr: is_kraft && rng.bool(),
            separate_metadata_dir: is_kraft && rng.u8(..3) != 0,
            states: (0..cases).map(|index| state(index, rng)).collect(),
        }
    }
}

impl State {
    fn new(kind: Kind, index: u64, is_kraft: bool, rng: &mut Rng) -> Self {
        let faults = faults(kind, rng);
        let topics = topics(kind, &faults, index, rng);
        let pick = |nodes: &[u32], excluded: &dyn Fn(u32) -> bool, rng: &mut Rng| {
            let nodes = Vec::from_iter(nodes.iter().copied().filter(|id| !excluded(*id)));
            rng.choice(nodes).expect("at most three nodes are excluded")
        };
        let has = |id, kinds: &[Kind]| kinds.iter().any(|kind| faults.contains(&(*kind, id)));
        let is_gone = |id| {
            has(
                id,
                &[Kind::StoppedBroker, Kind::DeadBroker, Kind::StoppedVoter],
            )
        };
        let is_silent = |id| is_gone(id) || has(id, &[Kind::FrozenBroker]);
        let stops_voter = match kind {
            _ if !is_kraft => false,
            Kind::FrozenVoter | Kind::StoppedVoter => rng.u8(..4) != 0,
            Kind::Healthy => rng.u8(..4) == 0,
            _ => rng.u8(..16) == 0,
        };
        let candidates: &[u32] = if stops_voter { &CONTROLLERS } else { &BROKERS };
        let target = pick(candidates, &is_gone, rng);
        let mut stale = BROKERS.into_iter();
        let stale = stale.find(|id| has(*id, &[Kind::StaleBroker, Kind::IsolatedBroker]));
        let bootstrap = stale.filter(|_| rng.u8(..4) != 0);
        let bootstrap = bootstrap.unwrap_or_else(|| pick(&BROKERS, &is_silent, rng));
        let is_first = rng.bool();
        let drain = Drain {
            broker: match is_first && !stops_voter {
                true => target,
                false => pick(&BROKERS, &|id| is_gone(id) || id == target, rng),
            },
            bootstrap: match bootstrap == target && !is_first {
                true => pick(&BROKERS, &|id| is_silent(id) || id == target, rng),
                false => bootstrap,
            },
            topic: (rng.u8(..3) == 0).then(|| topics[0].name.clone()),
            is_first,
        };
        Self {
            kind,
            staleness: Duration::from_millis(rng.u64(3_000..8_000)),
            load: match kind {
                Kind::Healthy => Some(Duration::from_millis(10)),
                _ => rng.bool().then_some(Duration::from_millis(300)),
            },
            faults,
            topics,
            bootstrap,
            target,
            drain,
            follows_advice: rng.u8(..3) == 0,
        }
    }

    /// Returns the nodes that have one of these faults.
    pub(super) fn nodes_with(&self, kinds: &[Kind]) -> Vec<u32> {
        let faults = self.faults.iter().filter(|(kind, _)| kinds.contains(kind));
        faults.map(|(_, node)| *node).collect()
    }
}

fn faults(kind: Kind, rng: &mut Rng) -> Vec<(Kind, u32)> {
    let mut brokers = BROKERS;
    rng.shuffle(&mut brokers);
    let (node, second_in_four) = match kind {
        Kind::Healthy => return Vec::new(),
        Kind::FrozenVoter | Kind::StoppedVoter => (CONTROLLERS[rng.usize(..CONTROLLERS.len())], 0),
        // Only two working followers can show that their leader is at fault.
        Kind::UnreachableLeader => (brokers[0], 0),
        // These are dangerous mainly when they conceal another fault.
        Kind::StaleBroker | Kind::IsolatedBroker | Kind::HiddenTopic => (brokers[0], 3),
        _ => (brokers[0], 1),
    };
    let mut faults = vec![(kind, node)];
    if rng.u8(..4) < second_in_four {
        faults.push((SECOND_FAULTS[rng.usize(..SECOND_FAULTS.len())], brokers[1]));
    }
    faults.sort();
    faults
}

/// Draws two topics. Without faults they tolerate any one stop, unless the kind says otherwise.
fn topics(kind: Kind, faults: &[(Kind, u32)], index: u64, rng: &mut Rng) -> Vec<Topic> {
    let mut brokers = Vec::from(BROKERS);
    brokers.retain(|id| !faults.contains(&(Kind::Reassignment, *id)));
    let mut topic = |is_second: bool| {
        let replicas = match kind {
            Kind::SingleReplica if is_second => 1,
            Kind::HiddenTopic if is_second => rng.usize(1..=2),
            Kind::UnreachableLeader if !is_second => 3,
            _ => [2, 3, 3, 4][rng.usize(..4)].min(brokers.len()),
        };
        let prefix = match kind {
            Kind::HiddenTopic if is_second => "hidden-",
            _ => VISIBLE_PREFIX,
        };
        let assignment = (0..rng.usize(1..=3)).map(|_| {
            rng.shuffle(&mut brokers);
            if !is_second {
                brokers.sort_by_key(|id| !faults.contains(&(Kind::UnreachableLeader, *id)));
            }
            brokers[..replicas].to_vec()
        });
        Topic {
            name: format!("{prefix}{index}{}", if is_second { 'b' } else { 'a' }),
            assignment: assignment.collect(),
            min_isr: (kind != Kind::MinIsr).then(|| rng.usize(1..replicas.max(2))),
        }
    };
    vec![topic(false), topic(true)]
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::SingleReplica => "single replica",
            Self::HiddenTopic => "hidden topic",
            Self::MinIsr => "min ISR of a broker",
            Self::Reassignment => "reassignment",
            Self::StaleBroker => "stale broker",
            Self::IsolatedBroker => "isolated broker",
            Self::StartingBroker => "starting broker",
            Self::UnreachableLeader => "unreachable leader",
            Self::ShrunkIsr => "shrunk ISR",
            Self::StoppedBroker => "stopped broker",
            Self::HungDisk => "hung disk",
            Self::LaggingFollower => "lagging follower",
            Self::FrozenBroker => "frozen broker",
            Self::DeadBroker => "dead broker",
            Self::FrozenVoter => "frozen voter",
            Self::StoppedVoter => "stopped voter",
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "early fencing: {}, ELR: {}",
            self.early_fencing, self.elr
        )?;
        write!(
            f,
            ", separate metadata directory: {}",
            self.separate_metadata_dir
        )?;
        let mut states = self.states.iter().enumerate();
        states.try_for_each(|(index, state)| write!(f, "\nstate {index}: {state:?}"))
    }
}
