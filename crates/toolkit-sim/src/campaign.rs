//! Selects seeds and cases, and runs them on all cores.

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroUsize;
use std::ops::{ControlFlow, Range};
use std::sync::{Mutex, mpsc};
use std::thread;

use fastrand::Rng;

use crate::scenario::Scenario;
use crate::sweep::{Base, Case, bases, incident_cases, link_cases, pair_cases};
use crate::{DEFAULT_SEEDS, DEFAULT_SEQUENCES, Report, sequences, simulate};

/// A set of runs.
#[derive(Clone, Debug, Default)]
pub struct Campaign {
    /// The seeds of the random scenarios.
    pub seeds: Range<u64>,
    /// The cases of the sweep.
    pub cases: Cases,
    /// The seeds of the free sequences.
    pub sequences: BTreeSet<u64>,
}

/// A selection from the cases of the sweep.
#[derive(Clone, Debug, Default)]
pub enum Cases {
    /// No case.
    #[default]
    None,
    /// Every base, set of cut links, incident and pair of commands, and the sample of the other
    /// cases that this seed draws.
    Sample(u64),
    /// Every case whose name matches. A name is `BASE` or `BASE/STEP/DISRUPTION`, and each part of
    /// the pattern may end with `*`.
    Matching(String),
}

enum Job {
    Seed(u64),
    Case(Box<Case>),
    Sequence(u64),
}

impl Campaign {
    /// Returns the default run.
    pub fn standard() -> Self {
        Self {
            seeds: DEFAULT_SEEDS,
            cases: Cases::Sample(0),
            ..Self::standard_sequences()
        }
    }

    /// Returns the free sequences of the default run. They show every known failure.
    pub fn standard_sequences() -> Self {
        let known = sequences::seeds_of_known_failures();
        Self {
            sequences: DEFAULT_SEQUENCES.chain(known).collect(),
            ..Self::default()
        }
    }

    /// Returns the sum of the runs. `observe` receives each report as soon as its run ends, and can
    /// end the campaign.
    pub fn run(&self, mut observe: impl FnMut(&Report) -> ControlFlow<()>) -> Report {
        let mut jobs = Vec::from_iter(self.seeds.clone().map(Job::Seed));
        jobs.extend(self.sequences.iter().copied().map(Job::Sequence));
        let unsampled = link_cases()
            .into_iter()
            .chain(incident_cases())
            .chain(pair_cases())
            .filter(|it| self.cases.includes(&it.name));
        jobs.extend(unsampled.map(|it| Job::Case(it.into())));
        let mut total = Report::default();
        for base in bases().iter().filter(|it| self.cases.concerns(it)) {
            let listing = Job::Case(base.case().into()).run();
            // The steps of a failed run are incomplete.
            if listing.has_passed() {
                let cases = self.cases.select(base, &listing).into_iter();
                jobs.extend(cases.map(|it| Job::Case(it.into())));
            }
            if self.cases.includes(&base.name) || !listing.has_passed() {
                let flow = observe(&listing);
                total.add(listing);
                if flow.is_break() {
                    return total;
                }
            }
        }
        // A fault that only one command has is then found early too.
        Rng::with_seed(0).shuffle(&mut jobs);
        total.add(run_in_parallel(jobs, observe));
        total
    }
}

impl Cases {
    fn concerns(&self, base: &Base) -> bool {
        match self {
            Self::None => false,
            Self::Sample(_) => true,
            Self::Matching(pattern) => {
                matches(pattern.split('/').next().unwrap_or_default(), &base.name)
            }
        }
    }

    fn includes(&self, name: &str) -> bool {
        match self {
            Self::None => false,
            Self::Sample(_) => true,
            Self::Matching(pattern) => matches(pattern, name),
        }
    }

    fn select(&self, base: &Base, listing: &Report) -> Vec<Case> {
        match self {
            Self::None => Vec::new(),
            Self::Sample(seed) => base.sample(&listing.steps, *seed),
            Self::Matching(pattern) => base
                .cases(&listing.steps)
                .filter(|it| matches(pattern, &it.name))
                .collect(),
        }
    }
}

impl Job {
    /// The thread is named after the run, so that a panic can be replayed too.
    fn run(self) -> Report {
        let name = match &self {
            Self::Seed(seed) => format!("--seed {seed}"),
            Self::Case(case) => case.replay(),
            Self::Sequence(seed) => sequences::replay(*seed),
        };
        let thread = thread::Builder::new()
            .name(name.clone())
            .spawn(move || match self {
                Self::Seed(seed) => simulate(seed, |rng| Scenario::random(seed, rng)),
                Self::Case(case) => case.run(),
                Self::Sequence(seed) => sequences::simulate(seed),
            });
        let thread = thread.expect("a thread can be started");

        let mut report = thread.join().expect("the run does not panic");
        for excused in &mut report.excused {
            *excused = format!("{name}: {excused}");
        }
        report
    }
}

/// Runs one seed.
pub fn run(seed: u64) -> Report {
    Job::Seed(seed).run()
}

fn run_in_parallel(jobs: Vec<Job>, mut observe: impl FnMut(&Report) -> ControlFlow<()>) -> Report {
    let (jobs, (sender, reports)) = (Mutex::new(VecDeque::from(jobs)), mpsc::channel());
    let next_job = || jobs.lock().ok()?.pop_front();
    let workers = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let mut total = Report::default();
    thread::scope(|scope| {
        for sender in std::iter::repeat_n(sender, workers) {
            scope.spawn(move || {
                std::iter::from_fn(next_job).try_for_each(|job| sender.send(job.run()).ok())
            });
        }
        for report in reports {
            let flow = observe(&report);
            total.add(report);
            if flow.is_break() {
                break;
            }
        }
    });
    total
}

fn matches(pattern: &str, name: &str) -> bool {
    let (patterns, parts) = (pattern.split('/'), name.split('/'));
    patterns.clone().count() == parts.clone().count()
        && patterns
            .zip(parts)
            .all(|(pattern, part)| match pattern.strip_suffix('*') {
                Some(prefix) => part.starts_with(prefix),
                None => part == pattern,
            })
}
