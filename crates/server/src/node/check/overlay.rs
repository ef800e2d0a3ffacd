//! A copy-on-write view of a directory that another process may be using.
//!
//! All files are opened at once, read-only, and their sizes are fixed. Later appends are therefore
//! invisible, and a file that is deleted or replaced stays readable. Changes are kept in memory.
//! Log recovery changes only indexes, checkpoints and the size of a torn segment.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_log::{Dir, File, OpenMode, OsDir};

/// Files up to this size are copied, because a controller overwrites its checkpoint in place.
const MAX_COPIED_BYTES: u64 = 4 << 10;

#[derive(Debug)]
pub(super) struct Overlay {
    path: PathBuf,
    files: Mutex<BTreeMap<String, Arc<OverlayFile>>>,
}

impl Overlay {
    /// Captures the files of `path` whose names pass `keep`. A missing directory has no files.
    /// Fails with `NotFound` if a file is deleted between the listing and its opening.
    pub(super) fn capture(path: &Path, keep: impl Fn(&str) -> bool) -> io::Result<Arc<Self>> {
        let mut names = match OsDir::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            dir => dir?.names()?,
        };
        names.retain(|name| keep(name));
        // `voter-checkpoint` must not be newer than the log or `quorum-state`.
        names.sort_by_key(|name| name != "voter-checkpoint");
        let mut files = BTreeMap::new();
        for name in names {
            let file = OverlayFile::capture(&path.join(&name))
                .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;
            files.insert(name, Arc::new(file));
        }
        Ok(Arc::new(Self {
            path: path.to_owned(),
            files: Mutex::new(files),
        }))
    }
}

impl Dir for Overlay {
    fn path(&self) -> &Path {
        &self.path
    }

    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut files = lock(&self.files);
        if mode == OpenMode::Existing && !files.contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let file = Arc::clone(files.entry(name.to_owned()).or_default());
        if mode == OpenMode::Empty {
            file.set_size(0)?;
        }
        Ok(file)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(lock(&self.files).keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = lock(&self.files);
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let removed = lock(&self.files).remove(name);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug, Default)]
struct OverlayFile(Mutex<Content>);

/// The first `base_len` bytes of `base`, followed by `tail`.
#[derive(Debug, Default)]
struct Content {
    base: Option<fs::File>,
    base_len: u64,
    tail: Vec<u8>,
}

impl OverlayFile {
    fn capture(path: &Path) -> io::Result<Self> {
        let base = fs::File::open(path)?;
        let mut content = Content {
            base_len: base.metadata()?.len(),
            base: Some(base),
            tail: Vec::new(),
        };
        if content.base_len <= MAX_COPIED_BYTES {
            content.copy_from(0)?;
            content.base = None;
        }
        Ok(Self(Mutex::new(content)))
    }
}

impl Content {
    /// Moves the bytes from position `at` on into memory.
    fn copy_from(&mut self, at: u64) -> io::Result<()> {
        if let Some(base) = self.base.as_ref().filter(|_| at < self.base_len) {
            let mut bytes = vec![0; (self.base_len - at) as usize];
            base.read_exact_at(&mut bytes, at)?;
            bytes.append(&mut self.tail);
            (self.base_len, self.tail) = (at, bytes);
        }
        Ok(())
    }
}

impl File for OverlayFile {
    fn size(&self) -> io::Result<u64> {
        let content = lock(&self.0);
        Ok(content.base_len + content.tail.len() as u64)
    }

    /// Recovery does not depend on modification times.
    fn modified_ms(&self) -> io::Result<i64> {
        Ok(0)
    }

    fn read_at(&self, buf: &mut Vec<u8>, max: usize, at: u64) -> io::Result<usize> {
        let content = lock(&self.0);
        let start = buf.len();
        match &content.base {
            Some(base) if at < content.base_len => {
                buf.resize(start + max.min((content.base_len - at) as usize), 0);
                let read = base.read_at(&mut buf[start..], at);
                buf.truncate(start + read.as_ref().map_or(0, |len| *len));
                read
            }
            _ => {
                let rest = content.tail.get((at - content.base_len) as usize..);
                buf.extend(rest.unwrap_or_default().iter().take(max));
                Ok(buf.len() - start)
            }
        }
    }

    fn write_at(&self, bytes: &[IoSlice<'_>], at: u64) -> io::Result<usize> {
        let mut content = lock(&self.0);
        content.copy_from(at)?;
        let start = (at - content.base_len) as usize;
        let mut position = start;
        for slice in bytes {
            let end = position + slice.len();
            if content.tail.len() < end {
                content.tail.resize(end, 0);
            }
            content.tail[position..end].copy_from_slice(slice);
            position = end;
        }
        Ok(position - start)
    }

    fn set_size(&self, len: u64) -> io::Result<()> {
        let mut content = lock(&self.0);
        content.base_len = content.base_len.min(len);
        let tail_len = (len - content.base_len) as usize;
        content.tail.resize(tail_len, 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(dir: &dyn Dir, name: &str) -> Option<Vec<u8>> {
        dir.read_small(name, 1 << 20).unwrap()
    }

    #[test]
    fn copy_on_write_overlay_of_a_directory_does_not_see_later_changes_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        let large = vec![1; 10_000];
        fs::write(path("grows"), &large).unwrap();
        fs::write(path("deleted"), &large).unwrap();
        fs::write(path("overwritten"), "old").unwrap();
        let overlay = Overlay::capture(dir.path(), |_| true).unwrap();

        fs::write(path("grows"), large.repeat(2)).unwrap();
        fs::remove_file(path("deleted")).unwrap();
        fs::write(path("overwritten"), "new").unwrap();
        fs::write(path("rolled"), "new").unwrap();
        assert_eq!(read(&*overlay, "grows").unwrap(), large);
        assert_eq!(read(&*overlay, "deleted").unwrap(), large);
        assert_eq!(read(&*overlay, "overwritten").unwrap(), b"old");
        assert_eq!(read(&*overlay, "rolled"), None);
    }

    #[test]
    fn writes_to_a_copy_on_write_directory_overlay_do_not_modify_the_files_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let original = vec![1; 10_000];
        fs::write(dir.path().join("a"), &original).unwrap();
        let overlay = Overlay::capture(dir.path(), |_| true).unwrap();

        let file = overlay.open("a", OpenMode::Existing).unwrap();
        file.set_size(6).unwrap();
        file.write_at(&[IoSlice::new(&[2]), IoSlice::new(&[3])], 3)
            .unwrap();
        file.write_at(&[IoSlice::new(&[4])], 7).unwrap();
        overlay.rename("a", "b").unwrap();
        assert_eq!(read(&*overlay, "b").unwrap(), [1, 1, 1, 2, 3, 1, 0, 4]);
        overlay.remove("b").unwrap();
        assert!(overlay.names().unwrap().is_empty());
        assert_eq!(fs::read(dir.path().join("a")).unwrap(), original);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
