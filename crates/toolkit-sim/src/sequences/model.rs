//! Records who has changed each partition, and which drains are really open.
//!
//! The model reads no file of the toolkit. It sees the cluster, the start and the end of each
//! command, and what the command prints.
//!
//! A drain is open from its start until an operator begins to restore its broker, on any host. A
//! refusal is open from the end of the command that has printed it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use klamm_client::TopicPartition;
use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use super::failure::{Breach, Failure, FailureKind};
use super::script::{Command, File};
use crate::checker::Targets;
use crate::cluster::{Cluster, Partition};
use crate::report::Milestone;
use crate::scenario::Host;

/// A command need not see a change that is this recent. It is the time between its last read and
/// its request.
pub(super) const OBSERVATION_TIME: Duration = Duration::from_secs(1);

/// A broker has its share of the preferred leaders at this percentage of an even share.
const SHARE_PERCENT: f64 = 80.0;

#[derive(Clone)]
pub(super) struct SharedModel(Arc<Mutex<Model>>);

/// Tells the model about the requests of one process.
#[derive(Clone)]
pub(crate) struct Witness {
    model: SharedModel,
    process: ProcessId,
}

pub(super) struct Model {
    /// The last observed state of each partition.
    pub(super) placements: BTreeMap<Place, Placement>,
    /// The partitions with which the cluster began.
    pub(super) original: BTreeSet<Place>,
    pub(super) changes: Vec<Change>,
    pub(super) processes: Vec<Process>,
    pub(super) open_drains: Vec<OpenDrain>,
    /// The most partitions that a restore can have a reason to give to each broker.
    pub(super) most_preferred: BTreeMap<BrokerId, usize>,
    /// The brokers that have had a defect, or that any command has refused.
    pub(super) suspects: BTreeSet<BrokerId>,
    failures: Vec<Failure>,
}

/// An index into [`Model::processes`].
pub(super) type ProcessId = usize;

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) replicas: Vec<BrokerId>,
    pub(super) leader: Option<BrokerId>,
    pub(super) is_reassigning: bool,
}

pub(super) struct Change {
    pub(super) at: Duration,
    /// There is none for a change that Kafka has made by itself.
    pub(super) author: Option<ProcessId>,
    pub(super) place: Place,
    /// A new partition has had no replicas.
    pub(super) before: Placement,
    pub(super) after: Placement,
}

pub(super) struct Process {
    pub(super) host: Host,
    pub(super) command: Command,
    pub(super) started_at: Duration,
    /// When the command first read the cluster. It takes any earlier change for a given.
    pub(super) first_read_at: Option<Duration>,
    pub(super) end: Option<End>,
    /// The partitions at the start.
    pub(super) found: BTreeMap<Place, Placement>,
    /// The brokers that lacked their share at the start, and so may have appeared drained.
    pub(super) found_behind: BTreeSet<BrokerId>,
}

#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) at: Duration,
    pub(super) has_succeeded: bool,
}

/// What a command has printed, and what its operator has passed to it.
#[derive(Default)]
pub(super) struct Transcript {
    /// The brokers that it has put last, each with the kind of file that it has named.
    pub(super) refused: BTreeMap<BrokerId, File>,
    /// The brokers that it has named as lacking leaders, or as unable to take any.
    pub(super) left_out: BTreeSet<BrokerId>,
    /// Whether it has said that it leaves some topics as they are.
    pub(super) omits_topics: bool,
    /// The partitions that it has reported as skipped.
    pub(super) skipped: BTreeSet<TopicPartition>,
    /// The reassignment file.
    pub(super) targets: Targets,
    /// The new leader of a transfer.
    pub(super) transferee: Option<BrokerId>,
}

pub(super) struct OpenDrain {
    pub(super) broker: BrokerId,
    pub(super) cause: Cause,
    pub(super) author: ProcessId,
    /// When the broker was first in no list. This is reset if it becomes preferred anywhere, because
    /// it may then have its share again.
    pub(super) complete_since: Option<Duration>,
    /// Whether the operator's state directory on the author's host has its default file.
    pub(super) has_default_file: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Drain,
    Refusal,
}

impl SharedModel {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let mut model = Model {
            placements: BTreeMap::new(),
            original: cluster.partitions.keys().copied().collect(),
            changes: Vec::new(),
            processes: Vec::new(),
            open_drains: Vec::new(),
            most_preferred: BTreeMap::new(),
            suspects: BTreeSet::new(),
            failures: Vec::new(),
        };
        model.observe(cluster);
        Self(Arc::new(Mutex::new(model)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Model> {
        self.0.try_lock().expect("no lock is taken twice")
    }

    pub(super) fn witness(&self, process: ProcessId) -> Witness {
        Witness {
            model: self.clone(),
            process,
        }
    }
}

impl Witness {
    /// Judges the request that the controller has just committed.
    pub(crate) fn note_request(&self, cluster: &mut Cluster, sent_at: Duration) {
        let mut model = self.model.lock();
        let changes = model.find_changes(cluster, Some(self.process));

        for change in &changes {
            model.check_promotion(cluster, change, sent_at);
        }
        model.record(changes);
    }
}

impl Model {
    /// Records the changes that Kafka has made by itself.
    pub(super) fn observe(&mut self, cluster: &Cluster) {
        let changes = self.find_changes(cluster, None);
        self.record(changes);
    }

    pub(super) fn begin(&mut self, cluster: &Cluster, host: Host, command: Command) -> ProcessId {
        let id = self.processes.len();
        let brokers = (1..=cluster.spec.brokers).map(BrokerId);
        self.processes.push(Process {
            host,
            command,
            started_at: cluster.now,
            first_read_at: None,
            end: None,
            found: self.placements.clone(),
            found_behind: brokers.filter(|&broker| self.is_behind(broker)).collect(),
        });

        match command {
            Command::Restore(broker, _) => self.open_drains.retain(|drain| drain.broker != broker),
            Command::Drain(broker, file) => self.open(broker, Cause::Drain, id, file),
            _ => {}
        }
        id
    }

    pub(super) fn end(
        &mut self,
        cluster: &mut Cluster,
        id: ProcessId,
        has_succeeded: bool,
        transcript: &Transcript,
    ) {
        let at = cluster.now;
        self.processes[id].end = Some(End { at, has_succeeded });

        if let Command::Drain(broker, _) = self.processes[id].command
            && has_succeeded
        {
            self.complete(broker, id, at);
        }
        for (&broker, &file) in &transcript.refused {
            self.suspects.insert(broker);
            self.open(broker, Cause::Refusal, id, file);
            self.complete(broker, id, at);
        }

        if has_succeeded {
            self.check_goal(cluster, id, transcript);
        }
        self.check_load(cluster, id);
    }

    pub(super) fn lose_files(&mut self, host: Host) {
        for drain in &mut self.open_drains {
            drain.has_default_file &= self.processes[drain.author].host != host;
        }
    }

    pub(super) fn take_failures(&mut self) -> Vec<Failure> {
        std::mem::take(&mut self.failures)
    }

    /// Records that process `id` has failed a check, unless there is no `finding`.
    pub(super) fn judge(
        &mut self,
        cluster: &mut Cluster,
        id: ProcessId,
        finding: Option<(Breach, String)>,
    ) {
        if let Some((breach, detail)) = finding {
            let process = &self.processes[id];
            let detail = format!("{} on host {:?} {detail}", process.command, process.host);
            self.fail(cluster, (process.command.into(), breach), detail);
        }
    }

    pub(super) fn fail(&mut self, cluster: &mut Cluster, kind: FailureKind, detail: String) {
        cluster.trace(format_args!("the model finds {kind:?}: {detail}"));
        let at = cluster.now;
        self.failures.push(Failure { kind, at, detail });
    }

    /// Iterates over the changes that process `id` has not made, and may not have seen at its start.
    pub(super) fn changes_beside(&self, id: ProcessId) -> impl Iterator<Item = &Change> {
        let started_at = self.processes[id].started_at;
        let changes = self.changes.iter().rev();
        changes
            .take_while(move |change| change.at + OBSERVATION_TIME >= started_at)
            .filter(move |change| change.author != Some(id))
    }

    /// Iterates over the other processes that have run at the same time as process `id`.
    pub(super) fn processes_beside(
        &self,
        id: ProcessId,
    ) -> impl Iterator<Item = (ProcessId, &Process)> {
        let started_at = self.processes[id].started_at;
        let processes = self.processes.iter().enumerate();
        processes.filter(move |(other, process)| {
            *other != id && process.end.is_none_or(|end| end.at >= started_at)
        })
    }

    /// Returns the command that has made `change`, unless Kafka has made it.
    pub(super) fn command_of(&self, change: &Change) -> Option<Command> {
        change.author.map(|id| self.processes[id].command)
    }

    pub(super) fn count_preferred(&self, broker: BrokerId) -> usize {
        count_preferred(self.placements.values(), broker)
    }

    pub(super) fn even_share(&self, broker: BrokerId) -> f64 {
        even_share(self.placements.values(), broker)
    }

    /// Whether a broker lacks its share, in the whole cluster or in the original partitions.
    fn is_behind(&self, broker: BrokerId) -> bool {
        let original = self.original.iter().map(|place| &self.placements[place]);
        lacks_share(
            count_preferred(original.clone(), broker),
            even_share(original, broker),
        ) || lacks_share(self.count_preferred(broker), self.even_share(broker))
    }

    /// A drain is not open if it has overlapped a restore of its broker, because either may have won.
    fn open(&mut self, broker: BrokerId, cause: Cause, author: ProcessId, file: File) {
        let is_restore = |command| matches!(command, Command::Restore(id, _) if id == broker);
        if self
            .processes_beside(author)
            .any(|(_, process)| is_restore(process.command))
        {
            return;
        }

        self.open_drains.push(OpenDrain {
            broker,
            cause,
            author,
            complete_since: None,
            has_default_file: file == File::Default && self.processes[author].is_operators(),
        });
    }

    fn complete(&mut self, broker: BrokerId, author: ProcessId, now: Duration) {
        let found = self.processes[author].found.keys();
        if count_preferred(found.map(|place| &self.placements[place]), broker) > 0 {
            return;
        }

        for drain in &mut self.open_drains {
            if drain.broker == broker && drain.author == author {
                drain.complete_since = Some(now);
            }
        }
    }

    fn find_changes(&self, cluster: &Cluster, author: Option<ProcessId>) -> Vec<Change> {
        let mut changes = Vec::new();
        for (&place, partition) in &cluster.partitions {
            let known = self.placements.get(&place);
            if known.is_some_and(|known| known.describes(partition)) {
                continue;
            }

            changes.push(Change {
                at: cluster.now,
                author,
                place,
                before: known.cloned().unwrap_or_default(),
                after: Placement::of(partition),
            });
        }
        changes
    }

    fn record(&mut self, changes: Vec<Change>) {
        for change in changes {
            self.placements.insert(change.place, change.after.clone());
            if let Some(broker) = change.promoted() {
                self.note_promotion(&change, broker);
            }
            self.changes.push(change);
        }
    }

    fn note_promotion(&mut self, change: &Change, broker: BrokerId) {
        let command = self.command_of(change);
        if command.is_some() {
            for drain in &mut self.open_drains {
                drain.complete_since = drain.complete_since.filter(|_| drain.broker != broker);
            }
        }

        // A restore returns what a broker had in the recorded partitions. What the broker gains in
        // later partitions, or from a refused broker, comes on top of that.
        let replaced = change.before.replicas.first();
        let replaces_suspect = replaced.is_some_and(|id| self.suspects.contains(id));
        let is_return = command.and_then(returned_broker) == Some(broker);
        if is_return && !replaces_suspect {
            return;
        }

        let count = self.count_preferred(broker);
        let is_extra = replaces_suspect || !self.original.contains(&change.place);
        let most = self.most_preferred.entry(broker).or_default();
        *most = count.max(*most + usize::from(is_extra));
    }
}

impl Placement {
    fn of(partition: &Partition) -> Self {
        Self {
            replicas: partition.state.replicas().to_vec(),
            leader: partition.state.leader().known(),
            is_reassigning: partition.state.is_reassigning(),
        }
    }

    fn describes(&self, partition: &Partition) -> bool {
        self.replicas[..] == partition.state.replicas()[..]
            && self.leader == partition.state.leader().known()
            && self.is_reassigning == partition.state.is_reassigning()
    }

    pub(super) fn prefers(&self, broker: BrokerId) -> bool {
        self.replicas.first() == Some(&broker)
    }

    fn position(&self, broker: BrokerId) -> Option<usize> {
        self.replicas.iter().position(|&id| id == broker)
    }
}

impl Change {
    /// Returns the broker that has become the preferred leader.
    pub(super) fn promoted(&self) -> Option<BrokerId> {
        let first = self.after.replicas.first().copied();
        first.filter(|&broker| !self.before.prefers(broker))
    }

    /// Whether `broker` has stopped being the preferred leader.
    pub(super) fn displaces(&self, broker: BrokerId) -> bool {
        self.before.prefers(broker) && !self.after.prefers(broker)
    }

    /// Whether `broker` has moved towards the end of the list.
    pub(super) fn moves_back(&self, broker: BrokerId) -> bool {
        let positions = self
            .before
            .position(broker)
            .zip(self.after.position(broker));
        positions.is_some_and(|(before, after)| before < after)
    }
}

impl Process {
    /// Whether the command uses the operator's default files. Each unit has its own state directory.
    pub(super) fn is_operators(&self) -> bool {
        !matches!(
            self.command,
            Command::DrainHook(_) | Command::RestoreHook(_) | Command::Timer
        )
    }
}

/// Returns the broker to which `command` gives back the partitions that preferred it.
pub(super) fn returned_broker(command: Command) -> Option<BrokerId> {
    match command {
        Command::Restore(broker, _)
        | Command::DrainHook(broker)
        | Command::RestoreHook(broker)
        | Command::Roll(broker, _) => Some(broker),
        _ => None,
    }
}

/// Returns the broker whose leaders `command` gives to the others.
pub(super) fn emptied_broker(command: Command) -> Option<BrokerId> {
    match command {
        Command::Drain(broker, _) | Command::DrainHook(broker) | Command::Roll(broker, _) => {
            Some(broker)
        }
        _ => None,
    }
}

pub(super) fn lacks_share(count: usize, share: f64) -> bool {
    (count as f64) < share * SHARE_PERCENT / 100.0
}

/// Counts a check, to show what the runs have covered.
pub(super) fn count_check(cluster: &mut Cluster, name: &'static str) {
    cluster.reach(Milestone::SequenceCheck(name));
}

fn count_preferred<'a>(placements: impl Iterator<Item = &'a Placement>, broker: BrokerId) -> usize {
    placements.filter(|found| found.prefers(broker)).count()
}

/// Returns how many partitions would prefer `broker`, if each replica were first equally often.
fn even_share<'a>(placements: impl Iterator<Item = &'a Placement>, broker: BrokerId) -> f64 {
    placements
        .filter(|found| found.replicas.contains(&broker))
        .map(|found| 1.0 / found.replicas.len() as f64)
        .sum()
}
