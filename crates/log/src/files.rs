//! The cache of open segment files.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use klamm_protocol::Offset;

use crate::error::LogError;
use crate::names::{Kind, PENDING};
use crate::storage::{Dir, File, OpenMode};

/// A bounded cache of open files, shared by all logs of a process.
///
/// A log looks up a file on every access. Eviction uses the second-chance (clock) algorithm, and
/// handles to an evicted file stay usable. If the process runs out of file descriptors, any cached
/// file may be evicted.
#[derive(Debug)]
pub struct OpenFiles {
    capacity: usize,
    open: Mutex<Clock>,
}

#[derive(Debug, Default)]
struct Clock {
    slots: Vec<Slot>,
    places: HashMap<Key, usize>,
    hand: usize,
}

#[derive(Debug)]
struct Slot {
    key: Key,
    file: Arc<dyn File>,
    used: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key {
    log: u64,
    base: Offset,
    kind: Kind,
}

impl OpenFiles {
    /// Creates a cache for `capacity` open files (at least one).
    pub fn new(capacity: usize) -> Arc<Self> {
        let new = Arc::new(Self {
            capacity: capacity.max(1),
            open: Mutex::default(),
        });
        let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|files| files.strong_count() > 0);
        all.push(Arc::downgrade(&new));
        new
    }

    fn with<T>(&self, act: impl FnOnce(&mut Clock) -> T) -> T {
        act(&mut self.open.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn find(&self, key: Key) -> Option<Arc<dyn File>> {
        self.with(|clock| {
            let slot = &mut clock.slots[*clock.places.get(&key)?];
            slot.used = true;
            Some(Arc::clone(&slot.file))
        })
    }

    fn keep(&self, key: Key, file: Arc<dyn File>) {
        let replaced = self.with(|clock| clock.insert(key, file, self.capacity));
        // Closing a file can be slow, so do it outside the lock.
        drop(replaced);
    }

    fn forget(&self, key: Key) {
        let removed = self.with(|clock| clock.remove(key));
        drop(removed);
    }

    fn forget_log(&self, log: u64) {
        let removed: Vec<Slot> = self.with(|clock| {
            let keys: Vec<Key> = clock.places.keys().copied().collect();
            let of_log = keys.into_iter().filter(|key| key.log == log);
            of_log.filter_map(|key| clock.remove(key)).collect()
        });
        drop(removed);
    }

    /// Evicts one file, which closes it unless it is in use. Returns `false` if the cache is empty.
    fn evict_one(&self) -> bool {
        let removed = self.with(|clock| {
            let key = clock.slots.last()?.key;
            clock.remove(key)
        });
        removed.is_some()
    }
}

/// All file caches in the process.
static ALL: Mutex<Vec<Weak<OpenFiles>>> = Mutex::new(Vec::new());

/// Evicts one file from any cache to free a descriptor. Returns `false` if all caches are empty.
pub(crate) fn evict_one() -> bool {
    let all = ALL.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let mut all = all.iter().filter_map(Weak::upgrade);
    all.any(|files| files.evict_one())
}

impl Clock {
    fn insert(&mut self, key: Key, file: Arc<dyn File>, capacity: usize) -> Option<Slot> {
        let slot = Slot {
            key,
            file,
            used: true,
        };
        if let Some(&place) = self.places.get(&key) {
            return Some(std::mem::replace(&mut self.slots[place], slot));
        }
        if self.slots.len() < capacity {
            self.places.insert(key, self.slots.len());
            self.slots.push(slot);
            return None;
        }
        while std::mem::take(&mut self.slots[self.hand].used) {
            self.hand = (self.hand + 1) % self.slots.len();
        }
        let replaced = std::mem::replace(&mut self.slots[self.hand], slot);
        self.places.remove(&replaced.key);
        self.places.insert(key, self.hand);
        self.hand = (self.hand + 1) % self.slots.len();
        Some(replaced)
    }

    fn remove(&mut self, key: Key) -> Option<Slot> {
        let place = self.places.remove(&key)?;
        let removed = self.slots.swap_remove(place);
        if let Some(moved) = self.slots.get(place) {
            self.places.insert(moved.key, place);
        }
        if self.hand >= self.slots.len() {
            self.hand = 0;
        }
        Some(removed)
    }
}

/// A handle through which one log opens its files in the shared file cache. Dropping the handle
/// evicts the log's files from the cache, because they may have been deleted.
#[derive(Debug)]
pub(crate) struct LogFiles {
    pub(crate) dir: Arc<dyn Dir>,
    open: Arc<OpenFiles>,
    log: u64,
    /// A suffix for the file names, such as `.cleaned`. Files listed in `pending` do not get it.
    suffix: &'static str,
    /// The files whose names still end in [`PENDING`].
    pending: Vec<(Offset, Kind)>,
}

impl LogFiles {
    pub(crate) fn new(dir: Arc<dyn Dir>, open: Arc<OpenFiles>) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let log = NEXT.fetch_add(1, Ordering::Relaxed);
        Self {
            dir,
            open,
            log,
            suffix: "",
            pending: Vec::new(),
        }
    }

    /// Creates a `LogFiles` for the same directory that appends `suffix`, such as `.cleaned`, to
    /// file names. It shares no cache entries with `self`.
    pub(crate) fn view(&self, suffix: &'static str) -> Self {
        let mut view = Self::new(Arc::clone(&self.dir), Arc::clone(&self.open));
        view.suffix = suffix;
        view
    }

    /// The name of a segment file, including any temporary suffix such as `.pending`.
    pub(crate) fn name(&self, base: Offset, kind: Kind) -> String {
        let is_pending = self.pending.contains(&(base, kind));
        kind.name(base) + if is_pending { PENDING } else { self.suffix }
    }

    /// Marks a file as pending: its name has the [`PENDING`] suffix until [`LogFiles::publish`]
    /// renames it.
    pub(crate) fn set_pending(&mut self, base: Offset, kind: Kind) {
        self.pending.push((base, kind));
    }

    /// Renames a file to remove its `.pending` suffix.
    pub(crate) fn publish(&mut self, base: Offset, kind: Kind) -> Result<(), LogError> {
        self.rename(&(kind.name(base) + PENDING), &kind.name(base))?;
        self.pending.retain(|file| *file != (base, kind));
        Ok(())
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<(), LogError> {
        self.dir
            .rename(from, to)
            .map_err(LogError::io("rename", self.dir.file(from)))
    }

    /// Deletes the file `name` if it exists. The file must not be in the open file cache.
    pub(crate) fn remove_named(&self, name: &str) -> Result<(), LogError> {
        self.dir
            .remove_if_there(name)
            .map_err(LogError::io("remove", self.dir.file(name)))
    }

    pub(crate) fn names(&self) -> Result<Vec<String>, LogError> {
        self.dir
            .names()
            .map_err(LogError::io("list", self.dir.path().to_owned()))
    }

    pub(crate) fn sync(&self, base: Offset, kind: Kind) -> Result<(), LogError> {
        self.file(base, kind)
            .and_then(|file| file.sync())
            .map_err(self.error("flush", base, kind))
    }

    pub(crate) fn sync_dir(&self) -> Result<(), LogError> {
        self.dir
            .sync()
            .map_err(LogError::io("flush", self.dir.path().to_owned()))
    }

    /// Returns a function that adds the failed action and the file's path to an I/O error.
    pub(crate) fn error(
        &self,
        action: &'static str,
        base: Offset,
        kind: Kind,
    ) -> impl Fn(io::Error) -> LogError {
        move |error| LogError::io(action, self.dir.file(&self.name(base, kind)))(error)
    }

    fn key(&self, base: Offset, kind: Kind) -> Key {
        Key {
            log: self.log,
            base,
            kind,
        }
    }

    /// Returns a segment file, opening it if it is not cached.
    pub(crate) fn file(&self, base: Offset, kind: Kind) -> io::Result<Arc<dyn File>> {
        let key = self.key(base, kind);
        if let Some(file) = self.open.find(key) {
            return Ok(file);
        }
        self.opened(base, kind, OpenMode::Existing)
    }

    /// Creates a segment file or truncates it to zero length.
    pub(crate) fn empty(&self, base: Offset, kind: Kind) -> io::Result<Arc<dyn File>> {
        self.opened(base, kind, OpenMode::Empty)
    }

    fn opened(&self, base: Offset, kind: Kind, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let file = self.dir.open(&self.name(base, kind), mode)?;
        self.open.keep(self.key(base, kind), Arc::clone(&file));
        Ok(file)
    }

    /// Atomically replaces a segment file.
    pub(crate) fn replace(&self, base: Offset, kind: Kind, bytes: &[u8]) -> io::Result<()> {
        self.dir.replace(&kind.name(base), bytes)?;
        self.open.forget(self.key(base, kind));
        Ok(())
    }

    /// Removes a segment's file.
    pub(crate) fn remove(&self, base: Offset, kind: Kind) -> io::Result<()> {
        self.open.forget(self.key(base, kind));
        self.dir.remove_if_there(&self.name(base, kind))
    }
}

impl Drop for LogFiles {
    fn drop(&mut self) {
        self.open.forget_log(self.log);
    }
}
