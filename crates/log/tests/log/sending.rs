//! Bytes that go from a segment's file to a socket.

use std::io::Read;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use klamm_log::testing::MemDir;
use klamm_log::{Log, LogOptions, OpenFiles, OsDir, Recover, Slice};
use klamm_protocol::Offset;

use crate::support::{SMALL, batch, open};

/// A log of ten batches in a segment of a real directory.
fn on_disk(root: &std::path::Path) -> Log {
    let dir = OsDir::open(root).unwrap();
    let options = LogOptions::TOPIC;
    let (mut log, _) = Log::open(dir, OpenFiles::new(1), options, Recover::All, Offset(0)).unwrap();
    for base in 0..10 {
        let batch = batch(base, 0, 1, 500, base);
        log.append(batch.into_bytes(), 0).unwrap();
    }
    log
}

/// What a socket gets of a slice, and whether that is all of it.
fn sent(slice: &Slice) -> (Vec<u8>, bool) {
    let (to, mut from) = UnixStream::pair().unwrap();
    let mut done = 0;
    while done < slice.len() {
        match slice.send(to.as_fd(), done).unwrap() {
            0 => break,
            sent => done += sent,
        }
    }
    drop(to);
    let mut got = Vec::new();
    from.read_to_end(&mut got).unwrap();
    assert_eq!(got.len(), done);
    (got, done == slice.len())
}

#[test]
fn in_memory_log_slice_is_readable_but_does_not_support_sendfile() {
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, SMALL, Recover::All).unwrap();
    log.append(batch(0, 0, 1, 100, 0).into_bytes(), 0).unwrap();
    let slice = log.read(Offset(0), log.end(), 1000).unwrap();
    assert!(!slice.can_send());
    let (to, _from) = UnixStream::pair().unwrap();
    let refused = slice.send(to.as_fd(), 0).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::Unsupported);
    let whole = slice.bytes().unwrap();
    assert_eq!(slice.read(3, 50).unwrap(), whole.slice(3..53));
    assert_eq!(slice.read(3, 1000).unwrap(), whole.slice(3..));
    assert!(slice.read(1000, 1).unwrap().is_empty());
    let none = log.read(log.end(), log.end(), 1000).unwrap();
    assert!(!none.can_send() && none.bytes().unwrap().is_empty());
}

#[test]
fn sendfile_sends_a_log_slice_even_after_its_segment_is_deleted() {
    let root = tempfile::tempdir().unwrap();
    let mut log = on_disk(root.path());
    let slice = log.read(Offset(2), Offset(7), 10_000).unwrap();
    assert!(slice.can_send());
    let bytes = slice.bytes().unwrap();
    assert_eq!(sent(&slice), (bytes.to_vec(), true));
    // What comes behind it changes nothing, and that its file is removed neither.
    let more = batch(10, 0, 1, 500, 10).into_bytes();
    log.append(more, 0).unwrap();
    log.roll().unwrap();
    log.delete_before(log.end()).unwrap();
    let segment = root.path().join("00000000000000000000.log");
    assert!(!segment.exists());
    assert_eq!(sent(&slice), (bytes.to_vec(), true));
}

#[test]
fn sendfile_stops_at_the_end_of_an_externally_truncated_segment() {
    let root = tempfile::tempdir().unwrap();
    let log = on_disk(root.path());
    let slice = log.read(Offset(2), log.end(), 10_000).unwrap();
    let bytes = slice.bytes().unwrap();
    let segment = root.path().join("00000000000000000000.log");
    let file = std::fs::File::options().write(true).open(segment).unwrap();
    file.set_len(log.len() - 100).unwrap();
    let left = slice.len() - 100;
    assert_eq!(sent(&slice), (bytes[..left].to_vec(), false));
    assert!(slice.bytes().is_err());
}

#[test]
fn pending_log_read_fails_instead_of_returning_records_appended_after_a_truncation() {
    for (to, is_reset) in [(2, false), (0, false), (4, true)] {
        let root = tempfile::tempdir().unwrap();
        let mut log = on_disk(root.path());
        let slice = log.read(Offset(0), Offset(3), 10_000).unwrap();
        match is_reset {
            true => log.reset_to(Offset(to)).unwrap(),
            false => assert_eq!(log.truncate_to(Offset(to)).unwrap(), Offset(to)),
        }
        // As long as before.
        while log.end() < Offset(10) {
            let more = batch(log.end().0, 1, 1, 500, 10);
            log.append(more.into_bytes(), 0).unwrap();
        }
        assert_eq!(sent(&slice), (Vec::new(), false));
        assert!(slice.bytes().is_err());
        let anew = log.read(log.start(), log.end(), 10_000).unwrap();
        assert_eq!(sent(&anew), (anew.bytes().unwrap().to_vec(), true));
    }
}

/// A leader that has become a follower cuts what nobody had but itself, while a slow reader is still
/// given what all have.
#[test]
fn log_slice_below_the_truncation_offset_stays_readable() {
    let root = tempfile::tempdir().unwrap();
    let mut log = on_disk(root.path());
    let slice = log.read(Offset(0), log.end(), 10_000).unwrap();
    let first = log.read(Offset(0), Offset(3), 10_000).unwrap();
    let wanted = first.bytes().unwrap();
    // Nothing is cut where there is nothing.
    log.truncate_to(Offset(10)).unwrap();
    assert!(sent(&slice).1 && slice.bytes().is_ok());
    log.roll().unwrap();
    for cut in [10, 7, 3] {
        let more = batch(log.end().0, 0, 1, 500, 10);
        log.append(more.into_bytes(), 0).unwrap();
        log.truncate_to(Offset(cut)).unwrap();
        assert_eq!(
            sent(&first),
            (wanted.to_vec(), true),
            "earlier read of offsets 0 to 2 must stay valid after truncation to {cut}"
        );
        assert_eq!(
            sent(&slice).1,
            cut == 10,
            "truncation to {cut} must invalidate an earlier read only if it removes its records"
        );
    }
    log.truncate_to(Offset(2)).unwrap();
    assert!(!sent(&first).1 && first.bytes().is_err());
}
