//! The status lines that are redrawn in place while a drill runs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::BrokerId;

use super::load::{Counts, Totals};
use super::messages::{format_duration, named, timed};
use super::watch::WatchState;
use crate::ui::table::{Look, Style, plural};

/// The sliding window for throughput and latency.
const SPAN: Duration = Duration::from_secs(1);

/// The data sources of the status display.
#[derive(Debug, Default)]
pub(super) struct Live {
    load: Option<Arc<Counts>>,
    cluster: Option<Arc<WatchState>>,
    /// Samples of the producer's counters over the last second.
    last: VecDeque<Sample>,
    /// Every broker seen so far. Metadata omits offline brokers, but the display still lists them.
    known: BTreeSet<BrokerId>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Duration,
    totals: Totals,
    longest: Duration,
}

/// Throughput and latency over the last second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Second {
    acked: u64,
    mean: Duration,
    longest: Duration,
}

impl Live {
    pub(super) fn follow_load(&mut self, load: Arc<Counts>) {
        self.load = Some(load);
    }

    pub(super) fn follow_cluster(&mut self, state: Arc<WatchState>) {
        self.cluster = Some(state);
    }

    /// Renders the status lines, truncated to the terminal width.
    pub(super) fn lines(&mut self, at: Duration, step: &str, look: Look) -> Vec<String> {
        let mut lines =
            vec![Style::Bold.paint(&format!("{:6.1} s  {step}", at.as_secs_f64()), look)];
        if let Some(cluster) = self.cluster.clone() {
            lines.extend(self.cluster(&cluster, at, look));
        }
        if let Some(load) = self.load.clone() {
            let totals = load.totals();
            self.sample(Sample {
                at,
                totals,
                longest: load.take_longest(),
            });
            lines.push(format!("{:>8}  {}", "load", self.second(totals)));
        }
        let width = look.width.unwrap_or(usize::MAX);
        lines
            .iter()
            .map(|line| console::truncate_str(line, width, "…").into_owned())
            .collect()
    }

    fn cluster(&mut self, cluster: &WatchState, at: Duration, look: Look) -> Vec<String> {
        let now = cluster.now();
        if now.last_error.is_some() {
            let silent = Style::Bad.paint("the cluster is unreachable", look);
            return vec![format!("{:>8}  {silent}", "leaders")];
        }
        let led = &now.snapshot.led;
        let partitions = plural(led.len(), "partition");
        let (mut leaderless, mut since, mut before) = (Vec::new(), Vec::new(), Vec::new());
        let history = cluster.history();
        for (partition, led) in led.iter().enumerate() {
            let gaps = history.gaps(partition, at);
            let gaps = gaps.map(|(from, until)| until.saturating_sub(from));
            if led.leader.is_none() {
                leaderless.push(partition);
                since.extend(gaps.last().map(|gap| (partition, gap)));
            } else {
                let all: Duration = gaps.sum();
                before.extend((!all.is_zero()).then_some((partition, all)));
            }
        }
        drop(history);
        let mut lines = Vec::new();
        if leaderless.is_empty() {
            lines.push(format!("{partitions}, each with a leader"));
        } else {
            // A partition that never had a leader has no leaderless interval.
            let times = timed("for", &since).filter(|_| since.len() == leaderless.len());
            let which = times.unwrap_or_else(|| format!(": {}", named(&leaderless)));
            let count = leaderless.len();
            let without = format!("{count} of {partitions} without a leader{which}");
            lines.push(Style::Bad.paint(&without, look));
        }
        if let Some(times) = timed("for", &before) {
            lines.push(format!("was leaderless{times}"));
        }
        self.known.extend(&now.snapshot.brokers);
        let leads = now.snapshot.leads(self.known.iter().copied());
        let brokers = leads.iter().map(|(id, leads)| {
            if now.snapshot.brokers.contains(id) {
                format!("broker {id} leads {leads}")
            } else {
                Style::Warn.paint(&format!("broker {id} is offline"), look)
            }
        });
        let brokers: Vec<String> = brokers.collect();
        lines.push(brokers.join(", "));
        let names = ["leaders"].into_iter().chain(std::iter::repeat(""));
        let lines = names.zip(lines);
        lines
            .map(|(name, line)| format!("{name:>8}  {line}"))
            .collect()
    }

    fn sample(&mut self, sample: Sample) {
        self.last.push_back(sample);
        let begin = sample.at.saturating_sub(SPAN);
        // Keep the last sample before the window as its baseline.
        while self.last.get(1).is_some_and(|next| next.at <= begin) {
            self.last.pop_front();
        }
    }

    fn second(&self, totals: Totals) -> String {
        let waiting = totals.sent.saturating_sub(totals.ended);
        let Some(second) = self.rate() else {
            return format!("{waiting} records pending");
        };
        let rate = format!("{} records/s acknowledged, {waiting} pending", second.acked);
        if second.acked == 0 {
            return rate;
        }
        let mean = second.mean.as_secs_f64() * 1e3;
        let longest = format_duration(second.longest);
        format!("{rate}; latency {mean:.1} ms, max {longest}")
    }

    fn rate(&self) -> Option<Second> {
        let (first, last) = (self.last.front()?, self.last.back()?);
        let span = last
            .at
            .checked_sub(first.at)
            .filter(|span| !span.is_zero())?;
        let acked = last.totals.acked - first.totals.acked;
        let waited = last.totals.waited_us - first.totals.waited_us;
        let longest = self.last.iter().skip(1).map(|sample| sample.longest);
        Some(Second {
            acked: (acked as f64 / span.as_secs_f64()).round() as u64,
            mean: Duration::from_micros(waited.checked_div(acked).unwrap_or(0)),
            longest: longest.max()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::snapshot::testing::snapshot;
    use super::*;

    fn live(cluster: WatchState) -> Live {
        let load = Arc::new(Counts::default());
        load.sent_one();
        let mut live = Live::default();
        live.follow_cluster(Arc::new(cluster));
        live.follow_load(load);
        live
    }

    fn render(cluster: WatchState, look: Look) -> String {
        let mut live = live(cluster);
        live.known.insert(BrokerId(2));
        let load = live.load.clone().expect("producer counters should be set");
        live.lines(Duration::from_secs(3), "", look);
        for wait in [2, 4, 600] {
            load.sent_one();
            load.ended(Duration::from_millis(wait), true);
        }
        load.ended(Duration::from_secs(9), false);
        let lines = live.lines(Duration::from_secs(4), "waiting for failover", look);
        let lines = lines
            .iter()
            .map(|line| format!("|{}\n", line.replace('\x1b', "^")));
        lines.collect()
    }

    /// A cluster in mid-failover: two partitions are leaderless and one has a new leader.
    fn disturbed() -> WatchState {
        let state = WatchState::default();
        let looks = [
            snapshot(
                500,
                &[1, 2, 3],
                &[(1, 1, 3), (2, 1, 3), (2, 1, 3), (2, 1, 3)],
            ),
            snapshot(
                3_790,
                &[1, 3],
                &[(1, 1, 3), (-1, 2, 2), (-1, 2, 2), (-1, 2, 2)],
            ),
            snapshot(
                3_950,
                &[1, 3],
                &[(1, 1, 3), (-1, 2, 2), (3, 3, 2), (-1, 2, 2)],
            ),
        ];
        looks.into_iter().for_each(|look| state.update(look));
        state
    }

    #[test]
    fn failover_drill_status_shows_partition_leaders_and_throughput() {
        expect![[r#"
            |   4.0 s  waiting for failover
            | leaders  2 of 4 partitions without a leader for 210 ms: 1, 3
            |          was leaderless for 160 ms: 2
            |          broker 1 leads 1, broker 2 is offline, broker 3 leads 1
            |    load  3 records/s acknowledged, 0 pending; latency 202.0 ms, max 600 ms
        "#]]
        .assert_eq(&render(disturbed(), Look::default()));
        let narrow = Look {
            colour: true,
            width: Some(40),
        };
        expect![[r#"
            |^[1m   4.0 s  waiting for failover^[0m
            | leaders  ^[31m2 of 4 partitions without a l…^[0m
            |          was leaderless for 160 ms: 2
            |          broker 1 leads 1, ^[33mbroker 2 is…^[0m
            |    load  3 records/s acknowledged, 0 p…
        "#]]
        .assert_eq(&render(disturbed(), narrow));
    }

    #[test]
    fn drill_status_omits_the_leaderless_duration_if_a_partition_never_had_a_leader() {
        let state = WatchState::default();
        state.update(snapshot(0, &[1], &[(1, 1, 3), (-1, 0, 3)]));
        let text = render(state, Look::default());
        assert!(
            text.contains("1 of 2 partitions without a leader: 1\n"),
            "{text}"
        );
    }

    #[test]
    fn failover_drill_status_reports_an_unreachable_cluster() {
        let state = WatchState::default();
        state.unreachable(Duration::ZERO, "connection refused".into());
        let text = render(state, Look::default());
        assert!(text.contains("the cluster is unreachable"), "{text}");
    }

    #[test]
    fn throughput_and_latency_are_computed_over_the_last_second() {
        let load = Arc::new(Counts::default());
        let mut live = Live::default();
        live.follow_load(Arc::clone(&load));
        for tick in 0..100 {
            let waits = if tick < 50 { 900 } else { 1 };
            load.sent_one();
            load.ended(Duration::from_millis(waits), true);
            live.lines(Duration::from_millis(100 * tick), "", Look::default());
        }
        let second = Second {
            acked: 10,
            mean: Duration::from_millis(1),
            longest: Duration::from_millis(1),
        };
        assert_eq!(live.rate(), Some(second));
        assert!(live.last.len() <= 12, "{}", live.last.len());
    }
}
