//! Handling of file descriptor exhaustion (EMFILE, ENFILE).

use std::io;
use std::thread::sleep;
use std::time::Duration;

use rustix::io::Errno;

use crate::files;

/// The maximum time to wait for a free file descriptor, retrying every `PAUSE`.
const MAX_WAIT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(10);

/// Runs an operation that needs a file descriptor, retrying while none is available.
///
/// Descriptor exhaustion is transient and is not a disk failure. Cached files are evicted first;
/// after that the operation waits, as it would for a slow disk.
pub(crate) fn with_descriptor<T>(act: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let mut waited = Duration::ZERO;
    loop {
        match act() {
            Err(error) if lacks_descriptor(&error) && waited < MAX_WAIT => {
                if !files::evict_one() {
                    sleep(PAUSE);
                    waited += PAUSE;
                }
            }
            done => return done,
        }
    }
}

fn lacks_descriptor(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::{Arc, Mutex};

    use klamm_protocol::Offset;

    use super::*;
    use crate::files::{LogFiles, OpenFiles};
    use crate::names::Kind;
    use crate::storage::OsDir;

    /// A retry evicts files from every cache of the process, also from that of another test.
    static EVICTION: Mutex<()> = Mutex::new(());

    #[test]
    fn log_closes_cached_segment_files_and_retries_on_emfile() {
        let _exclusive = EVICTION.lock();
        let temporary = tempfile::tempdir().unwrap();
        let dir = OsDir::open(temporary.path()).unwrap();
        let log = LogFiles::new(dir, OpenFiles::new(9));
        let files = [1, 2].map(|base| log.empty(Offset(base), Kind::Log).unwrap());
        let open = || files.iter().filter(|file| Arc::strong_count(file) > 1);
        assert_eq!(open().count(), 2);
        for (error, left) in [(Errno::IO, 2), (Errno::MFILE, 0)] {
            let has_failed = Cell::new(false);
            let done = with_descriptor(|| match open().count() {
                0 => Ok(()),
                _ if error == Errno::IO && has_failed.replace(true) => {
                    panic!("EIO must not be retried")
                }
                _ => Err(error.into()),
            });
            assert_eq!((done.is_ok(), open().count()), (left == 0, left));
        }
    }

    #[test]
    fn enfile_is_retried_until_a_file_descriptor_is_available() {
        let _exclusive = EVICTION.lock();
        let tries = Cell::new(0);
        let done = with_descriptor(|| {
            tries.set(tries.get() + 1);
            match tries.get() {
                3 => Ok(()),
                _ => Err(Errno::NFILE.into()),
            }
        });
        assert!(done.is_ok());
    }
}
