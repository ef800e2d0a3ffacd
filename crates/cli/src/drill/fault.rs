//! The faults that the drill injects into an embedded cluster.

use clap::ValueEnum;
use klamm_client::BrokerId;
use klamm_server::{EmbeddedCluster, EmbeddedError};

/// What happens to the broker that leads the most partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    /// The broker crashes.
    Kill,
    /// The broker stops responding, but its connections stay open.
    Freeze,
    /// The broker is partitioned from all other nodes, but clients still reach it.
    Isolate,
    /// The broker and the active controller crash together.
    Controller,
}

impl Fault {
    /// The value of `--fault`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Freeze => "freeze",
            Self::Isolate => "isolate",
            Self::Controller => "controller",
        }
    }

    /// Completes the sentence "the broker was ...".
    pub(super) fn participle(self) -> &'static str {
        match self {
            Self::Kill | Self::Controller => "killed",
            Self::Freeze => "frozen",
            Self::Isolate => "isolated",
        }
    }

    /// The names of the fault and of its repair.
    pub(super) fn nouns(self) -> (&'static str, &'static str) {
        match self {
            Self::Kill | Self::Controller => ("kill", "restart"),
            Self::Freeze => ("freeze", "resumption"),
            Self::Isolate => ("isolation", "reconnection"),
        }
    }

    /// Whether clients notice the fault only through their request timeout.
    pub(super) fn hangs_requests(self) -> bool {
        matches!(self, Self::Freeze | Self::Isolate)
    }
}

/// A fault and the nodes that it affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outage {
    pub(super) fault: Fault,
    pub(super) broker: BrokerId,
    /// The active controller, for [`Fault::Controller`].
    pub(super) controller: Option<BrokerId>,
}

impl Outage {
    pub(super) async fn inject(self, cluster: &mut EmbeddedCluster) -> Result<(), EmbeddedError> {
        // The controller goes first, so that it cannot fence the broker.
        if let Some(id) = self.controller {
            cluster.kill_controller_node(id).await?;
        }
        match self.fault {
            Fault::Kill | Fault::Controller => cluster.kill_broker(self.broker).await,
            Fault::Freeze => cluster.pause_broker(self.broker),
            Fault::Isolate => {
                let nodes = cluster.brokers().chain(cluster.controllers());
                let others: Vec<_> = nodes.filter(|(id, _)| *id != self.broker).collect();
                others
                    .into_iter()
                    .try_for_each(|(id, _)| cluster.part(self.broker, id))
            }
        }
    }

    pub(super) async fn repair(self, cluster: &mut EmbeddedCluster) -> Result<(), EmbeddedError> {
        if let Some(id) = self.controller {
            cluster.start_controller_node(id).await?;
        }
        match self.fault {
            Fault::Kill | Fault::Controller => cluster.start_broker(self.broker).await?,
            Fault::Freeze => cluster.resume_broker(self.broker)?,
            Fault::Isolate => cluster.heal_all(),
        }
        Ok(())
    }
}

impl std::fmt::Display for Outage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "broker {} was {}", self.broker, self.fault.participle())?;
        match self.controller {
            Some(id) => write!(f, " together with active controller {id}"),
            None => Ok(()),
        }
    }
}
