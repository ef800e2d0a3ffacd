//! Kafka's on-disk storage: partition logs with their segments and indexes, metadata snapshots, and
//! state files.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! The files are compatible with Apache Kafka in both directions. This crate uses blocking `pread`
//! and `pwritev` calls and no memory mapping, so any call may wait for the disk. The broker appends
//! and reads on its runtime threads nevertheless, because those calls normally hit the page cache.
//!
//! Appends are durable only after a flush, and a failed write is rolled back. Recovery truncates a
//! torn write but, unlike Apache Kafka, fails on other corruption (see [`Log::open`]). An index is
//! rebuilt if a lookup finds no batch at an entry's position. State files are replaced atomically.
//!
//! - [`Log`]: append, flush, read, truncation, deletion and crash recovery.
//! - [`Compaction`]: a compaction pass over a log.
//! - [`Snapshots`]: snapshots of the metadata log.
//! - [`PartitionDirs`]: the partition directories in a log directory.
//! - [`MetaProperties`], [`QuorumState`], [`PartitionMetadata`], [`OffsetCheckpoint`],
//!   [`CleanShutdown`], [`DirLock`]: state files.
//! - [`OpenFiles`]: the bounded cache of open files.
//! - [`Dir`] and [`File`]: the file system abstraction, implemented by [`OsDir`].
//!
//! Sources of the formats: Apache Kafka's documentation of the message format, KIP-32 and KIP-33
//! (timestamps, time index), KIP-101 and KIP-279 (leader epochs), KIP-595 and KIP-630 (quorum
//! state, snapshots), KIP-858 (directory ids), and the files of Apache Kafka 4.4.0 themselves.

mod checkpoint;
mod error;
mod files;
mod index;
mod log;
mod names;
mod options;
mod partition_dirs;
mod scan;
mod segment;
mod snapshots;
mod state;
mod storage;
mod tail;
#[cfg(feature = "testing")]
pub mod testing;
mod transaction_index;

pub use error::{After, Damage, LogError};
pub use files::OpenFiles;
pub use log::{
    Appended, CleanedSegment, Compaction, CompactionPolicy, Cut, Flushed, Log, Recover, Recovery,
    Retention, Slice, Timestamped, Unflushed,
};
pub use options::LogOptions;
pub use partition_dirs::{PartitionDir, PartitionDirs, SetAside, Space};
pub use snapshots::{Snapshot, SnapshotId, SnapshotWriter, Snapshots};
pub use state::{
    CleanShutdown, CleanerCheckpoint, DirLock, LockError, MetaProperties, OffsetCheckpoint,
    PartitionMetadata, PartitionOffset, QuorumState, Vote,
};
pub use storage::{Dir, File, Fsync, OpenMode, OsDir};
