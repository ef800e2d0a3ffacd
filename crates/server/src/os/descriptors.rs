//! Divides the process's file descriptor limit (`RLIMIT_NOFILE`) into budgets. All nodes in the
//! process share these budgets.

use std::sync::{Arc, LazyLock, Once};

use klamm_log::OpenFiles;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// The highest open file limit to request. Some systems reject a higher or unlimited value.
const MAX_LIMIT: u64 = 1 << 20;
/// The open file limit to request if a higher one is rejected, as on macOS.
const OPEN_MAX: u64 = 10_240;
/// An open file limit below this causes a warning.
const LOW_LIMIT: u64 = 4_096;
/// The number of file descriptors reserved for general use, outside of any budget. They cover event
/// loops, listeners, each listener's reserved connections, outbound connections, briefly opened
/// files and the metadata log. At most half of the open file limit is reserved.
const RESERVED: usize = 128;
/// The maximum number of cached log file handles.
const MAX_OPEN_FILES: usize = 2_048;
/// The maximum number of file ranges that pending responses keep open.
const MAX_FILE_REGIONS: usize = 256;

/// Raises the process's open file limit as far as the system allows, and warns if it remains low.
/// The first node of a process calls this as it starts.
pub fn raise_limit() {
    static WARNING: Once = Once::new();

    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    for cap in [MAX_LIMIT, OPEN_MAX] {
        let wanted = maximum.map_or(cap, |maximum| maximum.min(cap));
        let is_sufficient = current.is_none_or(|current| current >= wanted);
        let raised = Rlimit {
            current: Some(wanted),
            maximum,
        };
        if is_sufficient || setrlimit(Resource::Nofile, raised).is_ok() {
            break;
        }
    }

    let limit = limit();
    if limit < LOW_LIMIT {
        WARNING.call_once(|| {
            tracing::warn!(
                limit,
                "the open file limit is low, which limits connections; raise the hard \
                 limit (ulimit -Hn, LimitNOFILE of systemd)"
            );
        });
    }
}

fn limit() -> u64 {
    let Rlimit { current, .. } = getrlimit(Resource::Nofile);
    current.map_or(MAX_LIMIT, |current| current.min(MAX_LIMIT))
}

/// The process's file descriptor budgets for connections, zero-copy transfers and log files.
#[derive(Clone, Debug)]
pub(crate) struct Descriptors {
    /// One permit per accepted connection.
    pub(crate) connections: Arc<Semaphore>,
    /// One permit per file range that a pending response keeps open.
    pub(crate) file_regions: Arc<Semaphore>,
    /// The total number of permits in `file_regions`, including those in use.
    pub(crate) max_file_regions: usize,
    /// The cache of open file handles for partition logs.
    pub(crate) open_files: Arc<OpenFiles>,
}

impl Descriptors {
    /// The file descriptor budgets of this process. The first call raises its open file limit.
    pub(crate) fn of_process() -> &'static Self {
        static OF_PROCESS: LazyLock<Descriptors> = LazyLock::new(|| {
            raise_limit();
            Descriptors::within(limit() as usize)
        });
        &OF_PROCESS
    }

    /// Divides an open file limit into budgets, after subtracting a reserve for general use.
    /// Connections get half of the remainder. Log files get up to a quarter, and zero-copy
    /// transfers get up to a sixteenth.
    pub(crate) fn within(limit: usize) -> Self {
        let counted = limit - RESERVED.min(limit / 2);
        let max_file_regions = (counted / 16).min(MAX_FILE_REGIONS);
        Self {
            connections: Arc::new(Semaphore::new(counted / 2)),
            file_regions: Arc::new(Semaphore::new(max_file_regions)),
            max_file_regions,
            open_files: OpenFiles::new((counted / 4).min(MAX_OPEN_FILES)),
        }
    }
}
