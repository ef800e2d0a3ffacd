//! The state that the tasks of a run share, and their clock.

use std::cell::Cell;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep};

use crate::checker::Checker;
use crate::cluster::{Cluster, TICK};
use crate::sequences::Witness;
use crate::steps::{StepKind, Steps};

thread_local! {
    /// The start of the run on this thread, and the time that the operator's host had then.
    static ORIGIN: Cell<Option<(Instant, SystemTime)>> = const { Cell::new(None) };
}

/// The cluster, and what is recorded about the commands of one operator.
#[derive(Clone)]
pub(crate) struct World {
    cluster: Arc<Mutex<Cluster>>,
    checker: Arc<Mutex<Checker>>,
    steps: Arc<Mutex<Steps>>,
    /// Judges the requests of a free sequence, instead of the checker.
    pub(crate) witness: Option<Witness>,
    /// The directory that has the files of all hosts, if they count in the digest.
    scratch: Option<Arc<Path>>,
}

impl World {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster: Arc::new(Mutex::new(cluster)),
            checker: Arc::default(),
            steps: Arc::default(),
            witness: None,
            scratch: None,
        }
    }

    pub(crate) fn with_scratch(self, directory: &Path) -> Self {
        Self {
            scratch: Some(directory.into()),
            ..self
        }
    }

    /// Returns the same cluster, for a second operator.
    pub(crate) fn for_rival(&self) -> Self {
        let rival = Self {
            cluster: self.cluster.clone(),
            checker: Arc::default(),
            steps: Arc::default(),
            witness: None,
            scratch: self.scratch.clone(),
        };
        rival.checker().is_rival = true;
        rival
    }

    /// Returns the same cluster, for one process of a free sequence.
    pub(crate) fn witnessed_by(&self, witness: Witness) -> Self {
        Self {
            witness: Some(witness),
            ..self.for_rival()
        }
    }

    /// Advances the cluster with tokio's clock, until a check fails.
    pub(crate) async fn run(&self) {
        self.start_host_clock();
        while self.checker().violation.is_none() {
            sleep(TICK).await;
            self.survives_save();
            self.check(|checker, cluster| {
                cluster.tick();
                checker.check_invariants(cluster);
            });
        }
    }

    /// Like [`Self::run`], but no violation ends the run.
    #[cfg(test)]
    pub(crate) async fn run_unchecked(&self) -> ! {
        self.run_observed(|_| {}).await
    }

    /// Advances the cluster without a checker, and calls `observe` after each tick.
    pub(crate) async fn run_observed(&self, observe: impl Fn(&Cluster)) -> ! {
        self.start_host_clock();
        loop {
            sleep(TICK).await;
            let mut cluster = self.cluster();
            cluster.tick();
            observe(&cluster);
        }
    }

    fn start_host_clock(&self) {
        let cluster = self.cluster();
        let time_ms = Cluster::unix_ms(cluster.now) + cluster.spec.host_clock_error_ms;
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(time_ms.unsigned_abs());
        ORIGIN.set(Some((Instant::now(), time)));
    }

    pub(crate) fn cluster(&self) -> MutexGuard<'_, Cluster> {
        lock(&self.cluster)
    }

    pub(crate) fn checker(&self) -> MutexGuard<'_, Checker> {
        lock(&self.checker)
    }

    pub(crate) fn steps(&self) -> MutexGuard<'_, Steps> {
        lock(&self.steps)
    }

    pub(crate) fn check<T>(&self, check: impl FnOnce(&mut Checker, &mut Cluster) -> T) -> T {
        check(&mut self.checker(), &mut self.cluster())
    }

    /// Returns false, and takes no step, if the process was killed after a save that preceded it.
    pub(crate) fn take_step(&self, kind: StepKind, node: Option<BrokerId>) -> bool {
        let is_running = self.survives_save();
        if is_running {
            self.steps().take(&self.cluster(), kind, node);
        }
        is_running
    }

    /// Notes that the klamm process has exited or was killed, and the files that it has left.
    pub(crate) fn end_process(&self) {
        self.steps().exit();

        if let Some(scratch) = &self.scratch {
            let cluster = &mut *self.cluster();
            cluster.report.digest.add_files(scratch, cluster.now);
        }
    }

    fn survives_save(&self) -> bool {
        self.steps().survives_save(&self.cluster())
    }

    pub(crate) async fn wait_until(&self, condition: impl Fn(&Cluster) -> bool) {
        while !condition(&self.cluster()) {
            sleep(TICK).await;
        }
    }
}

/// The clock of the operator's host.
pub(crate) fn wall_clock() -> SystemTime {
    let (origin, time) = ORIGIN.get().expect("a run has started on this thread");
    time + origin.elapsed()
}

/// A run has one thread, so a lock that is held would never be released.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock().expect("no lock is taken twice")
}
