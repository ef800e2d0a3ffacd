//! Compares each broker's listeners before and after its restart. A view tests only the listener
//! that this client uses, and applications may use others.
//!
//! The probes run before the roll, after each restart, and at the end. Before each stop, the roll
//! waits if a listener works on all brokers except one that may have to take over. It stops if,
//! after the restart:
//!
//! - a listener is missing, is unreachable for a minute, or has another broker's address;
//! - a certificate is now expired, untrusted or for another host;
//! - a listener without TLS leads to a controller;
//! - this client's listener has moved to a load balancer, or is missing or unreachable for a minute
//!   although the broker leads or has caught up.
//!
//! A renewed certificate passes, and so does a demand for a client certificate.

mod voters;

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{ListenerFault, Listeners, Unverified, View};
use klamm_protocol::BrokerId;

use super::run::{Run, first};
use super::{Roll, RollEvent, RollWait, StopCause, WaitReason, Waiver};
use crate::leadership::LeadershipError;
use crate::leadership::read::listeners::{LISTENER_TIMEOUT, Unlisted, probe_brokers};
use crate::raw::Deadline;

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Fails if a listener of one of the restarted `brokers` has a new fault.
    pub(super) async fn check_listeners(
        &mut self,
        mut brokers: BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let deadline = Deadline::after(self.roll.options.wait.min(LISTENER_TIMEOUT));
        loop {
            let results = self.roll.probe_brokers(&self.view, brokers).await;

            let mut unreachable = BTreeSet::new();
            let mut first_wait = None;
            for (id, result) in results {
                let compared = match result {
                    Ok(current) => self.roll.accept_listeners(id, current),
                    Err(unlisted) if self.roll.must_list_again(id, &unlisted) => {
                        Err(Rejection::unlisted(unlisted.item))
                    }
                    Err(unlisted) => Ok(vec![unlisted.item]),
                };

                match compared {
                    Ok(unverified) => self.warn_or_stop(id, unverified)?,
                    Err(rejection) if rejection.is_transient && !deadline.is_over() => {
                        unreachable.insert(id);
                        first_wait.get_or_insert(WaitReason::Listener.at(id, rejection.detail));
                    }
                    Err(rejection) => return Err(self.fail(id, rejection.cause, rejection.detail)),
                }
            }

            let Some(wait) = first_wait else {
                return Ok(());
            };
            self.keep_watch(wait, deadline).await?;
            brokers = unreachable;
        }
    }

    /// Reports the missing evidence about node `id`. In a strict roll, the node fails instead.
    pub(super) fn warn_or_stop(
        &mut self,
        id: BrokerId,
        unverified: Vec<Unverified>,
    ) -> Result<(), LeadershipError> {
        if self.roll.options.strict
            && let Some(item) = unverified.first()
        {
            return Err(self.fail(id, StopCause::Unverified, format!("not verified: {item}")));
        }

        for item in unverified {
            self.emit(RollEvent::Unverified(item));
        }
        Ok(())
    }
}

/// Why the listeners of a restarted node keep it from finishing.
struct Rejection {
    cause: StopCause,
    detail: String,
    /// Whether the fault may end by itself, so that the listener is probed again.
    is_transient: bool,
}

impl Rejection {
    fn broken(name: &str, (fault, detail): (ListenerFault, String)) -> Self {
        Self {
            cause: StopCause::ListenerBroken(name.to_owned()),
            detail,
            is_transient: fault == ListenerFault::Unreachable,
        }
    }

    fn unlisted(item: Unverified) -> Self {
        Self {
            cause: StopCause::Expired(WaitReason::Listener),
            detail: format!("failed to list {item}"),
            is_transient: true,
        }
    }
}

impl Roll<'_> {
    /// Records the listeners of the selected brokers that are untouched and have no baseline yet.
    /// Returns the brokers whose listeners could not be listed.
    pub(super) async fn record_listeners(
        &mut self,
        view: &View,
        is_selected: impl Fn(BrokerId) -> bool,
    ) -> BTreeMap<BrokerId, Unlisted> {
        let mut brokers = self.untouched_brokers(view);
        brokers.retain(|&id| is_selected(id) && self.plan.listeners.of(id).is_none());

        let mut failures = BTreeMap::new();
        for (id, result) in self.probe_brokers(view, brokers).await {
            match result {
                Ok(listeners) => self.plan.listeners.record(id, listeners),
                Err(unlisted) => _ = failures.insert(id, unlisted),
            }
        }
        failures
    }

    /// Records the listeners of `step`, whose removal could not be seen otherwise. Returns the
    /// brokers whose listeners no further request would list.
    pub(super) async fn record_step_listeners(
        &mut self,
        view: &View,
        step: &BTreeSet<BrokerId>,
    ) -> Result<Vec<Unverified>, RollWait> {
        let mut unverified = Vec::new();
        for (id, unlisted) in self.record_listeners(view, |id| step.contains(&id)).await {
            if self.must_list_again(id, &unlisted) {
                let detail = format!("failed to list {}", unlisted.item);
                let wait = WaitReason::Unreadable.at(id, detail);
                return Err(wait.waived_by(self.waive_broker(id)));
            }
            unverified.push(unlisted.item);
        }
        Ok(unverified)
    }

    /// Forcing a broker accepts a failed request only if that request has never succeeded.
    fn must_list_again(&self, id: BrokerId, unlisted: &Unlisted) -> bool {
        let is_forced = self.options.forced_brokers.contains(&id);
        let is_accepted = is_forced && self.plan.listeners.of(id).is_none();
        unlisted.is_transient && !is_accepted
    }

    /// Fails if a broker that may take over from `step` has a listener that has not worked since
    /// before the roll, although it does on all other brokers. As in any move, a proven leader may
    /// lack a listener altogether.
    pub(super) async fn require_working_successors(
        &self,
        view: &View,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), RollWait> {
        let baseline = &self.plan.listeners;
        let proven = view.proven_leaders(|_, _| true);
        let find_fault = |id, listeners: &Listeners| {
            let mut names = baseline.common_to_peers(id);
            names.retain(|name| self.checks_listener(name));

            names.into_iter().find_map(|name| {
                let detail = if listeners.contains_key(name) {
                    let compared = baseline.compare(id, listeners, |other| other == name);
                    compared.err().map(|(_, detail)| detail)
                } else {
                    (!proven.contains(&id)).then(|| format!("it lacks listener {name}"))
                };
                Some((name.to_owned(), detail?))
            })
        };
        let find_recorded_fault = |id| find_fault(id, baseline.of(id)?);

        // Only the brokers with a fault in their baselines are probed again.
        let mut brokers = &self.untouched_brokers(view) - step;
        brokers.retain(|&id| find_recorded_fault(id).is_some() && shares_partition(view, step, id));

        for (id, result) in self.probe_brokers(view, brokers).await {
            let fault = match result {
                Ok(current) => find_fault(id, &current),
                // A failed request does not show that the listener was repaired.
                Err(unlisted) if unlisted.is_transient => find_recorded_fault(id),
                Err(_) => None,
            };

            if let Some((name, detail)) = fault {
                let detail = format!(
                    "broker {id} cannot take over leadership: {detail}; repair or roll that broker \
                     first"
                );
                let wait = WaitReason::Listener.at(first(step), detail);
                return Err(wait.waived_by(Some(Waiver::ExcludeListener(name))));
            }
        }
        Ok(())
    }

    fn untouched_brokers(&self, view: &View) -> BTreeSet<BrokerId> {
        view.brokers
            .keys()
            .copied()
            .filter(|&id| !self.is_touched(id))
            .collect()
    }

    pub(super) fn checks_listener(&self, name: &str) -> bool {
        let mut excluded = self.options.excluded_listeners.iter();
        !excluded.any(|excluded| excluded.eq_ignore_ascii_case(name))
    }

    async fn probe_brokers(
        &self,
        view: &View,
        brokers: BTreeSet<BrokerId>,
    ) -> BTreeMap<BrokerId, Result<Listeners, Unlisted>> {
        probe_brokers(self.admin, view, brokers, &self.plan.listeners).await
    }

    /// Compares a broker's `current` listeners with the baseline, and records their changes.
    fn accept_listeners(
        &mut self,
        id: BrokerId,
        current: Listeners,
    ) -> Result<Vec<Unverified>, Rejection> {
        let baseline = &self.plan.listeners;
        let mut names = self.plan.required_listeners(id);
        names.extend(current.keys());
        names.retain(|name| self.checks_listener(name));

        let mut unverified = Vec::new();
        for name in names {
            if !current.contains_key(name) {
                let detail = if baseline.of(id).is_some_and(|own| own.contains_key(name)) {
                    format!("broker {id} no longer has listener {name}")
                } else {
                    format!(
                        "broker {id} lacks listener {name}; it appeared drained before this roll, \
                         so it was compared with the other brokers"
                    )
                };
                return Err(Rejection {
                    cause: StopCause::ListenerRemoved(name.clone()),
                    detail,
                    is_transient: false,
                });
            }

            let compared = baseline.compare(id, &current, |other| other == name);
            unverified.extend(compared.map_err(|fault| Rejection::broken(name, fault))?);
        }

        // Listeners from after the restart must not become a baseline.
        if baseline.of(id).is_some() {
            self.plan.listeners.record(id, current);
        }
        Ok(unverified)
    }
}

/// Whether broker `id` has a replica of a partition that is also on `step`.
fn shares_partition(view: &View, step: &BTreeSet<BrokerId>, id: BrokerId) -> bool {
    view.cluster.partitions().any(|(.., partition)| {
        let replicas = &partition.replicas;
        replicas.contains(&id) && replicas.iter().any(|replica| step.contains(replica))
    })
}
