//! What the producers experienced on each side, and whether klamm's side was worse.
//!
//! The verdicts follow the contract in docs/nodes/failure-detection.md. klamm loses no `acks=all`
//! record. For a single fault, it is no worse than Apache Kafka, apart from the documented trades.
//! For concurrent faults, a difference in lost `acks=1` records is reported, but is no failure.

use std::collections::HashSet;
use std::fmt;
use std::time::Duration;

use super::producers::{ACKS, Record};
use super::schedule::Schedule;

/// This many runs of a schedule must agree on a failure, or on its absence after a failure.
pub(super) const MAJORITY: usize = 2;
/// A cluster is unwritable while any record has been pending for longer than this.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);
/// klamm's side may be unwritable for this much longer, which is one heartbeat interval.
const TOLERANCE: Duration = Duration::from_secs(2);
/// The default of `klamm.unclean.recovery.timeout.ms`.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(9);

/// What klamm's controller logs when it makes one of its documented trades.
const FENCED_AS_HUNG: &str = "why=\"broker-hung\"";
const COMPARED_LOGS: &str = "compared logs for an unclean election";

/// The outcome of a schedule for one producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    acknowledged: usize,
    /// The acknowledged records that are not in the log.
    lost: usize,
    failed: usize,
    unwritable: Duration,
}

/// One run of a schedule. Each side has the outcomes in the order of [`ACKS`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Run {
    klamm: [Outcome; 2],
    apache: [Outcome; 2],
    fenced_hung_broker: bool,
    compared_logs: bool,
    has_concurrent_faults: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    NoWorse,
    /// klamm is worse only in a way that docs/nodes/failure-detection.md states.
    Trade,
    Worse,
    /// klamm lost an `acks=all` record, whether or not Apache Kafka did.
    Unsafe,
}

impl Outcome {
    /// Evaluates a schedule's `records` for each of [`ACKS`]. A failover can also truncate earlier
    /// records, so `committed` has every `acks=all` record that the cluster has acknowledged.
    pub(super) fn by_acks(
        records: &[Record],
        committed: &[Record],
        log: &HashSet<usize>,
    ) -> [Self; 2] {
        let [one, mut all] =
            ACKS.map(|acks| Self::new(records.iter().filter(|it| it.acks == acks), log));
        all.lost = committed.iter().filter(|it| it.is_lost(log)).count();
        [one, all]
    }

    /// Evaluates completed records, in the order of their sending, against the values in the log.
    fn new<'a>(records: impl Iterator<Item = &'a Record>, log: &HashSet<usize>) -> Self {
        let (mut outcome, mut counted_until) = (Self::default(), None);
        for record in records {
            outcome.acknowledged += usize::from(record.is_acknowledged);
            outcome.lost += usize::from(record.is_lost(log));
            outcome.failed += usize::from(!record.is_acknowledged);
            let overdue = Some(record.sent + PATIENCE).max(counted_until);
            if let Some((overdue, completed)) = overdue.zip(record.completed) {
                outcome.unwritable += completed.saturating_duration_since(overdue);
            }
            counted_until = counted_until.max(record.completed);
        }
        outcome
    }

    fn is_worse(&self, other: &Self, tolerance: Duration, may_lose: bool) -> bool {
        (self.lost > other.lost && !may_lose)
            || self.failed > other.failed
            || self.unwritable > other.unwritable + tolerance
    }
}

impl Run {
    /// `log` is what klamm's controller logged during the run.
    pub(super) fn new([klamm, apache]: [[Outcome; 2]; 2], schedule: &Schedule, log: &str) -> Self {
        Self {
            klamm,
            apache,
            fenced_hung_broker: schedule.hangs_disk() && log.contains(FENCED_AS_HUNG),
            compared_logs: log.contains(COMPARED_LOGS),
            has_concurrent_faults: schedule.has_concurrent_faults(),
        }
    }

    pub(super) fn verdict(&self) -> Verdict {
        let is_worse = |tolerance, may_lose_acks_one| {
            let ([one, all], [apache_one, apache_all]) = (&self.klamm, &self.apache);
            one.is_worse(apache_one, tolerance, may_lose_acks_one)
                || all.is_worse(apache_all, tolerance, false)
        };
        let comparison = RECOVERY_TIMEOUT * u32::from(self.compared_logs);
        let may_lose_acks_one = self.fenced_hung_broker || self.has_concurrent_faults;
        let [_, acks_all] = self.klamm;
        if acks_all.lost > 0 {
            Verdict::Unsafe
        } else if is_worse(TOLERANCE + comparison, may_lose_acks_one) {
            Verdict::Worse
        } else if is_worse(TOLERANCE, false) {
            Verdict::Trade
        } else {
            Verdict::NoWorse
        }
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, klamm / Apache", self.verdict())?;
        for ((acks, klamm), apache) in ACKS.iter().zip(&self.klamm).zip(&self.apache) {
            let [ours, theirs] = [klamm, apache].map(|it| it.unwritable.as_secs_f64());
            write!(f, "; acks={acks}: {} / {} lost", klamm.lost, apache.lost)?;
            write!(f, ", {} / {} failed", klamm.failed, apache.failed)?;
            write!(f, ", {ours:.1} / {theirs:.1} s unwritable")?;
        }
        if self.fenced_hung_broker {
            f.write_str("; klamm fenced a hung broker")?;
        }
        if self.compared_logs {
            f.write_str("; klamm compared logs")?;
        }
        if self.has_concurrent_faults {
            f.write_str("; concurrent faults")?;
        }
        Ok(())
    }
}

/// Counts the runs in which klamm was worse.
pub(super) fn failures(runs: &[Run]) -> usize {
    let verdicts = runs.iter().map(Run::verdict);
    verdicts.filter(|it| *it == Verdict::Worse).count()
}

/// Returns how the runs of one schedule violate the contract, if they do.
pub(super) fn violation(runs: &[Run]) -> Option<&'static str> {
    if runs.iter().any(|run| run.verdict() == Verdict::Unsafe) {
        return Some("klamm lost an acks=all record");
    }
    (failures(runs) >= MAJORITY).then_some("klamm is worse")
}

/// Returns the counts of a schedule. They are those of its first run, as repetitions are biased.
pub(super) fn counts(runs: &[Run]) -> [(&'static str, usize); 10] {
    let Run { klamm, apache, .. } = runs[0];
    let is = |verdict| usize::from(runs[0].verdict() == verdict);
    let seconds = |it: Outcome| it.unwritable.as_secs_f64().round() as usize;
    let both_sides = klamm.iter().chain(&apache);
    [
        ("schedules", 1),
        ("trades", is(Verdict::Trade)),
        ("repeated", is(Verdict::Worse)),
        ("acknowledged", both_sides.map(|it| it.acknowledged).sum()),
        ("acks=1 lost (klamm)", klamm[0].lost),
        ("acks=1 lost (Apache)", apache[0].lost),
        ("acks=all lost (klamm)", klamm[1].lost),
        ("acks=all lost (Apache)", apache[1].lost),
        ("s unwritable for acks=all (klamm)", seconds(klamm[1])),
        ("s unwritable for acks=all (Apache)", seconds(apache[1])),
    ]
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn overlapping_waits_count_once_and_only_acknowledged_records_are_lost() {
        let start = Instant::now();
        let record = |value, sent, completed, is_acknowledged| Record {
            value,
            acks: "all",
            sent: start + Duration::from_secs(sent),
            completed: Some(start + Duration::from_secs(completed)),
            is_acknowledged,
        };
        let records = [
            record(0, 0, 5, true),
            record(1, 1, 1, true),
            record(2, 2, 6, true),
            record(3, 10, 13, false),
        ];
        let expected = Outcome {
            acknowledged: 3,
            lost: 1,
            failed: 1,
            unwritable: Duration::from_secs(5 + 2),
        };
        assert_eq!(Outcome::new(records.iter(), &[0, 1].into()), expected);
    }

    #[test]
    fn loss_from_before_the_fault_is_counted() {
        let now = Instant::now();
        let committed = [0, 1].map(|value| Record {
            value,
            acks: "all",
            sent: now,
            completed: Some(now),
            is_acknowledged: true,
        });
        for (log, lost) in [(&[0, 1][..], 0), (&[1], 1), (&[0], 1), (&[], 2)] {
            let log = log.iter().copied().collect();
            let outcomes = Outcome::by_acks(&committed[1..], &committed, &log);
            assert_eq!(outcomes.map(|it| it.lost), [0, lost]);
        }
    }

    #[test]
    fn documented_trade_off_permits_only_its_own_kind_of_regression() {
        let outcome = |lost, failed, seconds| Outcome {
            acknowledged: 10,
            lost,
            failed,
            unwritable: Duration::from_secs(seconds),
        };
        let (one, all) = (outcome(1, 0, 1), outcome(0, 0, 1));
        let hang = "diskstall:1:0-14000".parse().unwrap();
        for (klamm, log, expected) in [
            ([outcome(0, 0, 3), all], "", Verdict::NoWorse),
            ([outcome(2, 0, 1), all], "", Verdict::Worse),
            ([one, outcome(0, 1, 1)], "", Verdict::Worse),
            ([one, outcome(0, 0, 4)], "", Verdict::Worse),
            ([outcome(2, 0, 1), all], FENCED_AS_HUNG, Verdict::Trade),
            ([one, outcome(1, 0, 1)], FENCED_AS_HUNG, Verdict::Unsafe),
            ([one, outcome(0, 0, 4)], FENCED_AS_HUNG, Verdict::Worse),
            ([one, outcome(0, 0, 12)], COMPARED_LOGS, Verdict::Trade),
            ([one, outcome(0, 0, 13)], COMPARED_LOGS, Verdict::Worse),
            ([outcome(2, 0, 1), all], COMPARED_LOGS, Verdict::Worse),
        ] {
            let run = Run::new([klamm, [one, all]], &hang, log);
            assert_eq!(run.verdict(), expected, "{run}");
        }
        let outcomes = [[outcome(2, 0, 1), all], [one, all]];
        let pause = "pause:1:0-14000".parse().unwrap();
        let wrongly_fenced = Run::new(outcomes, &pause, FENCED_AS_HUNG);
        assert_eq!(wrongly_fenced.verdict(), Verdict::Worse);
    }

    fn run_with_losses(faults: &str, klamm: [usize; 2], apache: [usize; 2]) -> Run {
        let outcome = |lost| Outcome {
            lost,
            ..Outcome::default()
        };
        let outcomes = [klamm, apache].map(|side| side.map(outcome));
        Run::new(outcomes, &faults.parse().unwrap(), "")
    }

    #[test]
    fn only_concurrent_faults_excuse_acks_one_losses() {
        for (faults, is_excused) in [
            ("kill:1:0-14000,pause:2:500-14500", true),
            ("controllerrestart:101:0-4000,cut:2:2000-18000", true),
            ("pause:2:8000-22000,kill:1:0-3000", true),
            ("pause:2:0-17000,kill:1:12000-15000", true),
            ("kill:1:0-14000,pause:2:16000-30000", false),
            ("kill:1:0-14000", false),
        ] {
            let run = run_with_losses(faults, [170, 0], [10, 0]);
            assert_eq!(violation(&[run; 2]).is_none(), is_excused, "{faults}");
        }
    }

    #[test]
    fn one_lost_acks_all_record_fails() {
        for faults in ["kill:1:0-14000", "kill:1:0-14000,pause:2:500-14500"] {
            let clean = run_with_losses(faults, [0, 0], [0, 0]);
            let lossy = run_with_losses(faults, [0, 1], [0, 5]);
            let expected = Some("klamm lost an acks=all record");
            assert_eq!(violation(&[clean, lossy, clean]), expected, "{faults}");
        }
    }
}
