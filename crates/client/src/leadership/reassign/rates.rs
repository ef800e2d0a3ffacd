//! Keeps the `regulator` informed during the rounds, and returns its rates to the throttle.

use std::collections::BTreeSet;

use klamm_plan::{AdaptiveThrottle, ConfigUpdates, Slowdown, TemporaryConfig};

use super::regulator::{Regulator, replace_rate};
use super::{Reassigner, configs};
use crate::BrokerId;
use crate::leadership::read::view::{Brokers, forwarder};

const UNMEASURED: &str = "the delay of producers cannot be measured, so the copies run at the full \
                          throttle";

/// What the [warnings](Reassigner::warnings) say about the rates.
#[derive(Debug, Default)]
pub(super) struct RateWarnings {
    lacks_measurements: bool,
    unraised: BTreeSet<BrokerId>,
}

impl Reassigner<'_> {
    /// Returns the brokers for which a [warning](Self::warnings) says that their lowered rate was not
    /// returned to the throttle.
    pub fn unraised_rates(&self) -> &BTreeSet<BrokerId> {
        &self.rate_warnings.unraised
    }

    /// Stops adapting the rates, and returns each one that a run has lowered to its throttle. Call
    /// this after cancelling [`Self::run`], because Kafka continues the copies. Each failure adds a
    /// [warning](Self::warnings).
    pub async fn restore_throttle(&mut self) {
        let mut changed = BTreeSet::new();
        if let Some(regulator) = &mut self.regulator {
            regulator.stop().await;
            changed = regulator.state().throttle.changed_brokers();
        }
        self.raise_rates(changed).await;
        self.regulator = None;
        self.schedule.set_lowered_rates(Default::default());
    }

    /// Returns the brokers whose [foreign](Self::foreign_rates) leader rate is one to which a run
    /// with this throttle lowers it. That run was probably killed, and had another journal.
    pub fn abandoned_rates(&self) -> BTreeSet<BrokerId> {
        let throttle = AdaptiveThrottle::new(self.throttle());
        let is_lowered = |rate| rate < self.throttle() && throttle.may_replace(rate);

        let mut rates = self.foreign_rates.clone();
        rates.retain(|config, value| {
            matches!(config, TemporaryConfig::LeaderRate(_)) && value.parse().is_ok_and(is_lowered)
        });
        rates.keys().filter_map(TemporaryConfig::broker).collect()
    }

    /// An unpaced run has none, and so keeps a fixed rate.
    pub(super) fn new_regulator(&self) -> Option<Regulator> {
        let create = || Regulator::new(self.admin, self.throttle(), self.scheduled_at);
        self.options.pace.then(create)
    }

    /// Returns the rates of these `brokers`, and the lowered ones in the view, to the throttle.
    pub(super) async fn raise_rates(&mut self, mut brokers: BTreeSet<BrokerId>) {
        let journal = self.file.journal();
        brokers.extend(journal.lowered_rates(&self.view).into_keys());
        if brokers.is_empty() {
            return;
        }

        let mut responding = Brokers::responding(self.admin, &self.view);
        responding.addresses.retain(|id, _| brokers.contains(id));
        let requests = responding.spawn(|id, admin| {
            let journal = journal.clone();
            async move { replace_rate(&admin, id, |rate| journal.ceiling_of(id, rate)).await }
        });
        let results = requests.join_all().await;

        for id in brokers {
            let cause = match results.iter().find(|(broker, _)| *broker == id) {
                Some((_, Ok(rate))) => {
                    let broker = self.view.brokers.entry(id);
                    broker.and_modify(|broker| broker.leader_rate = rate.or(broker.leader_rate));
                    continue;
                }
                Some((_, Err(error))) => error.to_string(),
                None => "the broker is down or faulty".to_owned(),
            };

            self.rate_warnings.unraised.insert(id);
            self.warn(format!(
                "failed to return the lowered rate of broker {id} to the throttle: {cause}; \
                 repeat this command later"
            ));
        }
    }

    /// Lets the present rates limit the copies that start next.
    pub(super) fn adopt_lowered_rates(&mut self) {
        if let Some(regulator) = &self.regulator {
            let rates = regulator.state().throttle.lowered_rates();
            self.schedule.set_lowered_rates(rates);
        }
    }

    /// Whether a rate has changed since the last round, which has chosen the throttled replicas.
    pub(super) fn has_new_rates(&self) -> bool {
        self.regulator.as_ref().is_some_and(|regulator| {
            regulator.state().throttle.lowered_rates() != *self.schedule.lowered_rates()
        })
    }

    /// Passes the latest view and the next copies to the regulator.
    pub(super) async fn update_regulator(&mut self) {
        self.read_foreign_lists().await;
        let Some(regulator) = &self.regulator else {
            return;
        };

        regulator.connect_to(&self.view);
        let mut state = regulator.state();
        state
            .throttle
            .observe(&self.view, &self.schedule, &self.foreign_lists);

        let lacks_measurements = state
            .throttle
            .lacks_measurements(self.scheduled_at.elapsed());
        if lacks_measurements && !self.rate_warnings.lacks_measurements {
            self.rate_warnings.lacks_measurements = true;
            let cause = match &state.failure {
                Some(failure) => failure,
                None => {
                    "this user sees no other written partition with a follower on their brokers"
                }
            };
            self.warnings.push(format!("{UNMEASURED}: {cause}"));
        }
    }

    /// Reads the lists that may throttle the lagging replicas of other partitions. They are kept
    /// for as long as the replicas lag, and a failed read leaves them unknown.
    async fn read_foreign_lists(&mut self) {
        if self.regulator.is_none() {
            return;
        }

        let mut names = self.schedule.lists_of_lagging_replicas(&self.view);
        self.foreign_lists.retain(|name, _| names.remove(name));
        let names: Vec<_> = names.into_iter().collect();
        if let Ok(mut values) = configs::describe(&forwarder(self.admin), &names).await {
            let lists = names.into_iter().map(|name| {
                let value = values.remove(&name);
                (name, value)
            });
            self.foreign_lists.extend(lists);
        }
    }

    /// Hands the rates that a round has set with these `updates` over to the regulator.
    pub(super) fn hand_over_rates(&self, updates: &ConfigUpdates) {
        if let Some(regulator) = &self.regulator {
            let journal = self.file.journal();
            regulator.state().throttle.adopt_rates(journal, updates);
        }
    }

    pub(super) fn slowdowns(&self) -> Vec<Slowdown> {
        let Some(regulator) = &self.regulator else {
            return Vec::new();
        };
        let state = regulator.state();
        state.throttle.slowdowns(&self.view, &self.schedule)
    }
}
