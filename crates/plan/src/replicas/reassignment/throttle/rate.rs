//! Decides the rate of one broker that sends copies.
//!
//! Kafka's quota is a gate: a broker sends at the speed of its link until the bytes of the last
//! twelve seconds reach the rate. Only a rate below the recent speed therefore stops a copy at
//! once, and a raise releases twelve seconds of the difference in one burst. So a cut is relative
//! to the speed, and the first raises after it are small.

use std::time::Duration;

use super::ladder;

/// The time over which Kafka compares the bytes with the rate, by default.
pub(super) const QUOTA_WINDOW: Duration = Duration::from_secs(12);

/// The delay that causes a cut. A link that is merely full causes up to 0.6 s.
const TARGET: Duration = Duration::from_millis(750);
/// If the delay outlasts the copy, the target doubles up to this, for [`RELAXED_TIME`].
const MAX_TARGET: Duration = Duration::from_secs(6);
const RELAXED_TIME: Duration = Duration::from_secs(900);

const CUT_FACTOR: f64 = 0.6;
/// The time that the producers get to catch up before the next cut.
const CUT_INTERVAL: Duration = Duration::from_secs(3);
/// The factors of consecutive raises. The last one repeats.
const RAISE_FACTORS: [f64; 4] = [1.25, 1.5, 2.0, 4.0];
/// The time without a delay that precedes each raise.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);
/// Without any measurement for this long, nothing justifies a lowered rate any more.
pub(super) const MAX_UNKNOWN_TIME: Duration = Duration::from_secs(300);

/// A broker logs its whole configuration at each change, so a change spends a credit, and one is
/// earned in this time.
const CREDIT_INTERVAL: Duration = Duration::from_secs(10);
const MAX_CREDITS: f64 = 6.0;
/// Cuts may overdraw the credits by enough to get from the ceiling to the floor.
const MIN_CREDITS: f64 = -12.0;

/// What the rate depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    /// The highest delay of the producers, if it is known.
    pub(super) delay: Option<Duration>,
    /// The bytes per second that have counted against the quota in its window, if that is known.
    pub(super) speed: Option<u64>,
    /// The bytes per second that the followers of the copied partitions need for the new writes.
    pub(super) traffic: u64,
    pub(super) is_sending: bool,
    /// Whether a lower rate could keep a replica out of the ISR.
    pub(super) needs_ceiling: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Rate {
    ceiling: u64,
    value: u64,
    credits: f64,
    /// The number of raises since the last cut.
    raises: usize,
    target: Duration,
    updated_at: Duration,
    /// When the delay was last known.
    measured_at: Duration,
    /// Since when the delay has exceeded the target.
    late_since: Option<Duration>,
    /// When the delay was last above the target.
    late_at: Duration,
    /// When the rate was last above twice the floor.
    high_at: Duration,
    next_cut: Duration,
    next_raise: Duration,
    relaxed_until: Duration,
}

impl Rate {
    pub(super) fn new(ceiling: u64, now: Duration) -> Self {
        Self {
            ceiling,
            value: ceiling,
            credits: MAX_CREDITS,
            raises: 0,
            target: TARGET,
            updated_at: now,
            measured_at: now,
            late_since: None,
            late_at: now,
            high_at: now,
            next_cut: now,
            next_raise: now,
            relaxed_until: now,
        }
    }

    pub(super) fn value(&self) -> u64 {
        self.value
    }

    /// Whether `delay` calls for a cut.
    pub(super) fn is_late(&self, delay: Duration) -> bool {
        delay > self.target
    }

    pub(super) fn update(&mut self, now: Duration, conditions: Conditions) {
        let elapsed = now.saturating_sub(self.updated_at);
        self.updated_at = now;
        self.credits = MAX_CREDITS.min(self.credits + elapsed.div_duration_f64(CREDIT_INTERVAL));
        if now >= self.relaxed_until {
            self.target = TARGET;
        }

        // The followers' fetches of new writes count against the rate, so a copy gains only on the
        // rest of it.
        let floor = ladder::floor(self.ceiling).saturating_add(conditions.traffic);
        let floor = ladder::round_up(self.ceiling, floor);
        self.excuse_recurring_delay(conditions.delay, floor);

        if conditions.delay.is_some() {
            self.measured_at = now;
        }
        let is_late = conditions.delay.is_some_and(|delay| self.is_late(delay));
        self.late_since = is_late.then(|| self.late_since.unwrap_or(now));
        if is_late || conditions.delay.is_none() {
            self.next_raise = now + RAISE_INTERVAL;
        }

        let has_credit = self.credits >= 1.0;

        if conditions.needs_ceiling || now >= self.measured_at + MAX_UNKNOWN_TIME {
            self.set(self.ceiling);
        } else if self.value < floor && has_credit {
            self.set(floor);
        } else if is_late && conditions.is_sending && now >= self.next_cut {
            self.cut(conditions.speed, floor);
        } else if now >= self.next_raise && has_credit {
            self.raise();
        }
    }

    fn cut(&mut self, speed: Option<u64>, floor: u64) {
        let now = self.updated_at;
        if self.value <= floor {
            // A delay that outlasts a whole window of the quota has another cause.
            if self.late_since.is_some_and(|at| now >= at + QUOTA_WINDOW) {
                self.relax();
                self.next_cut = now + CUT_INTERVAL;
            }
        } else if self.credits - 1.0 >= MIN_CREDITS {
            let base = speed.map_or(self.value, |speed| speed.min(self.value));
            self.set(floor.max((base as f64 * CUT_FACTOR) as u64));
            self.raises = 0;
            self.next_cut = now + CUT_INTERVAL;
        }
    }

    /// A delay that ends, and returns although the copy has barely run, has another cause.
    fn excuse_recurring_delay(&mut self, delay: Option<Duration>, floor: u64) {
        let now = self.updated_at;
        if self.value > floor.saturating_mul(2) || self.value == self.ceiling {
            self.high_at = now;
        }

        if delay.is_some_and(|delay| self.is_late(delay)) {
            let had_ended = now >= self.late_at + RAISE_INTERVAL;
            self.late_at = now;
            if had_ended && now >= self.high_at + QUOTA_WINDOW {
                self.relax();
            }
        }
    }

    fn relax(&mut self) {
        self.target = MAX_TARGET.min(2 * self.target);
        self.relaxed_until = self.updated_at + RELAXED_TIME;
    }

    fn raise(&mut self) {
        let factor = RAISE_FACTORS[self.raises.min(RAISE_FACTORS.len() - 1)];
        self.set((self.value as f64 * factor).ceil() as u64);
        self.raises += 1;
        self.next_raise = self.updated_at + RAISE_INTERVAL;
    }

    fn set(&mut self, wanted: u64) {
        let value = ladder::round_up(self.ceiling, wanted);
        if value != self.value {
            self.value = value;
            self.credits -= 1.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    const CEILING: u64 = 50_000_000;
    const STEP: Duration = Duration::from_millis(500);

    fn delayed(millis: u64) -> Conditions {
        Conditions {
            delay: Some(Duration::from_millis(millis)),
            speed: Some(5_000_000),
            is_sending: true,
            ..Conditions::default()
        }
    }

    /// Returns each new value in kB/s.
    fn run(rate: &mut Rate, seconds: u32, conditions: Conditions) -> Vec<u64> {
        let mut changes = Vec::new();
        for _ in 0..2 * seconds {
            let before = rate.value;
            rate.update(rate.updated_at + STEP, conditions);
            changes.extend((rate.value != before).then_some(rate.value / 1_000));
        }
        changes
    }

    fn lowered() -> Rate {
        let mut rate = Rate::new(CEILING, Duration::ZERO);
        assert_eq!(run(&mut rate, 60, delayed(700)), [0; 0]);
        assert_eq!(run(&mut rate, 3, delayed(800)), [3_117]);
        rate
    }

    #[test]
    fn raises_after_a_cut_grow_until_the_ceiling() {
        let changes = run(&mut lowered(), 60, delayed(0));
        assert_eq!(changes, [4_035, 6_339, 12_893, 50_000]);
    }

    #[test]
    fn unknown_delay_keeps_the_rate_until_it_is_outdated() {
        let (mut rate, mut unknown) = (lowered(), delayed(0));
        unknown.delay = None;
        assert_eq!(run(&mut rate, 299, unknown), [0; 0]);
        assert_eq!(run(&mut rate, 2, unknown), [50_000]);
    }

    #[test]
    fn broker_without_a_copy_is_not_cut() {
        let mut idle = delayed(5_000);
        idle.is_sending = false;
        assert_eq!(run(&mut lowered(), 60, idle), [0; 0]);
    }

    #[test]
    fn delay_with_another_cause_costs_less_than_half_of_the_speed() {
        let mut rate = Rate::new(5_000_000, Duration::ZERO);
        let mut total = 0;
        for _ in 0..1_200 {
            run(&mut rate, 1, delayed(1_000));
            total += rate.value;
        }
        assert!(total / 1_200 > 2_500_000, "{}", total / 1_200);
    }

    #[test]
    fn recurring_delay_with_another_cause_costs_less_than_half_of_the_speed() {
        for period in [10, 15, 20, 30] {
            let mut rate = Rate::new(5_000_000, Duration::ZERO);
            let mut total = 0;
            for second in 1..=1_200 {
                run(
                    &mut rate,
                    1,
                    delayed(if second % period == 0 { 1_000 } else { 0 }),
                );
                total += rate.value;
            }
            assert!(total / 1_200 > 2_500_000, "{period}: {}", total / 1_200);
        }
    }

    #[test]
    fn overloaded_producer_keeps_the_rate_at_the_floor() {
        let mut rate = lowered();
        run(&mut rate, 30, delayed(7_000));
        assert_eq!(run(&mut rate, 600, delayed(7_000)), [0; 0]);
        assert_eq!(rate.value, ladder::round_up(CEILING, 0));
    }

    #[test]
    fn rate_keeps_its_limits_under_random_conditions() {
        for seed in 0..200 {
            let rng = &mut Rng::with_seed(seed);
            let ceiling = 10_u64.pow(rng.u32(..12)) * rng.u64(1..10);
            let mut rate = Rate::new(ceiling, Duration::ZERO);
            let mut conditions = Conditions::default();
            let (persistence, mut changes) = (rng.u32(1..60), 0);

            for step in 1..=2_000 {
                if rng.u32(..persistence) == 0 {
                    conditions = Conditions {
                        delay: (rng.u8(..8) > 0).then(|| Duration::from_millis(rng.u64(..2_000))),
                        speed: rng.bool().then(|| rng.u64(..=2 * ceiling)),
                        traffic: rng.u64(..=ceiling) >> rng.u32(..10),
                        is_sending: rng.u8(..8) > 0,
                        needs_ceiling: rng.u8(..8) == 0,
                    };
                }
                let before = rate.value;
                rate.update(STEP * step, conditions);
                changes += u32::from(rate.value != before);

                assert!(ladder::contains(ceiling, rate.value), "seed {seed}");
                assert!(!conditions.needs_ceiling || rate.value == ceiling);
                assert!(changes <= 19 + step / 20, "seed {seed}");
                if rate.value < before {
                    assert!(conditions.delay > Some(TARGET), "seed {seed}");
                    assert!(rate.value >= conditions.traffic, "seed {seed}");
                }
            }

            run(&mut rate, 240, delayed(0));
            assert_eq!(rate.value, ceiling, "seed {seed}");
        }
    }
}
