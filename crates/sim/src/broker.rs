//! What a broker has: on its disk, and while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Cluster, Image, Loader, Place};
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{BrokerId, Offset, PartitionEpoch, Uuid};
use klamm_replica::testing::MemoryLog;
use klamm_replica::{ProposedIsr, Replica, Settings, WaiterId};

/// A broker.
#[derive(Debug, Default)]
pub(crate) struct Broker {
    /// Its log directories, those included that have failed.
    pub(crate) dirs: Vec<Uuid>,
    /// Those that have failed.
    pub(crate) failed: BTreeSet<Uuid>,
    /// The file that a clean stop leaves: the epoch that the broker had.
    pub(crate) clean_stop: Option<i64>,
    /// Its replicas.
    pub(crate) replicas: BTreeMap<Place, Hosted>,
    /// Which of its connections are the present ones.
    pub(crate) connection: u64,
    /// What it has while it runs.
    pub(crate) run: Run,
}

/// What a broker has while it runs.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) incarnation: Uuid,
    /// The epoch of the run before, where that stopped cleanly.
    pub(crate) previous_epoch: i64,
    /// The metadata as far as it knows it to be committed.
    pub(crate) loader: Loader,
    /// The end of what the loader has.
    pub(crate) applied: Offset,
    /// The epoch of its registration.
    pub(crate) epoch: Option<i64>,
    pub(crate) unfenced: bool,
    pub(crate) stopping: bool,
    /// Requests that wait for an answer.
    pub(crate) open: BTreeMap<u64, RequestKind>,
    pub(crate) next_beat: Duration,
    /// How often it was told in a row that its registration is not the present one.
    pub(crate) disowned: u32,
    /// ISRs that the request under way asks for.
    pub(crate) proposed: BTreeMap<Place, ProposedIsr>,
    /// Fetches under way, and until when an answer is waited for.
    pub(crate) fetching: BTreeMap<BrokerId, Duration>,
}

/// What a request to the controller is about. There is one of each at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Register,
    Heartbeat,
    AlterPartition,
    AssignDirs,
}

impl Broker {
    pub(crate) fn image(&self) -> &Image {
        self.run.loader.image()
    }

    /// Whether it knows all that was committed before its registration, and so what it has to do.
    pub(crate) fn is_ready(&self) -> bool {
        self.run
            .epoch
            .is_some_and(|epoch| self.run.applied.0 > epoch)
    }

    pub(crate) fn has_in_flight(&self, kind: RequestKind) -> bool {
        self.run.open.values().any(|open| *open == kind)
    }

    pub(crate) fn online_dirs(&self) -> impl Iterator<Item = Uuid> {
        let online = self.dirs.iter().copied();
        online.filter(|id| !self.failed.contains(id))
    }

    /// A replica whose directory is online, and what the broker knows of others.
    pub(crate) fn online(&mut self, place: Place) -> Option<(&mut Hosted, &Cluster)> {
        let hosted = self.replicas.get_mut(&place)?;
        let is_online = !self.failed.contains(&hosted.dir);
        is_online.then_some((hosted, self.run.loader.image().cluster()))
    }
}

/// A replica of a partition: its log, which outlives the broker's process, and its machine.
#[derive(Debug)]
pub(crate) struct Hosted {
    pub(crate) log: MemoryLog,
    pub(crate) dir: Uuid,
    /// None until the broker has heard of the partition since it started.
    pub(crate) running: Option<Running>,
}

/// A replica's machine, and who waits for it.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) replica: Replica,
    pub(crate) settings: Settings,
    /// The state that the metadata has told last.
    pub(crate) told: PartitionEpoch,
    /// Requests to produce that wait for acks=all.
    pub(crate) waiting: BTreeMap<WaiterId, Waiting>,
    /// An ISR that has yet to be asked for.
    pub(crate) proposal: Option<ProposedIsr>,
}

/// A request to produce that waits.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    /// What the client sent.
    pub(crate) batch: RecordBatch,
    /// Where it ends in the log.
    pub(crate) end: Offset,
    /// How long it waits.
    pub(crate) until: Duration,
}
