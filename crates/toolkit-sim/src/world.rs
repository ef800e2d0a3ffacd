//! The state that the tasks of a run share, and their clock.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::checker::Checker;
use crate::cluster::{Cluster, TICK};

thread_local! {
    /// The start of the run on this thread.
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
}

#[derive(Clone)]
pub(crate) struct World(Arc<Mutex<State>>);

pub(crate) struct State {
    pub(crate) cluster: Cluster,
    pub(crate) checker: Checker,
    /// After this many requests in the run, the sender is dropped, which kills the command.
    pub(crate) interruption: Option<(u64, oneshot::Sender<()>)>,
}

impl World {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let state = State {
            cluster,
            checker: Checker::default(),
            interruption: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Advances the cluster with tokio's clock, until a check fails.
    pub(crate) async fn run(&self) {
        ORIGIN.set(Some(Instant::now()));
        while self.lock().checker.violation.is_none() {
            sleep(TICK).await;
            self.check(|checker, cluster| {
                cluster.tick();
                checker.check_invariants(cluster);
            });
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no task of the model panics")
    }

    pub(crate) fn check<T>(&self, check: impl FnOnce(&mut Checker, &mut Cluster) -> T) -> T {
        let State {
            checker, cluster, ..
        } = &mut *self.lock();
        check(checker, cluster)
    }

    pub(crate) async fn wait_until(&self, condition: impl Fn(&Cluster) -> bool) {
        while !condition(&self.lock().cluster) {
            sleep(TICK).await;
        }
    }
}

/// The toolkit's wall clock.
pub(crate) fn wall_clock() -> SystemTime {
    let origin = ORIGIN.get().expect("a run has started on this thread");
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000) + origin.elapsed()
}
