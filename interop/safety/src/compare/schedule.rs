//! The fault schedules. A schedule is drawn from its number, or parsed from the command line.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use fastrand::Rng;

use crate::plan::{BROKERS, CONTROLLERS};

pub(super) const CONTROLLER: u32 = CONTROLLERS[0];

/// The longest session in milliseconds: the default timeout, and the eighth that expiry can add.
const SESSION: u64 = 9_000 * 9 / 8;
/// Durations in milliseconds on either side of the session timeout. In between, the phase of a
/// broker's heartbeats decides whether it is fenced, under both controllers.
const SHORT: Range<u64> = 3_000..6_000;
const LONG: Range<u64> = 12_000..17_000;

/// The two lengths are coprime, so any 30 consecutive schedules begin each shape with each kind.
const SHAPES: [Shape; 5] = [
    Shape::Consecutive,
    Shape::Short,
    Shape::Repeated,
    Shape::Overlapping,
    Shape::Long,
];
const KINDS: [Kind; 6] = [
    Kind::ControllerRestart,
    Kind::Pause,
    Kind::Cut,
    Kind::Kill,
    Kind::DiskStall,
    Kind::Stop,
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// The number and shape from which it was drawn; `None` if it was parsed.
    origin: Option<(u64, Shape)>,
    faults: Vec<Fault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// One fault that is shorter than a session.
    Short,
    /// One fault that is longer than a session.
    Long,
    /// Three faults of one kind.
    Repeated,
    /// A second node fails while the first is down.
    Overlapping,
    /// A second node fails about when the first recovers from a long fault.
    Consecutive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Kill,
    /// SIGTERM. A broker that has not exited by the end of the fault is killed.
    Stop,
    Pause,
    /// The broker's connections to the controller stall. Clients and brokers still reach it.
    Cut,
    DiskStall,
    ControllerRestart,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Fault {
    kind: Kind,
    node: u32,
    /// In milliseconds from the start of the schedule.
    period: Range<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Inject(Kind, u32),
    Heal(Kind, u32),
}

impl Schedule {
    /// Returns the seed's block of consecutive schedules. With one case, that is the schedule whose
    /// number is the seed.
    pub(super) fn of_seed(seed: u64, cases: u64) -> impl Iterator<Item = Self> {
        let last = seed.wrapping_mul(cases);
        (0..cases)
            .rev()
            .map(move |it| Self::new(last.wrapping_sub(it)))
    }

    fn new(number: u64) -> Self {
        let rng = &mut Rng::with_seed(number);
        let shape = SHAPES[(number % SHAPES.len() as u64) as usize];
        let kind = KINDS[(number % KINDS.len() as u64) as usize];
        let lengths = match shape {
            Shape::Short => SHORT,
            Shape::Long | Shape::Consecutive => LONG,
            Shape::Repeated | Shape::Overlapping => any_lengths(rng),
        };
        let first = Fault::draw(rng, kind, 0, lengths);
        let Range { start, end } = first.period;
        let mut faults = vec![first];
        match shape {
            Shape::Short | Shape::Long => {}
            Shape::Repeated => {
                for previous in 0..2 {
                    let start = faults[previous].period.end + rng.u64(2_000..6_000);
                    let lengths = any_lengths(rng);
                    faults.push(Fault::draw(rng, kind, start, lengths));
                }
            }
            Shape::Overlapping => faults.push(faults[0].draw_another(rng, start..end - 1_000)),
            Shape::Consecutive => {
                faults.push(faults[0].draw_another(rng, end - 1_000..end + 3_000))
            }
        }
        Self {
            origin: Some((number, shape)),
            faults,
        }
    }

    /// The row of the report that counts this schedule.
    pub(super) fn category(&self) -> String {
        match self.origin {
            Some((_, shape)) => format!("{shape:?}").to_lowercase(),
            None => "custom".to_owned(),
        }
    }

    /// Whether a disk stalls for longer than a session.
    pub(super) fn hangs_disk(&self) -> bool {
        let mut stalls = self.faults.iter().filter(|it| it.kind == Kind::DiskStall);
        stalls.any(|it| it.period.end - it.period.start >= LONG.start)
    }

    /// Whether a fault begins while another lasts, or within one session of its start.
    pub(super) fn has_concurrent_faults(&self) -> bool {
        let mut periods = Vec::from_iter(self.faults.iter().map(|it| &it.period));
        periods.sort_by_key(|it| it.start);
        let mut pairs = periods.windows(2);
        pairs.any(|it| it[1].start < it[0].end.max(it[0].start + SESSION))
    }

    /// Returns the actions in the order of their times.
    pub(super) fn steps(&self) -> Vec<(Duration, Action)> {
        let mut steps = Vec::new();
        for Fault { kind, node, period } in &self.faults {
            steps.push((
                Duration::from_millis(period.start),
                Action::Inject(*kind, *node),
            ));
            steps.push((
                Duration::from_millis(period.end),
                Action::Heal(*kind, *node),
            ));
        }
        steps.sort_by_key(|(at, _)| *at);
        steps
    }
}

impl FromStr for Schedule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |fault| {
            format!(
                "invalid fault {fault:?}: use KIND:NODE:START-END with increasing milliseconds. \
                 The kinds are {KINDS:?}. The first needs node {CONTROLLER}, the others one of {BROKERS:?}"
            )
        };
        let parse = |fault| Fault::parse(fault).ok_or_else(|| invalid(fault));
        let mut faults: Vec<Fault> = Vec::new();
        for text in text.split(',') {
            let fault = parse(text)?;
            if faults.iter().any(|other| other.conflicts_with(&fault)) {
                return Err(format!(
                    "invalid fault {text:?}: a node's fault must not overlap a kill, or a fault of its kind"
                ));
            }
            faults.push(fault);
        }
        Ok(Self {
            origin: None,
            faults,
        })
    }
}

impl Fault {
    fn parse(text: &str) -> Option<Self> {
        let [name, node, start, end] = Vec::from_iter(text.split([':', '-']))[..] else {
            return None;
        };
        let is_named = |it: &Kind| format!("{it:?}").eq_ignore_ascii_case(name);
        let (kind, node) = (KINDS.into_iter().find(is_named)?, node.parse().ok()?);
        let period = start.parse().ok()?..end.parse().ok()?;
        let has_node = match kind {
            Kind::ControllerRestart => node == CONTROLLER,
            _ => BROKERS.contains(&node),
        };
        (has_node && !period.is_empty()).then_some(Self { kind, node, period })
    }

    /// Whether one of the two faults would end or replace the other.
    fn conflicts_with(&self, other: &Self) -> bool {
        self.node == other.node
            && (self.kind == other.kind || [self.kind, other.kind].contains(&Kind::Kill))
            && self.period.start <= other.period.end
            && other.period.start <= self.period.end
    }

    fn draw(rng: &mut Rng, kind: Kind, start: u64, lengths: Range<u64>) -> Self {
        let node = match kind {
            Kind::ControllerRestart => CONTROLLER,
            _ => BROKERS[rng.usize(..BROKERS.len())],
        };
        let period = start..start + rng.u64(lengths);
        Self { kind, node, period }
    }

    /// Draws a fault of another node.
    fn draw_another(&self, rng: &mut Rng, starts: Range<u64>) -> Self {
        loop {
            let kind = KINDS[rng.usize(..KINDS.len())];
            let (start, lengths) = (rng.u64(starts.clone()), any_lengths(rng));
            let other = Self::draw(rng, kind, start, lengths);
            if other.node != self.node {
                return other;
            }
        }
    }
}

fn any_lengths(rng: &mut Rng) -> Range<u64> {
    if rng.bool() { SHORT } else { LONG }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = self.faults.iter().map(|Fault { kind, node, period }| {
            let [start, end] = [period.start, period.end].map(|it| it as f64 / 1e3);
            format!("{kind:?} of node {node} from {start:.1} to {end:.1} s")
        });
        let faults = Vec::from_iter(faults).join(", ");
        match self.origin {
            Some((number, _)) => write!(f, "schedule {number}: {faults}"),
            None => write!(f, "schedule: {faults}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn thirty_schedules_cover_every_pair_of_shape_and_first_fault_kind() {
        let schedules = (1..=3).flat_map(|seed| Schedule::of_seed(seed, 10));
        let pairs = BTreeSet::from_iter(schedules.map(|it| (it.category(), it.faults[0].kind)));
        assert_eq!(pairs.len(), SHAPES.len() * KINDS.len());
    }

    #[test]
    fn schedule_can_be_run_alone_by_its_number() {
        assert_eq!(
            Schedule::of_seed(2, 10).nth(6),
            Schedule::of_seed(17, 1).next()
        );
    }

    #[test]
    fn custom_schedule_is_parsed_and_validated() {
        let schedule: Schedule = "kill:1:0-9000,Stop:2:500-4000".parse().unwrap();
        assert_eq!(
            schedule.to_string(),
            "schedule: Kill of node 1 from 0.0 to 9.0 s, Stop of node 2 from 0.5 to 4.0 s"
        );
        for wrong in ["", "kill:1", "kil:1:0-1", "kill:9:0-1", "kill:1:1-1"] {
            assert!(wrong.parse::<Schedule>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn custom_schedule_rejects_faults_that_would_end_each_other() {
        for (text, is_valid) in [
            ("pause:1:0-5,pause:1:4-9", false),
            ("pause:1:5-9,pause:1:0-5", false),
            ("kill:1:0-9,stop:1:4-5", false),
            ("pause:1:0-5,pause:1:6-9", true),
            ("kill:1:0-5,kill:2:0-5", true),
            ("diskstall:1:0-5,stop:1:1-9", true),
        ] {
            assert_eq!(text.parse::<Schedule>().is_ok(), is_valid, "{text}");
        }
    }

    #[test]
    fn node_has_one_fault_at_a_time_and_all_are_healed() {
        for schedule in Schedule::of_seed(1, 1_000) {
            let (mut faulty, mut most) = (BTreeSet::new(), 0);
            for (_, action) in schedule.steps() {
                let is_valid = match action {
                    Action::Inject(_, node) => faulty.insert(node),
                    Action::Heal(_, node) => faulty.remove(&node),
                };
                assert!(is_valid, "{schedule}");
                most = most.max(faulty.len());
            }
            assert!(faulty.is_empty(), "{schedule}");
            assert!(
                most == 2 || schedule.category() != "overlapping",
                "{schedule}"
            );
        }
    }
}
