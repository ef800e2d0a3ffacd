//! Open files and sockets: a process may have so many, and the nodes in it share them.

use std::sync::{Arc, LazyLock};

use klamm_log::OpenFiles;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// The most that is of use. Some systems refuse more, or a limit without end.
const MOST: u64 = 1 << 20;
/// What macOS grants where it refuses that.
const OPEN_MAX: u64 = 10_240;
/// Fewer are worth a warning.
const FEW: u64 = 4_096;
/// What is not counted: event loops, listeners and the first connections of each, connections to other
/// nodes, files that are open for a moment, those of the metadata log. At most half of all.
const UNCOUNTED: usize = 128;
/// The most files of logs that are open for later.
const MAX_OPEN_FILES: usize = 2_048;
/// The most runs of records that are sent from their files at a time.
const MAX_RUNS: usize = 256;

/// Lets the process have as many files and sockets open as the system allows, and warns where those are
/// few. To be called before its first node starts.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    for most in [MOST, OPEN_MAX] {
        let wanted = maximum.map_or(most, |maximum| maximum.min(most));
        let is_there = current.is_none_or(|current| current >= wanted);
        let raised = Rlimit {
            current: Some(wanted),
            maximum,
        };
        if is_there || setrlimit(Resource::Nofile, raised).is_ok() {
            break;
        }
    }
    let limit = limit();
    if limit < FEW {
        tracing::warn!(
            limit,
            "the process may have few files and sockets open, which limits connections; raise the hard \
             limit (ulimit -Hn, LimitNOFILE of systemd)"
        );
    }
}

fn limit() -> u64 {
    let Rlimit { current, .. } = getrlimit(Resource::Nofile);
    current.map_or(MOST, |current| current.min(MOST))
}

/// What the nodes of a process may have open.
#[derive(Clone, Debug)]
pub(crate) struct Descriptors {
    /// A place for each connection that is accepted.
    pub(crate) connections: Arc<Semaphore>,
    /// A place for each run of records that is sent from its file.
    pub(crate) runs: Arc<Semaphore>,
    /// How many places there are for those.
    pub(crate) max_runs: usize,
    /// Files of partitions' logs.
    pub(crate) open_files: Arc<OpenFiles>,
}

impl Descriptors {
    /// Those of this process, by the limit that it has when they are asked for first.
    pub(crate) fn of_process() -> &'static Self {
        static OF_PROCESS: LazyLock<Descriptors> =
            LazyLock::new(|| Descriptors::within(limit() as usize));
        &OF_PROCESS
    }

    /// Half of what is counted is for connections, and a quarter for files of logs.
    pub(crate) fn within(limit: usize) -> Self {
        let counted = limit - UNCOUNTED.min(limit / 2);
        let max_runs = (counted / 16).min(MAX_RUNS);
        Self {
            connections: Arc::new(Semaphore::new(counted / 2)),
            runs: Arc::new(Semaphore::new(max_runs)),
            max_runs,
            open_files: OpenFiles::new((counted / 4).min(MAX_OPEN_FILES)),
        }
    }
}
