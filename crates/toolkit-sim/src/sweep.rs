//! Derives the cases of the systematic sweep.
//!
//! A base scenario first runs undisturbed, which lists its steps. A run is deterministic, so each
//! case repeats that run exactly, until its disruption at one of these steps.
//!
//! A step is a start, a prompt, a file save, an altering request, a restart or a verification.
//!
//! - `Kill-Continue` kills klamm after the step. The same command must finish the job.
//! - After `Kill-Undo` or `Kill-Revert`, the advised way back must return every list, leader and
//!   config.
//! - After a node's fault, such as `Crash-2-early`, klamm must do no harm, and must be able to
//!   continue or go back.
//! - After `TopicCreation-1-late` or `LostJournal`, repeating a reassignment's commands must reach
//!   its goal.
//! - `Elect-early` and `Drain-2-late` start a second command. Neither command may do harm, a good
//!   roll must not stop, and both must finish.
//!
//! An `early` disruption begins 1.3 s before the step, so klamm must see it. A `late` one begins in
//! the last 0.1 s, after klamm's checks.
//!
//! The bases `apply*` execute a saved balance, and `hooks*` restart brokers between the shipped hooks.
//! Their only disruption is a kill. In `hosts-DAMAGE` and `simultaneous-drains`, several hosts with
//! separate files run commands, without a disruption.
//!
//! Except for those and for rolls, each base also has five variants,
//! such as `drain+old`: `old` (Kafka 3.5),
//! `proxies`, `large`, `combined` and `short-backoff`.
//!
//! The bases `unread-COMMAND` admit a broker that rejects producers, and `unread-COMMAND-healthy` a
//! working one. Their only disruption is a read that fails, from each read before a step onwards:
//! `Offsets-Partition-3s-7` fails ListOffsets for one partition, for 3 s from read 7. No run
//! may call a steady partition idle, or succeed with a leader that rejects its producers.
//!
//! In the bases `gap-COMMAND` and `gap-COMMAND-compacted`, a corrected broker lacks one segment.
//!
//! The cases `links/SET/VARIANT` cut each of the 64 sets of links among three brokers, with four
//! kinds of traffic, two min ISRs, and before and after the ISRs shrink. The operator checks the
//! stop of each broker, and then follows the advice of `check` until no fault is visible.
//!
//! The cases `incidents/INCIDENT/LAYOUT` have each fault on each node, a lost quorum, or offline
//! partitions. The steps of `check` must end them, and lose no record that an intact replica has.
//!
//! The cases `pairs/FIRST-SECOND/VARIANT` run two strict commands in a row, each with its own plan
//! file. In the variant `refused`, a third broker has a short retention.

mod bases;
mod disruptions;
mod gaps;
mod incidents;
mod links;
mod pairs;
pub(crate) mod unread;

use std::collections::BTreeMap;

use fastrand::Rng;

pub(crate) use self::bases::{Base, bases};
use self::disruptions::{Family, disruptions};
pub(crate) use self::incidents::incident_cases;
pub(crate) use self::links::link_cases;
pub(crate) use self::pairs::pair_cases;
use crate::checker::Check;
use crate::report::{Limit, Milestone};
use crate::scenario::Scenario;
use crate::steps::{Step, StepKind};
use crate::{Report, simulate};

/// The cases that show a fault which awaits its fix, each with the check that fails.
///
/// klamm is killed in the middle of a take-back. `--cancel` then reads one view for its listing and
/// another for the journal, and takes 22 s. By then, the isolated leader has shrunk the ISR, so no
/// other replica can be elected. With only the second view, the election follows after 11 s.
pub(crate) const SLOW_CANCELLATIONS: [(&str, Check); 4] = [
    ("retire-cordoned-Isolates/21/Kill-Undo", Check::Commit),
    (
        "retire-cordoned-Isolates+combined/21/Kill-Undo",
        Check::Commit,
    ),
    (
        "retire-cordoned-Isolates+proxies/21/Kill-Undo",
        Check::Commit,
    ),
    (
        "retire-cordoned-Isolates+short-backoff/21/Kill-Undo",
        Check::Relocation,
    ),
];

/// A base scenario with at most one disruption.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// `BASE`, or `BASE/STEP/DISRUPTION`.
    pub(crate) name: String,
    scenario: Scenario,
}

/// The cases of one family at one step.
type Group = (Family, StepKind, Vec<Case>);

impl Case {
    pub(crate) fn run(&self) -> Report {
        let mut report = simulate(0, |_| self.scenario.clone());

        for violation in std::mem::take(&mut report.violations).into_values() {
            if SLOW_CANCELLATIONS.contains(&(self.name.as_str(), violation.check)) {
                let limit = Milestone::Limit(Limit::SlowCancellation);
                report.milestones.insert(limit, 1);
            } else {
                report.violations.insert(self.replay(), violation);
            }
        }
        report
    }

    /// The arguments that run this case alone.
    pub(crate) fn replay(&self) -> String {
        format!("--case {}", self.name)
    }
}

impl Base {
    /// The undisturbed run, which lists the steps.
    pub(crate) fn case(&self) -> Case {
        Case {
            name: self.name.clone(),
            scenario: Scenario {
                fatal_step: Some(usize::MAX),
                ..self.scenario.clone()
            },
        }
    }

    /// Returns every disruption at every step.
    pub(crate) fn cases(&self, steps: &[Step]) -> impl Iterator<Item = Case> {
        self.groups(steps).into_iter().flat_map(|it| it.2)
    }

    /// Draws the base's share of each family at each step.
    pub(crate) fn sample(&self, steps: &[Step], seed: u64) -> Vec<Case> {
        let salt = self.name.bytes().map(u64::from).sum::<u64>();
        let mut rng = Rng::with_seed(seed ^ (salt << 32));
        // A fraction of a case is carried to the next step, which spreads the cases evenly.
        let mut credits = BTreeMap::new();
        let mut sample = Vec::new();
        for (family, kind, mut cases) in self.groups(steps) {
            let credit = credits.entry(family).or_insert_with(|| rng.f32());
            *credit += self.density * family.weight(kind);
            rng.shuffle(&mut cases);
            sample.extend(cases.into_iter().take(*credit as usize));
            *credit = credit.fract();
        }
        sample
    }

    fn groups(&self, steps: &[Step]) -> Vec<Group> {
        let mut node = *self.scenario.nodes.first().expect("a node is selected");
        let mut groups = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            node = step.node.unwrap_or(node);
            for &family in self.families {
                let cases = disruptions(family, &self.scenario, index, step, node).into_iter();
                let cases = Vec::from_iter(cases.map(|(name, scenario)| Case {
                    name: format!("{}/{index}/{name}", self.name),
                    scenario,
                }));
                if !cases.is_empty() {
                    groups.push((family, step.kind, cases));
                }
            }
        }
        groups
    }
}
