//! The real file system.

use std::fs;
use std::io::{self, IoSlice};
#[cfg(target_os = "linux")]
use std::os::fd::BorrowedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use super::{Dir, File, OpenMode, with_descriptor};

/// Whether [`Dir::sync`] and [`File::sync`] wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fsync {
    /// Synced data survives a crash of the machine.
    Enabled,
    /// Data survives only a crash of the process. This is for tests.
    Disabled,
}

/// A directory in the real file system.
#[derive(Debug)]
pub struct OsDir {
    path: PathBuf,
    fsync: Fsync,
}

impl OsDir {
    /// Opens an existing directory.
    pub fn open(path: &Path) -> io::Result<Arc<Self>> {
        Self::open_with(path, Fsync::Enabled)
    }

    /// Like [`OsDir::open`]. `fsync` applies to the directory and the files opened through it.
    pub fn open_with(path: &Path, fsync: Fsync) -> io::Result<Arc<Self>> {
        if !fs::metadata(path)?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let path = path.to_owned();
        Ok(Arc::new(Self { path, fsync }))
    }

    /// Opens a directory, durably creating it if it is missing.
    pub fn create(path: &Path) -> io::Result<Arc<Self>> {
        Self::create_with(path, Fsync::Enabled)
    }

    /// Like [`OsDir::create`]. `fsync` applies to the creation too.
    pub fn create_with(path: &Path, fsync: Fsync) -> io::Result<Arc<Self>> {
        match fs::create_dir(path) {
            Ok(()) => sync_dir(path.parent().unwrap_or(path), fsync)?,
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
            Err(e) => return Err(e),
        }
        Self::open_with(path, fsync)
    }

    fn file(&self, file: fs::File) -> Arc<dyn File> {
        let needs_fsync = self.fsync == Fsync::Enabled;
        Arc::new(OsFile { file, needs_fsync })
    }
}

fn sync_dir(path: &Path, fsync: Fsync) -> io::Result<()> {
    if fsync == Fsync::Disabled {
        return Ok(());
    }
    let path = if path.as_os_str().is_empty() {
        Path::new(".")
    } else {
        path
    };
    with_descriptor(|| fs::File::open(path))?.sync_all()
}

impl Dir for OsDir {
    fn path(&self) -> &Path {
        &self.path
    }

    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let path = self.path.join(name);
        let mut options = fs::File::options();
        options
            .read(true)
            .write(true)
            .create(mode != OpenMode::Existing)
            .truncate(mode == OpenMode::Empty);
        let file = match with_descriptor(|| options.open(&path)) {
            // Snapshots are read-only.
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied && mode == OpenMode::Existing => {
                with_descriptor(|| fs::File::open(&path))?
            }
            opened => opened?,
        };
        Ok(self.file(file))
    }

    fn create_private(&self, name: &str) -> io::Result<Arc<dyn File>> {
        <dyn Dir>::remove_if_there(self, name)?;
        let mut options = fs::File::options();
        options.read(true).write(true).create_new(true).mode(0o400);
        let file = with_descriptor(|| options.open(self.path.join(name)))?;
        Ok(self.file(file))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in with_descriptor(|| fs::read_dir(&self.path))? {
            let entry = entry?;
            // Kafka never creates names that are not UTF-8.
            if let (true, Ok(name)) = (
                entry.file_type()?.is_file(),
                entry.file_name().into_string(),
            ) {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        sync_dir(&self.path, self.fsync)
    }
}

#[derive(Debug)]
struct OsFile {
    file: fs::File,
    needs_fsync: bool,
}

impl File for OsFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn modified_ms(&self) -> io::Result<i64> {
        let modified = self.file.metadata()?.modified()?;
        let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn read_at(&self, buf: &mut Vec<u8>, max: usize, at: u64) -> io::Result<usize> {
        buf.reserve_exact(max);
        let room = buf.capacity() - buf.len();
        if room > max {
            // Reading into the spare capacity could return more than `max` bytes.
            let start = buf.len();
            buf.resize(start + max, 0);
            let read = rustix::io::pread(&self.file, &mut buf[start..], at);
            buf.truncate(start + read.unwrap_or(0));
            return Ok(read?);
        }
        Ok(rustix::io::pread(
            &self.file,
            rustix::buffer::spare_capacity(buf),
            at,
        )?)
    }

    fn write_at(&self, bytes: &[IoSlice<'_>], at: u64) -> io::Result<usize> {
        Ok(rustix::io::pwritev(&self.file, bytes, at)?)
    }

    fn set_size(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        match self.needs_fsync {
            true => self.file.sync_data(),
            false => Ok(()),
        }
    }

    #[cfg(target_os = "linux")]
    fn can_send(&self) -> bool {
        true
    }

    #[cfg(target_os = "linux")]
    fn send_at(&self, socket: BorrowedFd<'_>, max: usize, mut at: u64) -> io::Result<usize> {
        Ok(rustix::fs::sendfile(
            socket,
            &self.file,
            Some(&mut at),
            max,
        )?)
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    /// Whether syncing a file, and syncing a directory, below `path` calls fsync. Linux rejects
    /// fsync on `/dev/null` and on `/proc`, which shows that.
    fn calls_fsync(path: &Path, fsync: Fsync) -> [bool; 2] {
        if fs::create_dir(path).is_ok() {
            std::os::unix::fs::symlink("/dev/null", path.join("file")).unwrap();
            std::os::unix::fs::symlink("/proc", path.join("dir")).unwrap();
        }
        let parent = OsDir::open_with(path, fsync).unwrap();
        let file = Dir::open(&*parent, "file", OpenMode::Existing).unwrap();
        let dir = OsDir::open_with(&path.join("dir"), fsync).unwrap();
        [file.sync().is_err(), dir.sync().is_err()]
    }

    #[test]
    fn disabling_fsync_on_one_directory_handle_does_not_affect_other_handles() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().join("data");
        assert_eq!(calls_fsync(&root, Fsync::Disabled), [false; 2]);
        assert_eq!(calls_fsync(&root, Fsync::Enabled), [true; 2]);
    }
}
