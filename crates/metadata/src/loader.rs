//! Transaction-aware log replay.

use crate::{ApplyError, Image, Record};

#[cfg(test)]
mod tests;

/// Replays a log into an image, applying each metadata transaction (KIP-868) only when it commits.
#[derive(Clone, Debug, Default)]
pub struct Loader {
    image: Image,
    /// The records of the transaction that is open.
    open: Option<Vec<Record>>,
    /// Whether a transaction named "Bootstrap records" is open inside another metadata transaction.
    /// A stored log can have such a nested transaction if its bootstrap records did not fit in one
    /// batch.
    in_nested_bootstrap: bool,
}

impl Loader {
    /// A loader that begins with an image, such as that of a snapshot.
    pub fn new(image: Image) -> Self {
        Self {
            image,
            ..Self::default()
        }
    }

    /// The image, excluding the records of an open transaction.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Returns the image, discarding any open transaction.
    pub fn into_image(self) -> Image {
        self.image
    }

    /// Whether a transaction is open.
    pub fn in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// Replays the next record. The records of a transaction are buffered and applied at its end
    /// marker. If a buffered record fails to apply, that record's error is returned and the records
    /// before it remain applied.
    pub fn apply(&mut self, record: Record) -> Result<(), ApplyError> {
        let (_, name) = record.kind();
        match (record, &mut self.open) {
            (Record::BeginTransaction(_), open @ None) => *open = Some(Vec::new()),
            (Record::BeginTransaction(begin), Some(records))
                if records.is_empty()
                    && !self.in_nested_bootstrap
                    && begin.name.as_deref() == Some("Bootstrap records") =>
            {
                self.in_nested_bootstrap = true;
            }
            (Record::EndTransaction(_), Some(_)) if self.in_nested_bootstrap => {
                self.in_nested_bootstrap = false;
            }
            (Record::EndTransaction(_), Some(records)) => {
                let records = std::mem::take(records);
                self.open = None;
                return records
                    .iter()
                    .try_for_each(|record| self.image.apply(record));
            }
            (Record::AbortTransaction(_), open @ Some(_)) => {
                *open = None;
                self.in_nested_bootstrap = false;
            }
            (
                Record::BeginTransaction(_)
                | Record::EndTransaction(_)
                | Record::AbortTransaction(_),
                _,
            ) => return Err(ApplyError::Transaction(name)),
            (record, Some(records)) => records.push(record),
            (record, None) => return self.image.apply(&record),
        }
        Ok(())
    }
}
