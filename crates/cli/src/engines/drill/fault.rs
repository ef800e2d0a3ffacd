//! The faults that the drill injects into an embedded cluster.

use clap::ValueEnum;
use klamm_client::BrokerId;
use klamm_server::{EmbeddedCluster, EmbeddedError};

/// What happens to the broker that leads the most partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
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
    /// Returns the fault's name as written after `--fault`, such as `kill`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Freeze => "freeze",
            Self::Isolate => "isolate",
            Self::Controller => "controller",
        }
    }

    /// Returns the verb that describes the fault in messages, such as "killed" in "broker 1 was
    /// killed".
    pub(crate) fn participle(self) -> &'static str {
        match self {
            Self::Kill | Self::Controller => "killed",
            Self::Freeze => "frozen",
            Self::Isolate => "isolated",
        }
    }

    /// Returns the nouns that messages use for the fault and for the action that ends it, such as
    /// `("kill", "restart")`.
    pub(crate) fn nouns(self) -> (&'static str, &'static str) {
        match self {
            Self::Kill | Self::Controller => ("kill", "restart"),
            Self::Freeze => ("freeze", "resumption"),
            Self::Isolate => ("isolation", "reconnection"),
        }
    }

    /// Whether the fault makes client requests hang until they time out.
    pub(crate) fn hangs_requests(self) -> bool {
        matches!(self, Self::Freeze | Self::Isolate)
    }
}

/// A fault and the nodes that it affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    pub(crate) fault: Fault,
    pub(crate) broker: BrokerId,
    /// The active controller that is killed together with the broker. Set only for
    /// [`Fault::Controller`].
    pub(crate) controller: Option<BrokerId>,
}

impl Outage {
    pub(crate) async fn inject(self, cluster: &mut EmbeddedCluster) -> Result<(), EmbeddedError> {
        // The controller goes first, so that it cannot fence the broker.
        if let Some(id) = self.controller {
            cluster.kill_controller_node(id).await?;
        }
        match self.fault {
            Fault::Kill | Fault::Controller => cluster.kill_broker(self.broker).await,
            Fault::Freeze => cluster.pause_broker(self.broker),
            Fault::Isolate => cluster.isolate(self.broker),
        }
    }

    pub(crate) async fn repair(self, cluster: &mut EmbeddedCluster) -> Result<(), EmbeddedError> {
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
