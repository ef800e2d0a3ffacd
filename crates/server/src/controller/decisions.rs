//! Decides requests off the controller's thread, one at a time.
//!
//! The cost of a request grows with its size and with the metadata, and has no useful bound. It
//! therefore waits in a queue of its own, and its handler runs on a worker thread, on a copy of the
//! controller's state. The controller's thread only makes that copy and writes the records. Raft
//! traffic, heartbeats and fencing thus wait for at most one write, however long that queue is.

use std::panic::resume_unwind;
use std::sync::Arc;

use klamm_controller::runtime::{Basis, Revision};
use klamm_controller::{Decision, MutationQuota, MutationQuotas};
use klamm_metadata::{Image, MetadataVersion, Record};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::admin_log::AdminChanges;
use super::handle::Stopped;
use super::{CommitError, Controller, Handle, NodeInfo, Pending};
use crate::os::Now;

/// The size limit for the records of one request, which bounds the time that writing them takes.
/// Records can be much larger than their request: each config record repeats its resource's name.
const MAX_WRITE_BYTES: usize = 128 << 20;

/// The copy of the controller's state from which a request is decided.
#[derive(Debug)]
pub(crate) struct DecisionInput {
    pub(crate) basis: Basis,
    pub(super) node: Arc<NodeInfo>,
    pub(super) now: Now,
    pub(super) has_all_acls: bool,
    pub(super) kraft_version: i16,
    pub(super) quotas: Arc<MutationQuotas>,
}

/// A decision, with its effects outside the metadata. They take effect together or not at all.
#[derive(Debug)]
pub(crate) struct Proposal<T> {
    pub(super) decision: Decision<T>,
    pub(super) quota: Option<MutationQuota>,
    pub(super) kraft_upgrade: Option<KRaftUpgrade>,
    pub(super) admin_changes: Option<AdminChanges>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct KRaftUpgrade {
    pub(super) level: i16,
    pub(super) validate_only: bool,
}

/// Receives a request's result, or `None` if the request must be decided again.
type ResultSender<T> = oneshot::Sender<Option<Result<T, CommitError>>>;

impl<T> From<Decision<T>> for Proposal<T> {
    fn from(decision: Decision<T>) -> Self {
        Self {
            decision,
            quota: None,
            kraft_upgrade: None,
            admin_changes: None,
        }
    }
}

impl<T> Proposal<T> {
    pub(super) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Proposal<U> {
        Proposal {
            decision: Decision {
                records: self.decision.records,
                atomic: self.decision.atomic,
                response: convert(self.decision.response),
                leader_changes: self.decision.leader_changes,
            },
            quota: self.quota,
            kraft_upgrade: self.kraft_upgrade,
            admin_changes: self.admin_changes,
        }
    }
}

impl Handle {
    /// Runs `decide` on a worker thread, writes its proposal, and returns the response once it is
    /// committed. If the controller's state changed meanwhile, `decide` runs again, after the
    /// requests that are waiting by then.
    ///
    /// Dropping the future cancels a request that is still waiting, and frees it at once: its
    /// connection no longer counts it against `queued.max.request.bytes`.
    pub(crate) async fn decide<T, F>(
        &self,
        principal: &str,
        decide: F,
    ) -> Result<Result<T, CommitError>, Stopped>
    where
        T: Send + 'static,
        F: Fn(&DecisionInput) -> Result<Proposal<T>, CommitError> + Send + Sync + 'static,
    {
        let decide = Arc::new(decide);
        loop {
            let (sender, result) = oneshot::channel();
            let (handle, principal) = (self.clone(), principal.to_owned());
            let (decide, queued) = (Arc::downgrade(&decide), self.now().elapsed);
            let attempt = async move {
                let Some(decide) = decide.upgrade() else {
                    return Ok(());
                };
                let input = handle.step(Controller::begin_decision).await?;
                let (revision, started) = (input.basis.revision(), input.now.elapsed);
                // The worker drops the copy, so that the write need not preserve it.
                let decided = spawn_blocking(move || {
                    let proposal = decide(&input)?;
                    check_size(&proposal.decision.records, input.basis.image())?;
                    Ok(proposal)
                });
                let decided = decided.await;
                let ended = handle.step(move |controller| {
                    let decided = decided.unwrap_or_else(|error| resume_unwind(error.into_panic()));
                    controller.end_decision(revision, decided, &principal, sender);
                    let now = controller.clock.elapsed();
                    controller.metrics.record_event(queued, started, now);
                });
                ended.await
            };
            self.enqueue_decision(Box::pin(attempt)).await?;
            if let Some(result) = result.await.map_err(|_| Stopped)? {
                return Ok(result);
            }
        }
    }
}

impl Controller {
    fn begin_decision(&mut self) -> DecisionInput {
        DecisionInput {
            basis: self.runtime.begin_decision(),
            node: Arc::clone(&self.node),
            now: self.clock.now(),
            has_all_acls: self.has_all_acls(),
            kraft_version: self.quorum.raft().kraft_version().0,
            quotas: Arc::clone(&self.quotas),
        }
    }

    fn end_decision<T: Send + 'static>(
        &mut self,
        revision: Revision,
        mut decided: Result<Proposal<T>, CommitError>,
        principal: &str,
        sender: ResultSender<T>,
    ) {
        // The client may have disconnected.
        let send = move |result| drop(sender.send(result));
        if !self.runtime.end_decision(revision) {
            return send(None);
        }
        if !self.runtime.is_active() {
            return send(Some(decided.map(|proposal| proposal.decision.response)));
        }
        let changes = decided.as_mut().ok().and_then(|it| it.admin_changes.take());
        match decided.and_then(|proposal| self.write(proposal, principal)) {
            Ok(Pending { response, at, .. }) => self.respond_after(at, move |is_committed| {
                send(Some(match is_committed {
                    true => Ok(response),
                    false => Err(CommitError::NotController),
                }));
                if let Some(changes) = changes {
                    changes.log(is_committed);
                }
            }),
            Err(error) => send(Some(Err(error))),
        }
    }

    fn write<T>(
        &mut self,
        proposal: Proposal<T>,
        principal: &str,
    ) -> Result<Pending<T>, CommitError> {
        let mut runtime = self.active().ok_or(CommitError::NotController)?.runtime;
        if let Some(upgrade) = proposal.kraft_upgrade {
            runtime
                .upgrade_kraft_version(upgrade.level, upgrade.validate_only)
                .map_err(|error| CommitError::KRaftVersion(upgrade.level, error))?;
        }
        let pending = runtime.write(proposal.decision, Some(principal))?;
        if let Some(quota) = &proposal.quota {
            Arc::make_mut(&mut self.quotas).record(quota);
        }
        Ok(pending)
    }
}

fn check_size(records: &[Record], image: &Image) -> Result<(), CommitError> {
    let version = image.features().metadata_version();
    let version = version.unwrap_or(MetadataVersion::MINIMUM);
    let mut bytes = 0;
    for record in records {
        // The write reports a record that cannot be encoded.
        let encoded = record.encode(record.version(version));
        bytes += encoded.map_or(0, |value| value.len());
        if bytes > MAX_WRITE_BYTES {
            return Err(CommitError::TooLarge(MAX_WRITE_BYTES));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use klamm_protocol::data::metadata::UserScramCredentialRecord;

    use super::*;

    #[test]
    fn controller_rejects_an_operation_whose_metadata_records_exceed_the_size_limit() {
        let record = Record::from(UserScramCredentialRecord {
            salt: vec![0; MAX_WRITE_BYTES / 128].into(),
            ..Default::default()
        });
        let (records, image) = (vec![record; 128], Image::new());
        assert!(check_size(&records[1..], &image).is_ok());
        let result = check_size(&records, &image);
        assert!(matches!(result, Err(CommitError::TooLarge(_))));
    }
}
