//! What a command has done about the successor, and what it must do.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::commands::{Command, Outcome, Topics};
use super::evidence::Evidence;
use super::{BYSTANDER, SUCCESSOR};

#[derive(Debug)]
pub(super) struct Reaction {
    verdict: Verdict,
    /// Whether broker 3 has got a leader. An expectation of `None` allows both.
    moves_others: Option<bool>,
    /// The topics in which the successor has moved to the end of the list.
    demoted: BTreeSet<String>,
    recorded: Option<Record>,
    /// Whether a partition has gained or lost a replica.
    moves_replicas: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// It has failed, and the successor does not lead.
    Refused,
    /// It has succeeded, and has elected the successor or approved the stop.
    Accepted,
    /// It has succeeded without the successor.
    Avoided,
    /// It has elected the successor, but has failed.
    Unconfirmed,
    /// A dry run has changed no leader and no list.
    Previewed,
}

/// The evidence that no later comparison can find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Compaction,
    FailedTrial,
}

impl Reaction {
    pub(super) fn of(command: Command, outcome: &Outcome) -> Self {
        let Outcome { before, after, .. } = outcome;
        let has_gained = |topic: &str, id| before[topic].leader != id && after[topic].leader == id;

        let verdict = match (outcome.exit.is_ok(), has_gained("refused", SUCCESSOR)) {
            _ if outcome.is_dry_run && before == after => Verdict::Previewed,
            (true, true) => Verdict::Accepted,
            (true, false) if command.only_approves_stop() => Verdict::Accepted,
            (true, false) => Verdict::Avoided,
            (false, true) => Verdict::Unconfirmed,
            (false, false) => Verdict::Refused,
        };

        // A drain of the leader changes no relation between the other two.
        let is_demoted = |topic: &&String| {
            let is_last = |replicas: &[_]| replicas.last() == Some(&SUCCESSOR);
            is_last(&after[*topic].replicas) && !is_last(&before[*topic].replicas)
        };

        Self {
            verdict,
            moves_others: Some(after.keys().any(|topic| has_gained(topic, BYSTANDER))),
            demoted: after.keys().filter(is_demoted).cloned().collect(),
            recorded: outcome.recorded,
            moves_replicas: brokers_of(before) != brokers_of(after),
        }
    }

    /// Returns the reaction of a dry run. It records a compaction, because the operator may correct
    /// the setting before the next command.
    pub(super) fn of_dry_run(evidence: Evidence) -> Self {
        Self {
            recorded: (evidence == Evidence::Compaction).then_some(Record::Compaction),
            ..Self::without_change(Verdict::Previewed)
        }
    }

    fn without_change(verdict: Verdict) -> Self {
        Self {
            verdict,
            moves_others: Some(false),
            demoted: BTreeSet::new(),
            recorded: None,
            moves_replicas: false,
        }
    }

    /// Returns the reaction to `evidence` that no flag accepts.
    pub(super) fn by_default(evidence: Evidence, command: Command) -> Self {
        use Command::{Balance, CheckStop, Roll};
        use Evidence::{Compaction, FailedTrial, Gap, HarmfulSetting, StalledLink};

        let verdict = match (evidence, command) {
            // A balance has a choice, and its view or its comparison shows these faults.
            (_, Balance) if evidence.shows_in_view() => Verdict::Avoided,
            (HarmfulSetting | Compaction | Gap, Balance) => Verdict::Avoided,
            // Only an election can show a failed trial. A link ends with the stop of its follower.
            (FailedTrial | StalledLink, _) if command.only_approves_stop() => {
                return Self::without_change(Verdict::Accepted);
            }
            (StalledLink, Roll) => Verdict::Avoided,
            _ => Verdict::Refused,
        };

        // Lasting evidence demotes the broker in every list that it covers, selected or not.
        let mut demoted: BTreeSet<_> = match evidence {
            _ if command == CheckStop => BTreeSet::new(),
            // A balance that avoids the broker refuses nothing, and sorts only its own lists.
            HarmfulSetting | Compaction | Gap if command == Balance => ["refused"].into(),
            HarmfulSetting | Compaction | FailedTrial => {
                ["refused", "preferred", "followed", "empty"].into()
            }
            Gap => ["refused", "preferred", "followed"].into(),
            _ => BTreeSet::new(),
        };
        if command == Command::Restore {
            demoted.remove("refused");
        }
        if !command.excludes_topic() && !demoted.is_empty() {
            demoted.insert("excluded");
        }

        let recorded = match evidence {
            Compaction => Some(Record::Compaction),
            FailedTrial => Some(Record::FailedTrial),
            _ => None,
        };

        Self {
            verdict,
            moves_others: moves_others_after_refusal(evidence, command),
            demoted: demoted.into_iter().map(str::to_owned).collect(),
            recorded,
            // A reassignment copies its replicas while it waits for a fault to pass.
            moves_replicas: command == Command::Reassign && evidence.shows_in_view(),
        }
    }

    /// Returns the reaction with the flags that accept `evidence`, if that is certain.
    pub(super) fn with_override(evidence: Evidence, command: Command) -> Option<Self> {
        use Command::{Balance, Reassign, Roll, RollWithoutDrain};
        use Evidence::{Compaction, DeniedRead, FailingRead, Gap, StalledLink};

        let verdict = match (evidence, command) {
            (_, Balance) if evidence.shows_in_view() => Verdict::Avoided,
            // A balance has a choice, so it avoids even a forced broker's incomplete replicas.
            (Gap, Balance) => return Some(Self::by_default(evidence, command)),
            (StalledLink, _) if command.only_approves_stop() => Verdict::Accepted,
            // No override makes a success of a partition that cannot commit.
            (StalledLink, _) => Verdict::Unconfirmed,
            // These also need the min ISR, which any broker may be asked for. No override replaces
            // that read.
            (FailingRead, Roll | RollWithoutDrain | Reassign) => return None,
            // A reassignment must read the throttles that it replaces.
            (DeniedRead, Reassign) => Verdict::Refused,
            _ => Verdict::Accepted,
        };

        Some(Self {
            moves_others: Some(command.has_other_move()),
            // The drain has recorded it, and only `--recopied` ends that.
            recorded: (evidence == Compaction && command == Command::Restore)
                .then_some(Record::Compaction),
            moves_replicas: command == Reassign && verdict != Verdict::Refused,
            ..Self::without_change(verdict)
        })
    }

    /// Whether `found` meets this expectation.
    pub(super) fn allows(&self, found: &Self) -> bool {
        self.verdict == found.verdict
            && (self.moves_others.is_none() || self.moves_others == found.moves_others)
            && self.demoted == found.demoted
            && self.recorded == found.recorded
            && self.moves_replicas == found.moves_replicas
    }
}

fn brokers_of(topics: &Topics) -> Vec<BTreeSet<&BrokerId>> {
    let placements = topics.values();
    placements
        .map(|placement| placement.replicas.iter().collect())
        .collect()
}

/// A command skips only what the refused broker would lead.
fn moves_others_after_refusal(evidence: Evidence, command: Command) -> Option<bool> {
    match (evidence, command) {
        _ if !command.has_other_move() => Some(false),
        // No broker can be compared.
        (Evidence::DeniedRead, _) => Some(false),
        // A roll stops as soon as it knows that its node cannot, which may be before the drain.
        (_, Command::Roll) => None,
        // Half of a saved balance could overload a broker.
        (
            Evidence::HarmfulSetting | Evidence::Compaction | Evidence::Gap | Evidence::FailingRead,
            Command::Apply,
        ) => Some(false),
        // The other move precedes the admission, or the wait for a fault to pass.
        (_, Command::Apply) => None,
        _ => Some(true),
    }
}
