//! The file system abstraction.

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

mod descriptors;
mod os;

pub(crate) use descriptors::with_descriptor;
pub use os::{Fsync, OsDir};

/// The directory operations that this crate needs. [`OsDir`] is the real implementation; tests use
/// one that injects faults and crashes.
pub trait Dir: fmt::Debug + Send + Sync {
    /// The directory path, for error messages.
    fn path(&self) -> &Path;

    /// Opens a file for reading and writing.
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>>;

    /// Creates or replaces a file that holds secrets. Only the returned handle can write to it, and
    /// only its owner can open it for reading.
    fn create_private(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.open(name, OpenMode::Empty)
    }

    /// Lists the file names in arbitrary order.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Renames a file, replacing any existing target.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Fsyncs the directory, making file creation, renaming and deletion durable.
    fn sync(&self) -> io::Result<()>;
}

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// The file must exist.
    Existing,
    /// Create the file if it is missing.
    Create,
    /// Create the file or truncate it to zero length.
    Empty,
}

/// An open file. Reads and writes are positional, so threads can share one handle.
pub trait File: fmt::Debug + Send + Sync {
    /// The file's size in bytes.
    fn size(&self) -> io::Result<u64>;

    /// The modification time, in milliseconds since the Unix epoch.
    fn modified_ms(&self) -> io::Result<i64>;

    /// Appends at most `max` bytes from position `at` to `buf`. Returns the number read, or 0 at
    /// end of file.
    fn read_at(&self, buf: &mut Vec<u8>, max: usize, at: u64) -> io::Result<usize>;

    /// Writes at position `at` and returns the number of bytes written. The write may be partial.
    fn write_at(&self, bytes: &[IoSlice<'_>], at: u64) -> io::Result<usize>;

    /// Truncates the file or extends it with zeros.
    fn set_size(&self, len: u64) -> io::Result<()>;

    /// Fsyncs the file's data and size.
    fn sync(&self) -> io::Result<()>;

    /// Whether [`File::send_at`] is supported.
    fn can_send(&self) -> bool {
        false
    }

    /// Sends at most `max` bytes from position `at` to a socket without copying them to user space.
    /// Returns the number sent, or 0 at end of file.
    fn send_at(&self, _socket: BorrowedFd<'_>, _max: usize, _at: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl dyn File + '_ {
    /// Reads `len` bytes at position `at` and appends them to `buf`. Returns the number read, which
    /// is less than `len` only at end of file.
    pub(crate) fn read_full(&self, buf: &mut Vec<u8>, len: usize, at: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < len {
            match self.read_at(buf, len - done, at + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    /// Writes all bytes at position `at`.
    pub fn write_all(&self, mut slices: &mut [IoSlice<'_>], mut at: u64) -> io::Result<()> {
        /// Linux's `IOV_MAX`.
        const MAX_SLICES: usize = 1024;
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            match self.write_at(&slices[..slices.len().min(MAX_SLICES)], at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    at += written as u64;
                    IoSlice::advance_slices(&mut slices, written);
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

impl dyn Dir + '_ {
    /// The path of a file in this directory, for error messages.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// Reads a whole file, or returns `None` if it does not exist. Fails if it exceeds `max` bytes.
    pub fn read_small(&self, name: &str, max: usize) -> io::Result<Option<Vec<u8>>> {
        let file = match self.open(name, OpenMode::Existing) {
            Ok(file) => file,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e),
        };
        let mut bytes = Vec::new();
        file.read_full(&mut bytes, max + 1, 0)?;
        if bytes.len() > max {
            let text = format!("the file exceeds the size limit of {max} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(Some(bytes))
    }

    /// Atomically replaces a file: after a crash it has either the old or the new contents.
    pub fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = format!("{name}.tmp");
        let file = self.open(&temporary, OpenMode::Empty)?;
        file.write_all(&mut [IoSlice::new(bytes)], 0)?;
        file.sync()?;
        drop(file);
        self.rename(&temporary, name)?;
        self.sync()
    }

    /// Deletes a file if it exists.
    pub(crate) fn remove_if_there(&self, name: &str) -> io::Result<()> {
        match self.remove(name) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}
