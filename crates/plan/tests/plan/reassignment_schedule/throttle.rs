//! The adaptive throttle of a run, and what follows its rates.

use klamm_plan::{AdaptiveThrottle, CommitProbe, ConfigUpdates, ConfigValues, ProbeKind};
use klamm_protocol::Offset;

use super::*;

const SENDER: BrokerId = BrokerId(1);
const CEILING: u64 = 1_000_000;
const LARGE: u64 = 100 * CEILING;

/// Broker 1 copies `t-0` to broker 3, and producers write to the other partitions.
struct Paced {
    run: Run,
    throttle: AdaptiveThrottle,
    configs: ConfigValues,
    lists: ConfigUpdates,
}

impl Paced {
    fn new(count: usize, bytes: u64, configs: ConfigValues) -> Self {
        let mut run = Run::new(count, &[1, 2], bytes);
        run.options.throttle = CEILING;
        let targets = [(id(0), list(&[1, 2, 3]))].into();
        (run.plan, run.schedule) =
            ReassignmentSchedule::new(&run.view, &run.journal, &targets, run.options).unwrap();
        run.start();

        let mut paced = Self {
            run,
            throttle: AdaptiveThrottle::new(CEILING),
            configs,
            lists: ConfigUpdates::new(),
        };
        paced.round();
        paced.round();
        paced
    }

    /// Returns a run whose rate has just been lowered.
    fn lowered() -> Self {
        let mut paced = Self::new(2, LARGE, ConfigValues::new());
        paced.starve();
        assert!(paced.rate() < CEILING);
        paced
    }

    /// Lets a second pass, and updates the configs as the client does.
    fn round(&mut self) {
        let run = &mut self.run;
        for index in run.indexes().skip(1) {
            run.append(1, index, index as u64);
        }
        run.observe(1);
        run.schedule
            .set_lowered_rates(self.throttle.lowered_rates());
        self.throttle.observe(&run.view, &run.schedule, &self.lists);

        let mut current = self.configs.clone();
        self.throttle.conceal_rates(&mut current);
        let needed = run.schedule.configs(&run.view);
        let updates = run.journal.record(&run.view.cluster, &needed, &current);
        self.throttle.adopt_rates(&run.journal, &updates);
        for (config, value) in updates {
            self.configs.insert(config, value.unwrap());
        }

        for (broker, rate) in self.throttle.next_changes(run.now) {
            self.configs.insert(LeaderRate(broker.0), rate.to_string());
            self.throttle.record_change(broker, Some(rate));
        }
    }

    /// Shows the sampled partitions with commits of records that are ever older.
    fn starve(&mut self) {
        for _ in 0..5 {
            let offset = Offset(self.run.now.as_secs().cast_signed());
            let probe = CommitProbe {
                sent_at: self.run.now,
                received_at: self.run.now,
                newest: offset,
                timestamp_ms: Some(offset.0),
                high_watermark: offset,
            };
            for id in self.probed() {
                self.throttle.record_probe(SENDER, &id, Some(probe));
            }
            self.round();
        }
    }

    fn probed(&self) -> Vec<PartitionId> {
        let kinds = self.throttle.probes().into_values().flatten();
        kinds.map(|(id, _)| id).collect()
    }

    /// Shows `t-1` with a record each second that commits in time, and returns the last kind of
    /// probe. `newest` maps the log end to the offset and the value of the highest timestamp.
    fn write_promptly(&mut self, seconds: u32, newest: fn(i64) -> (i64, i64)) -> ProbeKind {
        let kind = |paced: &Self| paced.throttle.probes()[&SENDER][&id(1)];
        for _ in 0..seconds {
            let last = self.run.now.as_secs().cast_signed();
            let (offset, timestamp_ms) = match kind(self) {
                ProbeKind::MaxTimestamp => (newest(last).0, Some(newest(last).1)),
                ProbeKind::LogEnd => (last, None),
            };
            let probe = CommitProbe {
                sent_at: self.run.now,
                received_at: self.run.now,
                newest: Offset(offset),
                timestamp_ms,
                high_watermark: Offset(last),
            };
            self.throttle.record_probe(SENDER, &id(1), Some(probe));
            self.round();
        }
        kind(self)
    }

    fn rate(&self) -> u64 {
        self.configs[&LeaderRate(1)].parse().unwrap()
    }
}

#[test]
fn sample_has_the_busiest_partitions_but_no_copied_one() {
    let mut paced = Paced::new(40, LARGE, ConfigValues::new());
    paced.run.append(1, 0, LARGE);
    paced.round();
    assert_eq!(paced.probed(), (24..40).map(id).collect::<Vec<_>>());
}

#[test]
fn run_says_when_only_copied_partitions_are_written() {
    for is_written in [false, true] {
        let mut paced = Paced::new(1, LARGE, ConfigValues::new());
        for _ in 0..10 {
            paced.run.append(1, 0, is_written.into());
            paced.round();
        }
        assert_eq!((paced.probed(), paced.rate()), (vec![], CEILING));
        assert_eq!(paced.throttle.lacks_measurements(paced.run.now), is_written);
    }
}

#[test]
fn run_says_when_the_written_partitions_cannot_be_sampled() {
    let mut hidden = Paced::new(1, LARGE, ConfigValues::new());
    let sender = hidden.run.view.brokers.get_mut(&SENDER).unwrap();
    sender.hidden.insert(("secret".into(), 0));

    let mut unreplicated = Paced::new(2, LARGE, ConfigValues::new());
    let partition = unreplicated.run.view.cluster.partition_mut("t", 1).unwrap();
    partition.reported_isr = list(&[1]);

    for mut paced in [hidden, unreplicated] {
        for _ in 0..10 {
            paced.round();
        }
        assert_eq!(paced.probed(), []);
        assert!(paced.throttle.lacks_measurements(paced.run.now));
    }
}

#[test]
fn slow_replay_lowers_the_rate_only_while_a_queue_could_explain_it() {
    let half_speed = |last| (last, last * 500);
    let mut paced = Paced::new(2, LARGE, ConfigValues::new());

    assert_eq!(
        paced.write_promptly(600, half_speed),
        ProbeKind::MaxTimestamp
    );
    assert!(paced.rate() < CEILING);

    assert_eq!(paced.write_promptly(300, half_speed), ProbeKind::LogEnd);
    assert_eq!(paced.rate(), CEILING);
}

#[test]
fn timestamp_from_the_future_hides_the_newest_record_only_for_a_while() {
    let mut paced = Paced::new(2, LARGE, ConfigValues::new());
    assert_eq!(paced.write_promptly(8, |_| (0, 1 << 50)), ProbeKind::LogEnd);

    let mut paced = Paced::new(2, LARGE, ConfigValues::new());
    let punctual = |last| (last, last * 1_000);
    assert_eq!(paced.write_promptly(400, punctual), ProbeKind::MaxTimestamp);
}

#[test]
fn rate_of_an_operator_is_never_changed() {
    let mut paced = Paced::new(2, LARGE, [(LeaderRate(1), CEILING.to_string())].into());
    paced.starve();
    assert_eq!(paced.rate(), CEILING);
    assert!(!paced.throttle.may_replace(CEILING / 2));
}

#[test]
fn slowdown_has_the_partition_and_the_time_left() {
    let paced = Paced::lowered();
    let slowdowns = paced
        .throttle
        .slowdowns(&paced.run.view, &paced.run.schedule);
    let [slowdown] = &slowdowns[..] else {
        panic!("{slowdowns:?}");
    };

    assert_eq!((slowdown.rate, &slowdown.delayed), (paced.rate(), &id(1)));
    assert_eq!(slowdown.time_left.unwrap().as_secs(), LARGE / paced.rate());
}

#[test]
fn sender_keeps_the_ceiling_for_a_replica_that_depends_on_it() {
    let has_ceiling = |change: fn(&mut Paced)| {
        let mut paced = Paced::lowered();
        change(&mut paced);
        paced.starve();
        paced.rate() == CEILING
    };
    fn lag(paced: &mut Paced, index: i32) {
        paced.run.partition(index).reported_isr = list(&[1]);
    }
    fn lag_elsewhere(paced: &mut Paced, listed: &str) {
        paced.run.partition(1).replicas = list(&[1, 2, 4]);
        let config = LeaderReplicas("t".into());
        paced.lists.insert(config, Some(listed.into()));
    }

    assert!(has_ceiling(|paced| lag(paced, 0)));
    assert!(has_ceiling(|paced| {
        paced.run.view.brokers.remove(&BrokerId(2));
        paced.run.view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
        lag(paced, 0);
    }));
    assert!(!has_ceiling(|paced| {
        paced.run.view.brokers.remove(&BrokerId(2));
        lag(paced, 0);
    }));
    assert!(has_ceiling(|paced| lag_elsewhere(paced, "*")));
    assert!(has_ceiling(|paced| lag_elsewhere(paced, "0:1,1:1")));
    assert!(!has_ceiling(|paced| lag_elsewhere(paced, "0:1")));
}

#[test]
fn nearly_finished_copy_is_throttled_again_after_a_cut() {
    let mut paced = Paced::new(2, 5 * CEILING, ConfigValues::new());
    paced.run.append(1, 0, 10);
    paced.round();
    assert_eq!(
        paced.run.schedule.finishing(&paced.run.view),
        [id(0)].into()
    );

    paced.starve();
    assert!(paced.run.schedule.finishing(&paced.run.view).is_empty());
}

#[test]
fn finishing_copies_of_a_slowed_sender_share_one_burst() {
    let mut run = Run::new(4, &[1, 2], THROTTLE / 4).to(&[1, 2, 3]);
    assert_eq!(run.start().len(), 4);
    for index in run.indexes() {
        run.append(1, index, 4 - index as u64);
    }
    run.observe(1);
    assert_eq!(run.schedule.finishing(&run.view).len(), 4);

    let rates = [(SENDER, THROTTLE / 16)].into();
    run.schedule.set_lowered_rates(rates);
    assert_eq!(run.schedule.finishing(&run.view), [id(2), id(3)].into());
}

#[test]
fn delay_behind_a_faulty_leader_is_unknown() {
    let mut paced = Paced::lowered();
    paced.run.view.brokers.get_mut(&SENDER).unwrap().status = BrokerStatus::Slow;
    for _ in 0..5 {
        paced.round();
    }

    let rate = paced.rate();
    for _ in 0..120 {
        paced.round();
    }
    assert_eq!((paced.probed(), paced.rate()), (vec![], rate));
    assert!(rate < CEILING / 100);
}

#[test]
fn waiting_partition_under_its_min_isr_gets_the_ceiling() {
    let mut paced = Paced::new(3, LARGE, ConfigValues::new());
    let run = &mut paced.run;
    run.options.batch_size = NonZeroUsize::new(1);
    let targets = [0, 2].map(|index| (id(index), list(&[1, 2, 3]))).into();
    (run.plan, run.schedule) =
        ReassignmentSchedule::new(&run.view, &run.journal, &targets, run.options).unwrap();
    paced.starve();
    assert!(paced.rate() < CEILING);

    paced.run.view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    paced.run.partition(2).reported_isr = list(&[1]);
    paced.run.partition(2).offline = list(&[2]);
    paced.starve();
    assert_eq!(paced.rate(), CEILING);
}

#[test]
fn lowered_rate_limits_new_copies_and_explains_a_stall() {
    let started = |rates: &[(BrokerId, u64)]| {
        let mut run = Run::new(100, &[1, 2], THROTTLE / 10).to(&[1, 2, 3]);
        run.schedule
            .set_lowered_rates(rates.iter().copied().collect());
        let count = run.start().len();
        run.observe(61);
        (count, run.schedule.is_stalled())
    };
    assert_eq!(started(&[]), (10, true));
    assert_eq!(started(&[(SENDER, THROTTLE / 5)]), (2, false));
}

#[test]
fn stored_journal_recognizes_a_lowered_rate() {
    let mut paced = Paced::lowered();
    let (rate, view) = (paced.rate(), &mut paced.run.view);
    let journal = ReassignmentJournal::from_json(&paced.run.journal.to_json()).unwrap();
    view.brokers.get_mut(&SENDER).unwrap().leader_rate = Some(rate);
    assert_eq!(
        journal.lowered_rates(view),
        [(SENDER, (rate, CEILING))].into()
    );

    for (value, is_own) in [(rate, true), (CEILING / 2, false)] {
        let current = [(LeaderRate(1), value.to_string())].into();
        let needed = [(LeaderRate(1), "777".to_owned())].into();
        let set = journal.clone().record(&view.cluster, &needed, &current);
        let configs = [LeaderRate(1)];
        let restored = journal
            .clone()
            .restore(view, &configs, &current, &[].into());
        assert_eq!([set.len(), restored.len()], [usize::from(is_own); 2]);
    }
}
