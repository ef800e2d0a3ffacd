//! Validates and applies a voter change.

use std::collections::BTreeMap;
use std::path::Path;

use klamm_client::{
    Admin, BrokerId, ErrorCode, QuorumDescription, QuorumReplica, ServerAddress, SmallString, Uuid,
};
use klamm_plan::{Finding, Quorum};
use klamm_server::format::{DirectoryState, inspect};
use klamm_server::settings::NodeSettings;
use thiserror::Error;

use crate::ui::errors::Problem;
use crate::ui::output::Output;

/// A change of the voter set.
pub(super) enum Change {
    Add {
        id: BrokerId,
        directory_id: Uuid,
        endpoints: BTreeMap<SmallString, ServerAddress>,
    },
    Remove {
        id: BrokerId,
        unregister: bool,
    },
}

/// Why the client-side safety check refuses to add or remove a voter.
#[derive(Debug, Error)]
pub(super) enum Refusal {
    #[error("the quorum is static: controller.quorum.voters defines its voters")]
    StaticQuorum,
    #[error("node {0} is not a voter")]
    NotVoter(BrokerId),
    #[error("controller {0} is the only voter")]
    LastVoter(BrokerId),
    #[error("controller {0} is already a voter, with a different directory id")]
    OtherDirectory(BrokerId),
    #[error("controller {0} with directory id {1} is not a caught-up observer of this quorum")]
    NotCaughtUp(BrokerId, Uuid),
    #[error("another running broker or controller also has node.id {0}")]
    DuplicateId(BrokerId),
    #[error("the change would leave {0}")]
    NoMajority(Finding),
}

impl Refusal {
    /// Whether waiting can help: the refused voter change may become safe once lagging controllers
    /// catch up.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::NotCaughtUp(..) | Self::NoMajority(_))
    }

    pub(super) fn into_problem(self) -> Problem {
        let problem = Problem::failure("refused to change the voters").because(self.to_string());
        problem.next(match self {
            Self::StaticQuorum => "upgrade kraft.version to 1; see docs/nodes/quorum.md",
            Self::NotVoter(_) => "list the voters with 'klamm quorum status'",
            Self::LastVoter(_) => "add another voter first",
            Self::OtherDirectory(_) => {
                "if its disk was replaced, run 'klamm quorum remove' first; otherwise change node.id"
            }
            Self::NotCaughtUp(..) => {
                "start the controller and use --wait; if it is running, check its log and cluster id"
            }
            Self::DuplicateId(_) => "give the new controller an unused node.id, and format it again",
            Self::NoMajority(_) => "restart or remove the lagging voters first, or use --wait",
        })
    }
}

impl Change {
    /// Creates the change that adds the controller with the properties file `config`.
    pub(super) fn add(config: &Path, out: &Output) -> Result<Self, Problem> {
        let node = crate::engines::node::read_settings(config, out)?;
        let unusable = |cause: String| {
            Problem::misuse(format!("{} cannot be used", config.display())).because(cause)
        };
        if !node.is_controller() {
            return Err(unusable("process.roles does not include controller".into())
                .next("pass the new controller's properties file"));
        }
        let mut endpoints = BTreeMap::new();
        for listener in &node.controller_listeners {
            let (Some(host), port @ 1..) = (&listener.advertised_host, listener.advertised_port)
            else {
                return Err(
                    unusable(format!("listener {} has no host or port", listener.name))
                        .next("add the listener to advertised.listeners"),
                );
            };
            endpoints.insert(
                listener.name.as_str().into(),
                ServerAddress::new(host, port),
            );
        }
        let directory_id = metadata_directory_id(&node).map_err(|cause| {
            unusable(format!("{}: {cause}", node.metadata_log_dir.display()))
                .next("format and start the new controller, and run this command on its host")
        })?;
        Ok(Self::Add {
            id: node.id,
            directory_id,
            endpoints,
        })
    }

    /// The controller that is added or removed.
    pub(super) fn id(&self) -> BrokerId {
        let (Self::Add { id, .. } | Self::Remove { id, .. }) = self;
        *id
    }

    /// Checks that the change is safe, and returns the resulting quorum.
    pub(super) fn check(&self, quorum: &QuorumDescription) -> Result<Quorum, Refusal> {
        if quorum
            .voters
            .iter()
            .any(|voter| voter.directory_id.is_none())
        {
            return Err(Refusal::StaticQuorum);
        }
        let id = self.id();
        let mut after = Quorum::from(quorum);
        match (self, self.voter_directory(quorum)) {
            (
                Self::Remove {
                    unregister: false, ..
                },
                None,
            ) => return Err(Refusal::NotVoter(id)),
            _ if self.is_in_effect(quorum) => return Ok(after),
            (Self::Add { .. }, Some(_)) => return Err(Refusal::OtherDirectory(id)),
            (&Self::Add { directory_id, .. }, None) => {
                let is_ready = |observer: &QuorumReplica| {
                    (observer.id, observer.directory_id) == (id, Some(directory_id))
                        && quorum.is_caught_up(observer)
                };
                if !quorum.observers.iter().any(is_ready) {
                    return Err(Refusal::NotCaughtUp(id, directory_id));
                }
                // The broker and controller of a combined node share one metadata directory.
                let is_duplicate = |observer: &QuorumReplica| {
                    observer.id == id
                        && observer.directory_id != Some(directory_id)
                        && quorum.is_caught_up(observer)
                };
                if quorum.observers.iter().any(is_duplicate) {
                    return Err(Refusal::DuplicateId(id));
                }
                after.voters.insert(id);
                after.caught_up.insert(id);
            }
            (Self::Remove { .. }, _) if after.voters.len() == 1 => {
                return Err(Refusal::LastVoter(id));
            }
            (Self::Remove { .. }, _) => {
                after.voters.remove(&id);
                after.caught_up.remove(&id);
            }
        }
        after.require_majority().map_err(Refusal::NoMajority)?;
        Ok(after)
    }

    /// Whether the voter set already reflects the change.
    pub(super) fn is_in_effect(&self, quorum: &QuorumDescription) -> bool {
        match *self {
            Self::Add { directory_id, .. } => self.voter_directory(quorum) == Some(directory_id),
            Self::Remove { .. } => self.voter_directory(quorum).is_none(),
        }
    }

    /// Applies a change that has passed [`Change::check`] against `quorum`.
    pub(super) async fn apply(
        &self,
        admin: &Admin,
        quorum: &QuorumDescription,
    ) -> Result<(), Problem> {
        let id = self.id();
        let result = match (self, self.voter_directory(quorum)) {
            (
                Self::Add {
                    directory_id,
                    endpoints,
                    ..
                },
                None,
            ) => admin.add_raft_voter(id, *directory_id, endpoints).await,
            (Self::Remove { .. }, Some(directory_id)) => {
                admin.remove_raft_voter(id, directory_id).await
            }
            _ => Ok(()),
        };
        if let Err(error) = result {
            // A retry gets these errors if the first attempt committed and its response was lost.
            let may_be_retry = matches!(
                error.code(),
                Some(ErrorCode::DUPLICATE_VOTER | ErrorCode::VOTER_NOT_FOUND)
            );
            if !(may_be_retry && self.is_in_effect(&super::observe(admin).await?)) {
                return Err(Problem::failure("failed to change the voters")
                    .because(error.to_string())
                    .next("run 'klamm quorum status': a change that timed out may still commit"));
            }
        }
        if let Self::Remove {
            unregister: true, ..
        } = self
        {
            admin.unregister_controller(id).await.map_err(|error| {
                Problem::failure(if self.is_in_effect(quorum) {
                    format!("failed to unregister controller {id}; the voters are unchanged")
                } else {
                    format!("removed voter {id}, but failed to unregister it")
                })
                .because(error.to_string())
            })?;
        }
        Ok(())
    }

    /// Returns the controller's directory id in the current voter set, or `None` if none is listed.
    fn voter_directory(&self, quorum: &QuorumDescription) -> Option<Uuid> {
        quorum
            .voters
            .iter()
            .find(|voter| voter.id == self.id())?
            .directory_id
    }
}

fn metadata_directory_id(node: &NodeSettings) -> Result<Uuid, String> {
    let directory = inspect(node)
        .into_iter()
        .find(|directory| directory.path == node.metadata_log_dir);
    match directory.map(|directory| directory.state) {
        Some(DirectoryState::Formatted(meta)) => meta
            .directory_id
            .ok_or_else(|| "meta.properties has no directory.id".into()),
        Some(DirectoryState::Unusable(error)) => Err(error.to_string()),
        Some(DirectoryState::Unreadable(error)) => Err(error.to_string()),
        _ => Err("the directory is not formatted".into()),
    }
}
