//! Tests of intact, truncated and corrupted log directories of a real broker, recorded by
//! `interop/tests/storage/record`.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use expect_test::expect_file;
use klamm_explain::log::{Batch, Cutter, Entry, IndexEntries, producers};
use klamm_explain::text::{Look, log_entry};
use klamm_explain::{Contents, Options, decode, input::Form, json};
use klamm_protocol::Bytes;

use super::entries;
use crate::support::{assert_tiles, seed};

/// A file that was recorded.
struct File {
    /// Its directory and its name.
    place: String,
    form: Form,
    contents: Contents,
    bytes: Bytes,
}

fn files() -> Vec<File> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/logs");
    let mut files = Vec::new();
    for directory in sorted(&root) {
        let topic = directory.file_name().unwrap().to_str().unwrap();
        for path in sorted(&directory) {
            let name = path.file_name().unwrap().to_str().unwrap();
            files.push(File {
                place: format!("{topic}/{name}"),
                form: Form::tell(&[], Some(name)),
                contents: Contents::of_directory(topic),
                bytes: std::fs::read(&path).unwrap().into(),
            });
        }
    }
    files
}

fn sorted(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Segments and snapshots.
fn segments() -> Vec<File> {
    let mut files = files();
    files.retain(|file| matches!(file.form, Form::Log | Form::Snapshot));
    assert!(
        files.len() > 8,
        "expected more than 8 recorded segments, found {}",
        files.len()
    );
    files
}

fn batches(file: &File) -> Vec<Bytes> {
    let mut cutter = Cutter::default();
    cutter.feed(&file.bytes);
    let mut batches = Vec::new();
    while let Some(piece) = cutter.next_batch() {
        batches.push(piece.bytes);
    }
    assert_eq!(
        cutter.finish(),
        None,
        "{}: log segment must end with a complete batch",
        file.place
    );
    batches
}

fn records(bytes: Bytes, contents: Contents, is_cut: bool) -> Vec<Entry> {
    let mut found = Vec::new();
    if let Ok(batch) = Batch::new(bytes, contents, is_cut) {
        let ended = batch.entries(&Options::default(), &mut |entry| {
            found.push(entry);
            Ok::<(), ()>(())
        });
        assert!(!is_cut || ended == Ok(None));
    }
    found
}

#[test]
fn every_record_in_log_segments_of_a_real_broker_decodes_without_errors() {
    let mut shown = String::new();
    for file in segments() {
        let (found, tail) = entries(&file.bytes, file.contents);
        assert_eq!(
            tail, None,
            "{}: log segment must end with a complete batch",
            file.place
        );
        writeln!(shown, "{}: {} records", file.place, found.len()).unwrap();
        for (batch, entry) in &found {
            assert_eq!(
                batch.problem(),
                None,
                "{}: record batch must be valid",
                file.place
            );
            assert!(
                entry.problems().is_empty(),
                "{}: record must decode without errors: {entry:?}",
                file.place
            );
        }
        for (batch, entry) in found.iter().take(12) {
            shown.push_str(&log_entry(batch, entry, Look::default()));
        }
        let tree = decode::records(file.bytes, file.contents, &Options::default());
        assert_tiles(&tree, &file.place);
        assert!(
            tree.problems.is_empty(),
            "{}: records must decode without errors",
            file.place
        );
    }
    expect_file!["../../snapshots/logs.txt"].assert_eq(&shown);
}

/// The records before the truncation point must match those of the complete batch.
#[test]
fn records_before_the_truncation_point_of_a_batch_are_decoded() {
    for file in segments() {
        for whole in batches(&file) {
            let all = records(whole.clone(), file.contents, false);
            let is_compressed = decode::records(whole.clone(), file.contents, &Options::default())
                .root
                .children
                .iter()
                .any(|node| node.children.iter().any(|node| node.inside.is_some()));
            let mut before = 0;
            for len in 1..whole.len() {
                let place = format!("{}, {:?} cut at {len}", file.place, all[0].offset);
                let cut = whole.slice(..len);
                let tree = decode::records(cut.clone(), file.contents, &Options::default());
                assert_tiles(&tree, &place);
                assert!(
                    !tree.problems.is_empty(),
                    "{place}: truncation was not detected"
                );
                let here = records(cut, file.contents, true);
                assert!(
                    here.len() >= before && here.len() < all.len(),
                    "{place}: wrong number of records decoded from the truncated batch"
                );
                before = here.len();
                for (here, whole) in here.iter().zip(&all) {
                    assert_eq!(
                        (here.offset, &here.kind),
                        (whole.offset, &whole.kind),
                        "{place}: record offset or type differs from the complete batch"
                    );
                    assert_eq!(
                        here.says(),
                        whole.says(),
                        "{place}: record content differs from the complete batch"
                    );
                }
            }
            assert!(
                is_compressed || before == all.len() - 1,
                "{}: all records before the truncated one must be decoded",
                file.place
            );
        }
    }
}

#[test]
fn decoding_corrupted_log_segments_of_a_real_broker_never_panics() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    for file in segments() {
        let place = format!("{}, KLAMM_SEED={seed}", file.place);
        for batch in batches(&file) {
            for _ in 0..20 {
                let mut bytes = batch.to_vec();
                for _ in 0..=rng.usize(..3) {
                    let at = rng.usize(..bytes.len());
                    bytes[at] ^= 1 << rng.u8(..8);
                }
                let (found, _) = entries(&bytes, file.contents);
                for (batch, entry) in &found {
                    log_entry(batch, entry, Look::default());
                    json::log_entry(batch, entry, 0).to_string();
                }
                let tree = decode::records(bytes.into(), file.contents, &Options::default());
                assert_tiles(&tree, &place);
            }
        }
    }
}

/// Covers intact, truncated and corrupted producer snapshots, and truncated indexes.
#[test]
fn damaged_producer_snapshots_and_indexes_are_detected() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut count = 0;
    for File {
        place, form, bytes, ..
    } in files()
    {
        if form == Form::Producers {
            let tree = producers(bytes.clone(), &Options::default());
            assert!(
                tree.problems.is_empty(),
                "{place}: producer snapshot must decode without errors: {:?}",
                tree.problems
            );
            for len in 0..bytes.len() {
                let mut changed = bytes[..=len].to_vec();
                changed[rng.usize(..=len)] ^= 1 << rng.u8(..8);
                let trees = [bytes.slice(..len), changed.into()]
                    .map(|bytes| producers(bytes, &Options::default()));
                for tree in trees {
                    assert_tiles(&tree, &format!("{place}, {len}, KLAMM_SEED={seed}"));
                    assert!(
                        !tree.is_sound(),
                        "{place}: corruption at byte {len} was not detected, KLAMM_SEED={seed}"
                    );
                }
            }
        } else if let Some(kind) = form.index_kind() {
            for len in 0..=bytes.len() {
                let mut entries = IndexEntries::new(kind, 0, bytes.slice(..len));
                let read = entries.by_ref().count() * kind.entry_len();
                assert_eq!(
                    read + entries.rest().len(),
                    len,
                    "{place}: index entries and trailing bytes must add up to the file size"
                );
                // Trailing zeros are preallocated space; other trailing bytes are corruption.
                let is_whole = entries.rest().is_empty();
                let has_room = entries.rest().iter().all(|byte| *byte == 0);
                assert_eq!(
                    is_whole,
                    len % kind.entry_len() == 0,
                    "{place}: wrong trailing bytes in an index truncated to {len} bytes"
                );
                assert_eq!(
                    entries.is_sound(),
                    has_room,
                    "{place}: index of {len} bytes must be valid only if trailing bytes are zero"
                );
            }
        } else {
            continue;
        }
        count += 1;
    }
    assert!(
        count > 10,
        "expected more than 10 snapshots and indexes, checked {count}"
    );
}

/// If the topic is not specified, it is inferred from the segment's records.
#[test]
fn internal_topic_of_a_log_segment_is_inferred_from_its_records() {
    let mut inferred = 0;
    for file in segments() {
        let guess = Contents::guess(&file.bytes);
        // A segment with only control records does not identify its topic.
        assert!(
            guess == file.contents || guess == Contents::Opaque,
            "{}: wrong internal topic inferred from the records: {guess:?}",
            file.place
        );
        inferred += usize::from(guess != Contents::Opaque);
    }
    assert!(
        inferred >= 5,
        "internal topic was inferred for only {inferred} log segments, expected at least 5"
    );
    assert_eq!(Contents::guess(b""), Contents::Opaque);
    assert_eq!(
        Contents::guess(&klamm_explain::EMPTY_BATCH),
        Contents::Opaque
    );
}

/// The HTML page of a file must report it as valid or corrupt, as the text output does.
#[test]
fn every_log_directory_file_renders_as_html() {
    for file in files() {
        let name = file.place.rsplit_once('/').unwrap().1;
        let ask = klamm_explain::html::Ask {
            name: Some(name.to_owned()),
            ..Default::default()
        };
        for (len, is_sound) in [
            (file.bytes.len(), true),
            (0, file.form != Form::Producers),
            (file.bytes.len() - 1, file.form == Form::Text),
        ] {
            let page = klamm_explain::html::decoded(file.bytes.slice(..len), &ask);
            assert_eq!(
                page.is_sound, is_sound,
                "{}: HTML page misreports whether the file is valid: {}",
                file.place, page.html
            );
        }
    }
}
