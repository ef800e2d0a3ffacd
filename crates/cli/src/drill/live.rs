//! The lines that are drawn anew in place while a drill runs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::BrokerId;

use super::load::{Counts, Totals};
use super::news::{named, shown, timed};
use super::watch::Shown;
use crate::table::{Look, Style, plural};

/// What rates and latencies are of.
const SPAN: Duration = Duration::from_secs(1);

/// What is looked at for each drawing.
#[derive(Debug, Default)]
pub(super) struct Live {
    load: Option<Arc<Counts>>,
    cluster: Option<Arc<Shown>>,
    /// What the load was, and the longest wait since the one before, over the last second.
    last: VecDeque<Sample>,
    /// Every broker that was seen.
    known: BTreeSet<BrokerId>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Duration,
    totals: Totals,
    longest: Duration,
}

/// How the load went in the last second.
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

    pub(super) fn follow_cluster(&mut self, shown: Arc<Shown>) {
        self.cluster = Some(shown);
    }

    /// The lines as they are now, each no wider than the terminal.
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

    fn cluster(&mut self, cluster: &Shown, at: Duration, look: Look) -> Vec<String> {
        let now = cluster.now();
        if now.trouble.is_some() {
            let silent = Style::Bad.paint("no broker answers", look);
            return vec![format!("{:>8}  {silent}", "leaders")];
        }
        let led = &now.seen.led;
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
            // One that has yet to get its first leader is without one for no time that counts.
            let times = timed("for", &since).filter(|_| since.len() == leaderless.len());
            let which = times.unwrap_or_else(|| format!(": {}", named(&leaderless)));
            let count = leaderless.len();
            let without = format!("{count} of {partitions} without a leader{which}");
            lines.push(Style::Bad.paint(&without, look));
        }
        if let Some(times) = timed("for", &before) {
            lines.push(format!("had none{times}"));
        }
        self.known.extend(&now.seen.brokers);
        let leads = now.seen.leads(self.known.iter().copied());
        let brokers = leads.iter().map(|(id, leads)| {
            if now.seen.brokers.contains(id) {
                format!("broker {id} leads {leads}")
            } else {
                Style::Warn.paint(&format!("broker {id} is away"), look)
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
        // The last one before the second is what it begins with.
        while self.last.get(1).is_some_and(|next| next.at <= begin) {
            self.last.pop_front();
        }
    }

    fn second(&self, totals: Totals) -> String {
        let waiting = totals.sent.saturating_sub(totals.ended);
        let Some(second) = self.rate() else {
            return format!("{waiting} records wait");
        };
        let rate = format!("{} records/s acknowledged, {waiting} wait", second.acked);
        if second.acked == 0 {
            return rate;
        }
        let mean = second.mean.as_secs_f64() * 1e3;
        let longest = shown(second.longest);
        format!("{rate}; latency {mean:.1} ms, at most {longest}")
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

    use super::super::seen::testing::seen;
    use super::*;

    fn live(cluster: Shown) -> Live {
        let load = Arc::new(Counts::default());
        load.sent_one();
        let mut live = Live::default();
        live.follow_cluster(Arc::new(cluster));
        live.follow_load(load);
        live
    }

    fn shows(cluster: Shown, look: Look) -> String {
        let mut live = live(cluster);
        live.known.insert(BrokerId(2));
        let load = live.load.clone().expect("a load");
        live.lines(Duration::from_secs(3), "", look);
        for wait in [2, 4, 600] {
            load.sent_one();
            load.ended(Duration::from_millis(wait), true);
        }
        load.ended(Duration::from_secs(9), false);
        let lines = live.lines(Duration::from_secs(4), "others are to lead", look);
        let lines = lines
            .iter()
            .map(|line| format!("|{}\n", line.replace('\x1b', "^")));
        lines.collect()
    }

    /// Two partitions that broker 2 led have lost their leader, two others have got another one.
    fn disturbed() -> Shown {
        let shown = Shown::default();
        let looks = [
            seen(
                500,
                &[1, 2, 3],
                &[(1, 1, 3), (2, 1, 3), (2, 1, 3), (2, 1, 3)],
            ),
            seen(
                3_790,
                &[1, 3],
                &[(1, 1, 3), (-1, 2, 2), (-1, 2, 2), (-1, 2, 2)],
            ),
            seen(
                3_950,
                &[1, 3],
                &[(1, 1, 3), (-1, 2, 2), (3, 3, 2), (-1, 2, 2)],
            ),
        ];
        looks.into_iter().for_each(|look| shown.seen(look));
        shown
    }

    #[test]
    fn what_is_seen_now() {
        expect![[r#"
            |   4.0 s  others are to lead
            | leaders  2 of 4 partitions without a leader for 210 ms: 1, 3
            |          had none for 160 ms: 2
            |          broker 1 leads 1, broker 2 is away, broker 3 leads 1
            |    load  3 records/s acknowledged, 0 wait; latency 202.0 ms, at most 600 ms
        "#]]
        .assert_eq(&shows(disturbed(), Look::default()));
        let narrow = Look {
            colour: true,
            width: Some(40),
        };
        expect![[r#"
            |^[1m   4.0 s  others are to lead^[0m
            | leaders  ^[31m2 of 4 partitions without a l…^[0m
            |          had none for 160 ms: 2
            |          broker 1 leads 1, ^[33mbroker 2 is…^[0m
            |    load  3 records/s acknowledged, 0 w…
        "#]]
        .assert_eq(&shows(disturbed(), narrow));
    }

    #[test]
    fn partitions_that_were_never_led() {
        let shown = Shown::default();
        shown.seen(seen(0, &[1], &[(1, 1, 3), (-1, 0, 3)]));
        let text = shows(shown, Look::default());
        assert!(
            text.contains("1 of 2 partitions without a leader: 1\n"),
            "{text}"
        );
    }

    #[test]
    fn nobody_answers() {
        let shown = Shown::default();
        shown.silence(Duration::ZERO, "connection refused".into());
        let text = shows(shown, Look::default());
        assert!(text.contains("no broker answers"), "{text}");
    }

    #[test]
    fn the_last_second_counts() {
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
