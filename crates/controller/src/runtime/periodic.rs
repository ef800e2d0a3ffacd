//! Schedules the active controller's periodic tasks.

use std::time::Duration;

use super::Config;
use super::rebalance::WAVE_INTERVAL;
use crate::Now;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    PreferredElection,
    UncleanElection,
    ExpireTokens,
    /// Append a `NoOpRecord` to an idle log (KIP-835).
    NoOp,
}

#[derive(Debug)]
struct Timer {
    task: Task,
    interval: Duration,
    due: Now,
}

/// The timers of the enabled tasks.
#[derive(Debug)]
pub(super) struct Schedule(Vec<Timer>);

impl Schedule {
    pub(super) fn new(config: &Config, now: Now) -> Self {
        let intervals = [
            (Task::PreferredElection, config.rebalance_interval),
            (Task::UncleanElection, config.unclean_election_interval),
            (Task::ExpireTokens, config.token_expiry_interval),
            (Task::NoOp, config.max_idle_interval),
        ];
        let timers = intervals.into_iter().filter_map(|(task, interval)| {
            let interval = interval?;
            let due = now.after(interval);
            Some(Timer {
                task,
                interval,
                due,
            })
        });
        Self(timers.collect())
    }

    /// The task that is due first, and when.
    pub(super) fn next(&self) -> Option<(Task, Now)> {
        let timer = self.0.iter().min_by_key(|timer| timer.due)?;
        Some((timer.task, timer.due))
    }

    /// Schedules a periodic task's next run: after its interval, or sooner if it has work left.
    pub(super) fn reschedule(&mut self, task: Task, has_more: bool, now: Now) {
        if let Some(timer) = self.0.iter_mut().find(|timer| timer.task == task) {
            timer.due = now.after(match task {
                _ if !has_more => timer.interval,
                Task::PreferredElection => WAVE_INTERVAL.min(timer.interval),
                _ => Duration::ZERO,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::testing::registration;
    use crate::testing::NODE;

    #[test]
    fn enabled_periodic_tasks_run_at_their_intervals() {
        let mut config = Config::new(String::new(), registration(NODE, 1));
        assert_eq!(Schedule::new(&config, Now::default()).next(), None);
        config.rebalance_interval = Some(Duration::from_secs(9));
        config.unclean_election_interval = Some(Duration::from_secs(5));
        config.token_expiry_interval = Some(Duration::from_secs(7));
        config.max_idle_interval = Some(Duration::from_secs(4));
        let mut schedule = Schedule::new(&config, Now::default());
        for (task, second) in [
            (Task::NoOp, 4),
            (Task::UncleanElection, 5),
            (Task::ExpireTokens, 7),
            (Task::NoOp, 8),
            (Task::PreferredElection, 9),
            (Task::UncleanElection, 10),
        ] {
            let now = Now(Duration::from_secs(second));
            assert_eq!(schedule.next(), Some((task, now)));
            schedule.reschedule(task, false, now);
        }
    }

    #[test]
    fn unfinished_leader_rebalance_schedules_its_next_batch_of_elections_soon() {
        let mut config = Config::new(String::new(), registration(NODE, 1));
        config.rebalance_interval = Some(Duration::from_secs(300));
        let (task, now) = (Task::PreferredElection, Now::default());
        let mut schedule = Schedule::new(&config, now);
        schedule.reschedule(task, true, now);
        assert_eq!(schedule.next(), Some((task, now.after(WAVE_INTERVAL))));
    }
}
