//! Reads the quorum, and the evidence about whether its voters can elect a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::leadership::{confirm_quorum, separate_quorums, voter_faults};
use klamm_client::{Admin, BrokerId, ClientError, ErrorCode, QuorumDescription, ServerAddress};
use klamm_plan::{VoterFault, VoterFaultKind};
use tokio::time::Instant;

use super::change::Change;
use crate::connect::client_problem;
use crate::ui::errors::Problem;
use crate::ui::names::name_nodes;
use crate::ui::output::Output;

/// The next step for a controller that is caught up, but cannot vote.
pub(super) const REPAIR_VOTER: &str = "correct its advertised.listeners, its listener or its \
    certificate. Restart one controller at a time, while the others are caught up";

/// The quorum is read again after probes that took longer than this.
const MAX_PROBE_TIME: Duration = Duration::from_secs(1);

pub(super) struct Observation {
    pub(super) quorum: QuorumDescription,
    /// The faults of the caught-up voters, and of the controller that is to be added.
    faults: BTreeMap<BrokerId, VoterFault>,
}

impl Observation {
    /// Fails if the bootstrap controllers lead separate quorums.
    pub(super) async fn read(admin: &Admin, change: Option<&Change>) -> Result<Self, Problem> {
        let mut quorum = confirm(admin).await?;

        let started = Instant::now();
        let added = change.and_then(Change::added);
        let (faults, separate) =
            tokio::join!(voter_faults(admin, &quorum, added), separate_quorums(admin));
        if !separate.is_empty() {
            return Err(separation_problem(&separate));
        }

        // A voter may have failed while a probe waited for a firewall.
        if started.elapsed() > MAX_PROBE_TIME {
            quorum = confirm(admin).await?;
        }
        Ok(Self { quorum, faults })
    }

    /// Returns the reason why a controller does not count as a voter, although it is caught up.
    pub(super) fn proven_fault(&self, id: BrokerId) -> Option<&VoterFault> {
        self.faults.get(&id).filter(|fault| fault.is_proven())
    }

    /// Returns a sentence for each proven fault, except that of the `removed` voter.
    pub(super) fn describe_faults(&self, removed: Option<BrokerId>) -> Vec<String> {
        self.faults_except(removed)
            .filter(|(_, fault)| fault.is_proven())
            .map(|(id, fault)| format!("controller {id} cannot vote: {}", fault.reason))
            .collect()
    }

    /// Names the voters that count although their probes have failed.
    pub(super) fn warn_of_unverified(&self, out: &Output, removed: Option<BrokerId>) {
        let mut firewalled = BTreeSet::new();
        for (id, fault) in self.faults_except(removed) {
            if fault.kind == VoterFaultKind::Firewalled {
                firewalled.insert(id);
            } else if !fault.is_proven() {
                let reason = &fault.reason;
                out.warn(&format!(
                    "not verified that controller {id} can vote: {reason}"
                ));
            }
        }

        if !firewalled.is_empty() {
            out.warn(&format!(
                "not verified that {} can vote: this host cannot connect to a controller listener \
                 of any voter, probably because of a firewall",
                name_nodes("controller", &firewalled)
            ));
        }
    }

    fn faults_except(
        &self,
        removed: Option<BrokerId>,
    ) -> impl Iterator<Item = (BrokerId, &VoterFault)> {
        self.faults
            .iter()
            .map(|(&id, fault)| (id, fault))
            .filter(move |&(id, _)| Some(id) != removed)
    }
}

pub(super) async fn confirm(admin: &Admin) -> Result<QuorumDescription, Problem> {
    let quorum = confirm_quorum(admin).await;
    quorum.map_err(|error| describe_problem(&error))
}

fn separation_problem(quorums: &BTreeMap<ServerAddress, QuorumDescription>) -> Problem {
    let mut lines = Vec::new();
    for (server, quorum) in quorums {
        let ids = quorum.voters.iter().map(|voter| voter.id).collect();
        let voters = name_nodes("controller", &ids);
        lines.push(format!("{server} leads a quorum of {voters}"));
    }

    Problem::failure("the bootstrap controllers lead separate quorums")
        .because(lines.join("\n"))
        .next(
            "list only the controllers of one cluster. If these should be one, do not format any \
             yet; see \"Separate quorums\" in docs/nodes/quorum.md",
        )
}

/// Explains a failed DescribeQuorum call. Only the leader can serve it, so a timeout after a
/// successful bootstrap usually means that the quorum has no leader.
fn describe_problem(error: &ClientError) -> Problem {
    let problem = client_problem("failed to describe the controller quorum", error);
    match error {
        ClientError::GaveUp { .. }
        | ClientError::Server {
            code:
                ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::NOT_CONTROLLER
                | ErrorCode::REQUEST_TIMED_OUT,
            ..
        } => problem
            .because(format!(
                "no leader responded; the quorum has probably lost its majority\n{error}"
            ))
            .next(
                "check that a majority of the voters is running and connected; see \
                 docs/nodes/quorum-recovery.md",
            ),
        ClientError::Unsupported { .. } => problem.next(
            "a cluster in ZooKeeper mode has no controller quorum; check its ZooKeeper ensemble",
        ),
        _ => problem,
    }
}
