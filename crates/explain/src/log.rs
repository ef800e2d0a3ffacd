//! Streaming access to log segments and indexes.
//!
//! [`Cutter`] splits a segment into batches, holding one in memory at a time. [`Batch`] and
//! [`Entry`] expose headers and records, and [`decode::records`](crate::decode::records) gives the
//! full field tree. A truncated batch is decoded as far as possible, and a checksum mismatch is
//! reported without stopping.

mod batch;
mod cut;
mod filter;
mod guess;
mod index;
mod producers;
mod says;

pub use batch::{Batch, Content, Entry};
pub use cut::{Cutter, Piece, Tail};
pub use filter::{Filter, UnknownKind};
pub use index::{IndexEntries, IndexEntry, IndexKind};
pub use producers::producers;

pub(crate) use says::fields;
