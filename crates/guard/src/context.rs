//! Applies the safety rules to one observation.

use std::time::Duration;

use klamm_metadata::BrokerEpoch;
use klamm_protocol::BrokerId;

use crate::evidence::MAX_AGE;
use crate::safety::{Membership, PeerHealth};
use crate::{Directory, Fault, Observation, Refusal, Settings};

/// The age up to which an idle guard's metadata counts as current.
const MAX_IDLE_AGE: Duration = Duration::from_secs(3);

/// What the rules of an armed guard can read.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) seen: &'a Observation,
    pub(crate) epoch: BrokerEpoch,
    pub(crate) peers: &'a PeerHealth,
    /// When the other voters were last known to form a caught-up majority.
    pub(crate) majority_at: Option<Duration>,
}

impl<'a> Context<'a> {
    /// The broker's registration, if the metadata is at least as recent as `time`.
    pub(crate) fn membership_since(&self, time: Duration) -> Option<Membership<'a>> {
        let image = &*self.seen.metadata_since(time)?.image;
        let broker = image.cluster().broker(self.settings.broker);
        Some(Membership {
            settings: self.settings,
            image,
            broker: broker.filter(|it| it.epoch == self.epoch)?,
        })
    }

    /// The broker's registration, if the metadata is recent enough to act on.
    pub(crate) fn current_membership(&self) -> Option<Membership<'a>> {
        self.membership_since(self.seen.ago(MAX_AGE))
    }

    /// Checks that the guard can take every action that `fault` needs.
    pub(crate) fn check_means(&self, fault: Fault) -> Result<(), Refusal> {
        first(self.missing_means(fault))
    }

    /// Checks that the controller quorum has been able to spare this node at `time` or later.
    pub(crate) fn check_quorum(&self, time: Duration) -> Result<(), Refusal> {
        match !self.settings.is_controller || self.majority_at >= Some(time) {
            true => Ok(()),
            false => Err(Refusal::NoMajority),
        }
    }

    /// Checks that the cluster can spare the broker, on recent reads from `since` or later.
    pub(crate) fn check_removal(&self, fault: Fault, since: Duration) -> Result<(), Refusal> {
        let since = since.max(self.seen.ago(MAX_AGE));
        let membership = self.membership_since(since);
        let membership = membership.ok_or(Refusal::StaleMetadata)?;
        let is_healthy = |id| self.peers.is_healthy(self.seen, id, since);
        first(self.objections(fault, membership, &self.working(membership), is_healthy))
    }

    /// Every rule that would prevent a failover. For a hung disk, that is for any log directory.
    pub(crate) fn obstacles(
        &self,
        fault: Fault,
        is_healthy: impl Fn(BrokerId) -> bool,
    ) -> Vec<Refusal> {
        let recently = self.seen.ago(MAX_IDLE_AGE);
        let mut obstacles = self.missing_means(fault);
        let Some(membership) = self.membership_since(recently) else {
            obstacles.push(Refusal::StaleMetadata);
            return obstacles;
        };
        // Every fault of a combined node also takes its voter, and fencing needs a controller.
        obstacles.extend(self.check_quorum(recently).err());
        let directories = self.seen.directories.iter();
        let online = Vec::from_iter(directories.filter(|it| membership.is_online(it)));
        // With two or more directories, each one works while another is hung.
        let working = if online.len() > 1 { &online[..] } else { &[] };
        obstacles.extend(self.objections(fault, membership, working, is_healthy));
        obstacles
    }

    /// The log directories that still complete writes.
    pub(crate) fn working(&self, membership: Membership<'_>) -> Vec<&'a Directory> {
        let is_stalled = |since| self.seen.age(since) >= self.settings.timeout / 2;
        let directories = self.seen.directories.iter();
        directories
            .filter(|it| membership.is_online(it) && !it.pending_since.is_some_and(is_stalled))
            .collect()
    }

    fn missing_means(&self, fault: Fault) -> Vec<Refusal> {
        let process = &self.seen.process;
        let reset = process.reset_error.clone().map(Refusal::CannotReset);
        let pause = process.pause_error.clone().map(Refusal::CannotPause);
        match fault {
            Fault::Exit => Vec::new(),
            Fault::Freeze => Vec::from_iter(reset),
            Fault::HungDisk => reset.into_iter().chain(pause).collect(),
        }
    }

    /// The reasons why the cluster cannot spare the broker.
    fn objections(
        &self,
        fault: Fault,
        membership: Membership<'_>,
        working: &[&Directory],
        is_healthy: impl Fn(BrokerId) -> bool,
    ) -> Vec<Refusal> {
        match fault {
            _ if membership.broker.in_controlled_shutdown => vec![Refusal::ShuttingDown],
            Fault::Exit => membership.exit_objections(is_healthy),
            Fault::Freeze => membership.freeze_objections(is_healthy),
            Fault::HungDisk => {
                let directories = &self.seen.directories;
                let pending = directories.iter().filter_map(|it| it.pending_since);
                let stalled_for = self.seen.age(pending.min().unwrap_or(self.seen.now));
                let mut objections = Vec::from_iter(membership.check_probed(directories).err());
                objections.extend(membership.hung_disk_objections(
                    working,
                    stalled_for,
                    is_healthy,
                ));
                objections
            }
        }
    }
}

fn first(refusals: Vec<Refusal>) -> Result<(), Refusal> {
    refusals.into_iter().next().map_or(Ok(()), Err)
}
