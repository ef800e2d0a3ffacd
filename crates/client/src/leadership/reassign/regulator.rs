//! Sends the probes and the changes of rate that an [`AdaptiveThrottle`] decides.
//!
//! A round or a hand-over can take far longer than producers may wait, so this runs in a task of
//! its own. It has its own connections too, on which no probe queues behind a large response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_plan::{AdaptiveThrottle, TemporaryConfig, View};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::probe::{Probes, probe};
use super::{ReassignError, configs};
use crate::leadership::read::view::{Brokers, evidence_timeout, pinned};
use crate::leadership::session;
use crate::{Admin, BrokerId};

/// The time between two probes of a leader. It varies, so that it follows no producer's rhythm.
const PROBE_INTERVAL_MS: std::ops::RangeInclusive<u64> = 400..=600;
/// The pause after a failed change of a rate.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Dropping this ends its task.
#[derive(Debug)]
pub(super) struct Regulator {
    shared: Arc<Shared>,
    admin: Admin,
    task: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Held for reading during each change of a rate.
    changes: Arc<RwLock<()>>,
    /// The time from which the schedule counts.
    origin: Instant,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) throttle: AdaptiveThrottle,
    /// Why a probe has last failed.
    pub(super) failure: Option<String>,
    /// A client for each broker that responds.
    clients: BTreeMap<BrokerId, Admin>,
}

impl Regulator {
    pub(super) fn new(admin: &Admin, ceiling: u64, origin: Instant) -> Self {
        let state = State {
            throttle: AdaptiveThrottle::new(ceiling),
            failure: None,
            clients: BTreeMap::new(),
        };
        let shared = Shared {
            state: Mutex::new(state),
            changes: Arc::default(),
            origin,
        };
        Self {
            shared: Arc::new(shared),
            admin: Admin {
                client: session::with_own_pool(&admin.client),
            },
            task: JoinSet::new(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state()
    }

    /// Directs the requests to the brokers of a new view.
    pub(super) fn connect_to(&self, view: &View) {
        let timeout = evidence_timeout(&self.admin);
        let addresses = Brokers::responding(&self.admin, view).addresses.into_iter();
        let clients = addresses.map(|(id, address)| (id, pinned(&self.admin, address, timeout)));
        self.state().clients = clients.collect();
    }

    pub(super) fn start(&mut self) {
        if self.task.is_empty() {
            self.task.spawn(regulate(self.shared.clone()));
        }
    }

    /// Waits for the running changes, and holds further ones back until the guard is dropped.
    pub(super) async fn suspend(&self) -> OwnedRwLockWriteGuard<()> {
        self.shared.changes.clone().write_owned().await
    }

    /// Ends the task. No change is running afterwards.
    pub(super) async fn stop(&mut self) {
        let _suspended = self.suspend().await;
        self.task.shutdown().await;
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, leader: BrokerId, probes: Probes) {
        let mut state = self.state();
        for (id, result) in probes {
            let probe = result.map_err(|cause| state.failure = Some(cause));
            state.throttle.record_probe(leader, &id, probe.ok());
        }
    }
}

/// Keeps at most one probe and one change running for each broker, so a slow one holds up no other.
async fn regulate(shared: Arc<Shared>) {
    let (mut probes, mut probed) = (JoinSet::new(), BTreeSet::new());
    let (mut changes, mut changing) = (JoinSet::new(), BTreeSet::new());
    let mut next_probe = Instant::now();

    loop {
        tokio::select! {
            biased;
            Some(Ok(broker)) = changes.join_next() => {
                changing.remove(&broker);
            }
            Some(Ok((leader, results))) = probes.join_next() => {
                probed.remove(&leader);
                shared.record(leader, results);
            }
            () = sleep_until(next_probe) => {}
        }

        let mut state = shared.state();
        if Instant::now() >= next_probe {
            next_probe = Instant::now() + Duration::from_millis(fastrand::u64(PROBE_INTERVAL_MS));
            for (leader, kinds) in state.throttle.probes() {
                if let Some(admin) = state.clients.get(&leader).cloned()
                    && probed.insert(leader)
                {
                    let origin = shared.origin;
                    probes
                        .spawn(async move { (leader, probe(&admin, leader, kinds, origin).await) });
                }
            }
        }

        for (broker, rate) in state.throttle.next_changes(shared.origin.elapsed()) {
            if let Some(admin) = state.clients.get(&broker).cloned()
                && changing.insert(broker)
            {
                changes.spawn(change(shared.clone(), admin, broker, rate));
            }
        }
    }
}

async fn change(shared: Arc<Shared>, admin: Admin, broker: BrokerId, rate: u64) -> BrokerId {
    let running = shared.changes.read().await;
    let choose = |current| shared.state().throttle.may_replace(current).then_some(rate);
    let result = replace_rate(&admin, broker, choose).await;

    let now = shared.origin.elapsed();
    match result {
        Ok(Some(rate)) => shared.state().throttle.record_change(broker, Some(rate)),
        Ok(None) => shared.state().throttle.record_foreign_rate(broker, now),
        Err(_) => {
            shared.state().throttle.record_change(broker, None);
            drop(running);
            sleep(RETRY_DELAY).await;
        }
    }
    broker
}

/// Gives a broker the leader rate that `choose` returns for its present one, and returns that.
/// Changes nothing if the broker has no rate of its own, because no journal would have the new one.
pub(super) async fn replace_rate(
    admin: &Admin,
    broker: BrokerId,
    choose: impl FnOnce(u64) -> Option<u64>,
) -> Result<Option<u64>, ReassignError> {
    let config = TemporaryConfig::LeaderRate(broker.0);
    let values = configs::describe(admin, std::slice::from_ref(&config)).await?;
    let current = values.get(&config).and_then(|value| value.parse().ok());
    let Some(rate) = current.and_then(choose) else {
        return Ok(None);
    };

    let updates = [(config, Some(rate.to_string()))].into();
    configs::alter(admin, &updates, Default::default()).await?;
    Ok(Some(rate))
}
