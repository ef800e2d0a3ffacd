//! Replay of committed metadata on a broker.

use std::sync::Arc;

use klamm_metadata::{Image, Loader};
use klamm_protocol::Offset;
use klamm_protocol::records::RecordBatch;

use super::feed::Feed;
use super::{MetadataDelta, Published};
use crate::quorum::{self, ReplayError};

/// Builds the metadata image and delta from committed records.
#[derive(Debug, Default)]
pub(super) struct Follower {
    loader: Loader,
    /// The offset after the last replayed record.
    end: Offset,
    /// The metadata changes replayed since the last image was published.
    delta: MetadataDelta,
    /// The last published image.
    image: Arc<Image>,
    last_published: Option<(Offset, i16)>,
}

impl Follower {
    /// Creates a follower that resumes metadata replay at offset `end`. `loader` must hold the
    /// state built from all earlier records.
    pub(super) fn new(loader: Loader, end: Offset) -> Self {
        Self {
            loader,
            end,
            delta: MetadataDelta::All,
            ..Self::default()
        }
    }

    /// The offset after the last replayed metadata record.
    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// The loader that holds the metadata replayed so far. Its state excludes the records of an
    /// unfinished metadata transaction.
    pub(super) fn loader(&self) -> &Loader {
        &self.loader
    }

    /// Replays the next committed batch.
    pub(super) fn take(&mut self, batch: &RecordBatch) -> Result<(), ReplayError> {
        for (offset, record) in quorum::records(batch)? {
            self.delta.note(&record);
            let applied = self.loader.apply(record);
            applied.map_err(|source| ReplayError::Apply { offset, source })?;
        }
        self.end = Offset(batch.header().last_offset().0 + 1);
        Ok(())
    }

    /// Publishes the current metadata image and its delta to the rest of the broker through `feed`.
    /// Does nothing while a metadata transaction is open.
    pub(super) fn publish(&mut self, kraft_version: i16, feed: &Feed) {
        let is_published = self.last_published == Some((self.end, kraft_version));
        if is_published || self.loader.in_transaction() || self.end == Offset(0) {
            return;
        }
        self.last_published = Some((self.end, kraft_version));
        if !self.delta.is_empty() {
            self.image = Arc::new(self.loader.image().clone());
        }
        let published = Published {
            image: Arc::clone(&self.image),
            end: self.end,
            kraft_version,
        };
        feed.put(published, std::mem::take(&mut self.delta));
    }
}
