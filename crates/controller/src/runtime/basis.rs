//! Lets the driver compute a decision while the runtime keeps running.
//!
//! A request's cost depends on its size and on the metadata, and can exceed any timeout. Raft,
//! heartbeats and fencing must not wait for it. The driver therefore computes the decision from a
//! copy of the state, and writes it only if that state is still current. The result is the same as
//! if the request had been decided at the time of the write.

use std::collections::BTreeSet;

use klamm_metadata::Image;
use klamm_protocol::{BrokerId, LeaderEpoch};

use super::Runtime;
use crate::{ControllerConfig, Lost, View};

/// A copy of the state that request handlers read. It shares the image copy-on-write.
#[derive(Debug)]
pub struct Basis {
    image: Image,
    early_fenced: Lost,
    comparable: BTreeSet<BrokerId>,
    min_producer_id: i64,
    revision: Revision,
}

/// Identifies the state that a [`Basis`] copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revision(
    /// The active controller's epoch and number of changes; `None` on a standby.
    Option<(LeaderEpoch, u64)>,
);

impl Basis {
    /// The metadata. On the active controller it includes uncommitted records.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// The input of a request handler; `None` on a standby that has not replayed any metadata.
    pub fn view<'a>(&'a self, config: &'a ControllerConfig) -> Option<View<'a>> {
        let view = View::new(&self.image, config)?
            .awaiting(&self.early_fenced)
            .comparing(&self.comparable)
            .with_min_producer_id(self.min_producer_id);
        Some(view)
    }

    /// Whether this is the state of the active controller. A standby must not write.
    pub fn is_active(&self) -> bool {
        self.revision.0.is_some()
    }

    /// The value to pass to [`Runtime::end_decision`].
    pub fn revision(&self) -> Revision {
        self.revision
    }
}

impl<T> Runtime<T> {
    /// Copies the state for a decision, and suspends periodic tasks. The caller must call
    /// [`Runtime::end_decision`] before it begins another decision.
    pub fn begin_decision(&mut self) -> Basis {
        let active = self.active.as_mut().map(|state| {
            state.is_deciding = true;
            (
                state.detector.early_fenced.clone(),
                state.comparable.clone(),
                state.min_producer_id,
            )
        });
        let (early_fenced, comparable, min_producer_id) = active.unwrap_or_default();
        Basis {
            image: self.image().clone(),
            early_fenced,
            comparable,
            min_producer_id,
            revision: self.revision(),
        }
    }

    /// Resumes periodic tasks, and returns whether the decision is still valid. If it is, the
    /// caller must write it before it passes any other input to the runtime. Otherwise a broker's
    /// state or the active controller has changed, and the request must be decided again.
    #[must_use]
    pub fn end_decision(&mut self, revision: Revision) -> bool {
        if let Some(state) = &mut self.active {
            state.is_deciding = false;
        }
        revision == self.revision()
    }

    fn revision(&self) -> Revision {
        Revision(self.active.as_ref().map(|it| (it.epoch, it.changes)))
    }
}
