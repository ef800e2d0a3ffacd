//! Every way in which the end of a log can be torn, and every bit that can flip.

use klamm_log::testing::{Crash, MemDir};
use klamm_log::{Dir, Log, LogError, LogOptions, Recover, Recovery};
use klamm_protocol::records::{BatchHeader, RecordBatch};
use klamm_protocol::{LeaderEpoch, Offset};

use crate::support::{SMALL, TOPIC, all, batch, open};

const FILE: &str = "00000000000000000000.log";
const EPOCHS: &str = "leader-epoch-checkpoint";
/// The metadata log's, and those of a broker's logs.
const BOTH: [LogOptions; 2] = [SMALL, TOPIC];

/// A log of one segment, as its files are.
struct Written {
    files: MemDir,
    batches: Vec<RecordBatch>,
    /// Where each batch begins.
    starts: Vec<usize>,
}

/// A log with batches of different sizes, two of each leader epoch.
fn written(count: i64) -> Written {
    let files = MemDir::default();
    let (mut log, _) = open(&files, SMALL, Recover::All).unwrap();
    let (mut batches, mut starts) = (Vec::new(), Vec::new());
    for base in 0..count {
        let batch = batch(base, base as i32 / 2, 1, 20 + base as usize * 9, base);
        starts.push(log.len() as usize);
        log.append(batch.bytes().clone(), 0).unwrap();
        batches.push(batch);
    }
    assert_eq!(log.segments().count(), 1);
    log.close().unwrap();
    Written {
        files,
        batches,
        starts,
    }
}

fn reopened(bytes: &[u8], options: LogOptions) -> Result<(Log, Recovery), LogError> {
    let dir = MemDir::default();
    dir.put(FILE, bytes);
    open(&dir, options, Recover::All)
}

#[test]
fn recovery_of_a_segment_torn_at_any_byte_keeps_all_complete_batches() {
    let log = written(8);
    let (bytes, ends) = (log.bytes(), log.starts.iter().skip(1));
    let ends: Vec<usize> = ends.copied().chain([bytes.len()]).collect();
    for options in BOTH {
        for len in 0..=bytes.len() {
            let (opened, recovery) = reopened(&bytes[..len], options).unwrap();
            let whole = ends.iter().take_while(|&&end| end <= len).count();
            assert_eq!(
                all(&opened),
                log.batches[..whole],
                "recovery must keep every complete batch of a segment truncated to {len} bytes"
            );
            let kept = whole.checked_sub(1).map_or(0, |last| ends[last]);
            let cut = recovery.cut.map_or(0, |cut| cut.bytes as usize);
            assert_eq!(
                cut,
                len - kept,
                "recovery must discard only the partial batch of a segment truncated to {len} bytes"
            );
        }
    }
}

#[test]
fn log_recovery_truncates_trailing_zeros_from_the_segment() {
    let log = written(4);
    let bytes = log.bytes();
    for options in BOTH {
        for zeros in [1, 11, 12, 61, 700, 5000] {
            let mut longer = bytes.clone();
            longer.resize(bytes.len() + zeros, 0);
            let (opened, recovery) = reopened(&longer, options).unwrap();
            assert_eq!(all(&opened), log.batches);
            assert_eq!(recovery.cut.unwrap().bytes, zeros as u64);
        }
    }
}

/// What is known of a log besides its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Known {
    Nothing,
    /// Its leader epochs, and that all but the last batch was flushed.
    Epochs,
    /// That all of it was flushed, too.
    Flushed,
    /// That it was closed, which leaves its last batch to be read.
    Closed,
}

impl Written {
    fn bytes(&self) -> Vec<u8> {
        self.files.bytes(FILE).unwrap()
    }

    fn opened_with(
        &self,
        segment: &[u8],
        known: Known,
        options: LogOptions,
    ) -> Result<(Log, Recovery), LogError> {
        let end = self.batches.len() as i64;
        let (names, recover) = match known {
            Known::Nothing => (vec![], Recover::All),
            Known::Epochs => (vec![EPOCHS.into()], Recover::From(Offset(end - 1))),
            Known::Flushed => (vec![EPOCHS.into()], Recover::From(Offset(end))),
            Known::Closed => (
                self.files.names().unwrap(),
                Recover::Closed(Some(Offset(end))),
            ),
        };
        let dir = MemDir::default();
        for name in names {
            dir.put(&name, &self.files.bytes(&name).unwrap());
        }
        dir.put(FILE, segment);
        open(&dir, options, recover)
    }

    /// Whether nothing on the disk tells that a batch had another header, with the CRC that it has.
    fn may_be(
        &self,
        place: usize,
        header: &BatchHeader,
        known: Known,
        options: LogOptions,
    ) -> bool {
        let epoch_of =
            |place: usize| Some(self.batches.get(place)?.header().partition_leader_epoch);
        let was = self.batches[place].header();
        let is_last = place + 1 == self.batches.len();
        if header.base_offset != was.base_offset {
            // Of a topic that was compacted there may be gaps. What follows begins too early then; and
            // where the log has ended once there is none. Segments have less than 2^31 offsets.
            let is_in_reach = header.base_offset.0 <= i64::from(i32::MAX);
            return header.base_offset > was.base_offset
                && is_in_reach
                && is_last
                && !options.contiguous
                && known < Known::Flushed;
        }
        let before = place.checked_sub(1).and_then(epoch_of);
        let epoch = Some(header.partition_leader_epoch);
        let is_in_order =
            before <= epoch && epoch_of(place + 1).is_none_or(|after| epoch <= Some(after));
        // Of the first batch of an epoch either the checkpoint is right or the batch.
        let is_first = before != epoch_of(place);
        is_in_order && epoch >= Some(LeaderEpoch(0)) && (is_first || known == Known::Nothing)
    }
}

/// A flipped bit is found, wherever it is, and never costs a good batch: it stops the start, or, in a
/// last batch that was not flushed, it looks like a torn end. Not covered by the CRC are a batch's
/// base offset and leader epoch: `Written::may_be` says when they are believed.
#[test]
fn detectable_bit_flip_in_a_batch_fails_log_recovery_or_truncates_that_batch() {
    for count in [7, 8] {
        let log = written(count);
        for options in BOTH {
            for known in [Known::Nothing, Known::Epochs, Known::Flushed, Known::Closed] {
                flip_all(&log, known, options);
            }
        }
    }
}

fn flip_all(log: &Written, known: Known, options: LogOptions) {
    let bytes = log.bytes();
    let (last, good) = log.batches.split_last().unwrap();
    let last_start = bytes.len() - last.bytes().len();
    for (place, &start) in log.starts.iter().enumerate() {
        let is_last = start == last_start;
        // With one batch less only the last one is another: the first of its epoch.
        if !is_last && (known == Known::Closed || log.batches.len() == 7) {
            continue;
        }
        // What the CRC covers is looked at in the same way, whatever else is known.
        let len = match (known, options.contiguous) {
            (Known::Nothing, false) => log.batches[place].bytes().len(),
            _ => 21,
        };
        for bit in 0..len * 8 {
            let mut flipped = bytes.clone();
            flipped[start + bit / 8] ^= 1 << (bit % 8);
            let header = BatchHeader::from_bytes(flipped[start..].first_chunk().unwrap());
            let is_covered = !(0..8).contains(&(bit / 8)) && !(12..16).contains(&(bit / 8));
            let may_be = !is_covered && log.may_be(place, &header, known, options);
            let case = format!("batch {place}, bit {bit}, {known:?}, {options:?}");
            match log.opened_with(&flipped, known, options) {
                Err(LogError::Corrupt { position, .. }) => {
                    assert!(
                        !may_be && position <= last_start as u64,
                        "{case}: unexpected corruption error at position {position}"
                    );
                }
                Ok((opened, Recovery { cut: Some(_), .. })) => {
                    assert!(
                        !may_be && is_last && known < Known::Flushed,
                        "{case}: only a corrupt, unflushed last batch may be truncated"
                    );
                    assert_eq!(
                        all(&opened),
                        good,
                        "{case}: recovery must keep every batch before the corrupt one"
                    );
                }
                Ok((opened, Recovery { unsure_from, .. })) => {
                    assert!(may_be, "{case}: recovery missed a detectable bit flip");
                    assert_eq!(
                        *all(&opened)[place].header(),
                        header,
                        "{case}: recovery must keep a batch with an undetectable bit flip"
                    );
                    // Recovery reports the suspect offset, so that a follower can refetch the batch.
                    let was = log.batches[place].header().base_offset;
                    let has_moved = header.base_offset != was;
                    assert_eq!(
                        unsure_from,
                        has_moved.then_some(was),
                        "{case}: recovery must flag a base offset as suspect only if it changed"
                    );
                }
                Err(e) => panic!("{case}: expected a corruption error, got {e}"),
            }
        }
    }
}

#[test]
fn batch_whose_last_offset_overflows_is_reported_as_corrupt() {
    let mut bytes = batch(0, 0, 2, 10, 0).into_bytes().to_vec();
    bytes[..8].copy_from_slice(&i64::MAX.to_be_bytes());
    let opened = reopened(&bytes, TOPIC);
    assert!(matches!(opened, Err(LogError::Corrupt { .. })));
}

#[test]
fn recovery_never_truncates_below_the_recovery_point() {
    let log = written(8);
    let bytes = log.bytes();
    let dir = MemDir::default();
    dir.put(FILE, &bytes[..bytes.len() - 1]);
    dir.put(EPOCHS, &log.files.bytes(EPOCHS).unwrap());
    match open(&dir, SMALL, Recover::From(Offset(8))) {
        Err(LogError::Corrupt { offset, .. }) => assert_eq!(offset, Offset(7)),
        other => panic!("expected a corruption error, got {other:?}"),
    }
    assert_eq!(
        dir.bytes(FILE).unwrap().len(),
        bytes.len() - 1,
        "failed recovery must not truncate the segment"
    );
    let (log, _) = open(&dir, SMALL, Recover::From(Offset(7))).unwrap();
    assert_eq!(log.end(), Offset(7));
}

/// Sectors that were not written read as zeros; later ones were.
#[test]
fn recovery_truncates_partially_written_data_and_keeps_flushed_records() {
    for flushed in 0..12 {
        for seed in 0..200 {
            let options = BOTH[seed as usize % 2];
            let mut rng = fastrand::Rng::with_seed(seed);
            let dir = MemDir::default();
            let (mut log, _) = open(&dir, options, Recover::All).unwrap();
            let mut batches = Vec::new();
            for base in 0..12 {
                let batch = batch(base, 0, 1, rng.usize(0..200), base);
                log.append(batch.bytes().clone(), 0).unwrap();
                batches.push(batch);
                if base + 1 == flushed {
                    log.flush().unwrap();
                }
            }
            drop(log);
            dir.crash(Crash::Random, |below| rng.usize(0..below));
            let (log, _) = open(&dir, options, Recover::All)
                .unwrap_or_else(|e| panic!("flushed {flushed}, seed {seed}: recovery failed: {e}"));
            let end = log.end().0;
            assert!(
                end >= flushed,
                "seed {seed}: recovery lost records below flushed offset {flushed}"
            );
            assert_eq!(all(&log), batches[..end as usize]);
        }
    }
}

#[test]
fn corruption_in_an_inactive_segment_fails_recovery() {
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, SMALL, Recover::All).unwrap();
    for base in 0..20 {
        log.append(batch(base, 0, 1, 200, base).into_bytes(), 0)
            .unwrap();
    }
    log.flush().unwrap();
    assert!(log.segments().count() > 2);
    drop(log);
    let bytes = dir.bytes(FILE).unwrap();
    for len in [bytes.len() - 1, 1, 0] {
        let copy = MemDir::default();
        for name in klamm_log::Dir::names(&dir).unwrap() {
            copy.put(&name, &dir.bytes(&name).unwrap());
        }
        copy.put(FILE, &bytes[..len]);
        match open(&copy, SMALL, Recover::All) {
            Err(LogError::Corrupt { file, .. }) => assert!(file.ends_with(FILE)),
            other => panic!("segment of {len} bytes: expected a corruption error, got {other:?}"),
        }
        // Unless it is known to be good, or not looked at.
        if len > 0 {
            open(&copy, SMALL, Recover::Closed(None)).unwrap();
        }
    }
}
