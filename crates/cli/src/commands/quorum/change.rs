//! Validates and applies a voter change.

use std::collections::BTreeMap;
use std::path::Path;

use klamm_client::{
    Admin, BrokerId, ClientError, ErrorCode, QuorumDescription, QuorumReplica, ServerAddress,
    SmallString, Uuid,
};
use klamm_plan::{Finding, Quorum, VoterFault, VoterFaultKind};
use klamm_server::format::{DirectoryState, inspect};
use klamm_server::settings::NodeSettings;
use thiserror::Error;

use super::observation::{Observation, REPAIR_VOTER, confirm};
use crate::ui::command;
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
    #[error("controller {} could not vote: {}", .0, .1.reason)]
    CannotVote(BrokerId, VoterFault),
    #[error("the resulting voters could not elect a leader\n{}", .0.join("\n"))]
    NoElection(Vec<String>),
}

impl Refusal {
    /// Whether waiting can help: lagging controllers may catch up, and a starting one fetches before
    /// it opens its listener.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::NotCaughtUp(..) | Self::NoMajority(_) | Self::NoElection(_) => true,
            Self::CannotVote(_, fault) => fault.kind != VoterFaultKind::WrongAddress,
            _ => false,
        }
    }

    pub(super) fn into_problem(self) -> Problem {
        let mut problem =
            Problem::failure("refused to change the voters").because(self.to_string());
        let replaced = match &self {
            Self::OtherDirectory(id) => Some(*id),
            Self::CannotVote(_, fault) => fault.predecessor,
            _ => None,
        };
        if let Some(id) = replaced {
            problem = problem.commands(vec![command::klamm(&format!("quorum remove {id}"))]);
        }

        problem.next(match self {
            Self::StaticQuorum => "upgrade kraft.version to 1; see docs/nodes/quorum.md",
            Self::NotVoter(_) => "list the voters with 'klamm quorum status'",
            Self::LastVoter(_) => "add another voter first",
            Self::OtherDirectory(_) => {
                "change node.id, unless its disk was replaced. In that case, remove it first:"
            }
            Self::NotCaughtUp(..) => {
                "start the controller and use --wait; if it is running, check its log and cluster id"
            }
            Self::DuplicateId(_) => "give the new controller an unused node.id, and format it again",
            Self::NoMajority(_) => "restart or remove the lagging voters first, or use --wait",
            Self::CannotVote(..) if replaced.is_some() => {
                "correct its advertised.listeners, unless it replaces that voter. In that case, \
                 remove the voter first:"
            }
            Self::CannotVote(..) | Self::NoElection(_) => REPAIR_VOTER,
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

    /// The controller that is added, and its endpoints.
    pub(super) fn added(&self) -> Option<(BrokerId, &BTreeMap<SmallString, ServerAddress>)> {
        match self {
            Self::Add { id, endpoints, .. } => Some((*id, endpoints)),
            Self::Remove { .. } => None,
        }
    }

    /// The controller that is removed.
    pub(super) fn removed(&self) -> Option<BrokerId> {
        matches!(self, Self::Remove { .. }).then(|| self.id())
    }

    /// Checks that the change is safe, and returns the resulting quorum. Its caught-up voters are
    /// only those that can vote.
    pub(super) fn check(&self, observed: &Observation) -> Result<Quorum, Refusal> {
        let mut after = self.resulting_voters(&observed.quorum)?;
        let is_in_effect = self.is_in_effect(&observed.quorum);
        after
            .caught_up
            .retain(|&id| observed.proven_fault(id).is_none());
        if is_in_effect {
            return Ok(after);
        }

        if let Some((id, _)) = self.added()
            && let Some(fault) = observed.proven_fault(id)
        {
            return Err(Refusal::CannotVote(id, fault.clone()));
        }
        if after.require_majority().is_err() {
            return Err(Refusal::NoElection(
                observed.describe_faults(self.removed()),
            ));
        }
        Ok(after)
    }

    /// Checks what DescribeQuorum alone shows.
    fn resulting_voters(&self, quorum: &QuorumDescription) -> Result<Quorum, Refusal> {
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
            if !(may_be_retry && self.is_in_effect(&confirm(admin).await?)) {
                return Err(self.failure(&error));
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

    fn failure(&self, error: &ClientError) -> Problem {
        const STATUS: &str = "run 'klamm quorum status': a change that timed out may still commit";
        let problem = Problem::failure("failed to change the voters");
        let cause = error.to_string();

        // The leader also reports a failed connection to the new voter as a timeout.
        let has_timed_out = matches!(error, ClientError::GaveUp { .. })
            || error.code() == Some(ErrorCode::REQUEST_TIMED_OUT);
        let Some((id, endpoints)) = self.added().filter(|_| has_timed_out) else {
            return problem.because(cause).next(STATUS);
        };

        let addresses: Vec<_> = endpoints.values().map(ToString::to_string).collect();
        let (cause, _advice) = cause.split_once("; increase ").unwrap_or((&cause, ""));
        problem.because(cause).next(format!(
            "check that the quorum leader can connect to controller {id} at {}. Then {STATUS}",
            addresses.join(" and ")
        ))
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
