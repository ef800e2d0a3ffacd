mod batches;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use klamm_protocol::{EpochEntry, LeaderEpoch, LeaderEpochs, Offset};

use super::files_there::find_segments;
use super::slice::Cuts;
use super::{EPOCHS_FILE, Log};
use crate::checkpoint;
use crate::error::{After, Damage, LogError};
use crate::files::{LogFiles, OpenFiles};
use crate::names::{Kind, number};
use crate::options::LogOptions;
use crate::scan::{Rules, Step};
use crate::segment::{Active, Segment};
use crate::storage::Dir;
use crate::tail;

/// How much of a log is read when it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recover {
    /// All of it: nothing is known.
    All,
    /// The segments that go on after this offset, which was flushed (the recovery point).
    From(Offset),
    /// Only its end: it was closed cleanly, at this offset if that is known.
    Closed(Option<Offset>),
}

impl Recover {
    /// Up to where everything was flushed, if that is known.
    fn flushed(self) -> Option<Offset> {
        match self {
            Self::All => None,
            Self::From(point) => Some(point),
            Self::Closed(end) => end,
        }
    }
}

/// What was found out, and done, when a log was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// What was cut off at the end.
    pub cut: Option<Cut>,
    /// Where the log ends but for its last batch, if that comes after a gap and nothing tells that it
    /// belongs there. Who can get it again had better cut it off.
    pub unsure_from: Option<Offset>,
    /// Bytes of batches that were read and compared with their checksums.
    pub verified_bytes: u64,
    /// Whether `leader-epoch-checkpoint` was missing or unreadable, and was made again.
    pub epochs_rebuilt: bool,
}

/// What was cut off at the end of a log, since the last one who wrote did not flush it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cut {bytes} bytes off the end of {} at byte {position}, offset {offset}: {damage}. They were \
     written shortly before a crash and not flushed",
    file.display()
)]
pub struct Cut {
    /// The segment's file.
    pub file: PathBuf,
    /// Its new length.
    pub position: u64,
    /// How many bytes were after that.
    pub bytes: u64,
    /// The offset that the next record gets.
    pub offset: Offset,
    /// What is wrong with the first batch that was cut off.
    pub damage: Damage,
}

impl Log {
    /// Opens the log in a directory, or begins one at offset `start` where there is none.
    ///
    /// `start` is the first offset that may be read, as far as the caller knows it from
    /// `log-start-offset-checkpoint`; records before the first segment are gone in any case.
    ///
    /// After a crash it cuts off a torn end, which [`Recovery::cut`] tells. Damage before the end is
    /// [`LogError::Corrupt`], and nothing is changed. A message in format v0 or v1 is
    /// [`LogError::Unreadable`].
    ///
    /// A batch's CRC does not cover its base offset and its leader epoch. They are compared with the
    /// batches around, with `leader-epoch-checkpoint`, and with where the log is known to have ended.
    /// Where all of these go with a wrong one nothing on the disk tells, and it is believed:
    ///
    /// - a larger base offset of the log's last batch, where there may be gaps
    ///   ([`LogOptions::contiguous`]) and the batch was not known to be flushed:
    ///   [`Recovery::unsure_from`] is there then;
    /// - another leader epoch of the first batch of an epoch, if it is not before that of the batch
    ///   before, nor after that of the batch that follows. Without `leader-epoch-checkpoint` that holds
    ///   for every batch.
    pub fn open(
        dir: Arc<dyn Dir>,
        open_files: Arc<OpenFiles>,
        options: LogOptions,
        recover: Recover,
        start: Offset,
    ) -> Result<(Self, Recovery), LogError> {
        let files = LogFiles::new(dir, open_files);
        let mut recovery = Recovery::default();
        let mut segments = find_segments(&files)?;
        let known_to = recover.flushed();
        let (epochs, recover) = match read_epochs(&*files.dir) {
            Ok(Some(epochs)) => (epochs, recover),
            missing => {
                let is_empty = segments.iter().all(|segment| segment.len == 0);
                recovery.epochs_rebuilt = !(is_empty && matches!(missing, Ok(None)));
                if let Err(e @ LogError::Io { .. }) = missing {
                    return Err(e);
                }
                (LeaderEpochs::default(), Recover::All)
            }
        };
        if options.refuse_emptied
            && segments.iter().all(|segment| segment.len == 0)
            && let Some(lost) = lost(&epochs, known_to)
        {
            let dir = files.dir.path().to_owned();
            return Err(LogError::Emptied { dir, lost });
        }
        let interval = options.index_interval_bytes.into();
        let (last, made) = match segments.pop() {
            Some(last) => (last, None),
            None => {
                let made = Active::create(&files, start, interval)?;
                (made.segment, Some(made))
            }
        };
        let mut opening = Opening {
            next: segments.first().unwrap_or(&last).base,
            epoch: LeaderEpoch(-1),
            known: epochs.clone(),
            epochs,
            files,
            options,
            recover,
            known_to,
            has_closed: !segments.is_empty(),
            recovery,
        };
        for (segment, next) in segments
            .iter()
            .zip(segments[1.min(segments.len())..].iter().chain([&last]))
        {
            opening.closed(*segment, next.base)?;
        }
        let active = match made {
            // There is nothing to recover, which would be flushed.
            Some(made) => made,
            None => opening.last(last)?,
        };
        let Opening {
            next: end,
            mut epochs,
            known,
            files,
            recovery,
            ..
        } = opening;
        let start = start.clamp(segments.first().unwrap_or(&active.segment).base, end);
        epochs.truncate(end);
        epochs.delete_before(start);
        let log = Self {
            files,
            options,
            closed: segments,
            active,
            start,
            end,
            flushed: end,
            non_transactional_from: end,
            failed: false,
            repairs: Mutex::new(()),
            cuts: Cuts::default(),
            epochs,
        };
        if log.epochs != known || recovery.epochs_rebuilt {
            log.write_epochs()?;
        }
        // A crash, or a torn end, may have left some that tell of records that are gone.
        log.retain_producer_snapshots(|at| at <= end)?;
        Ok((log, recovery))
    }
}

fn read_epochs(dir: &dyn Dir) -> Result<Option<LeaderEpochs>, LogError> {
    let entry = |line: &str| {
        let (epoch, start) = line.split_once(' ')?;
        Some(EpochEntry {
            epoch: LeaderEpoch(number(epoch)?),
            start: Offset(number(start)?),
        })
    };
    let entries = checkpoint::read(dir, EPOCHS_FILE, entry)?;
    Ok((!entries.is_empty()).then(|| LeaderEpochs::from_entries(entries)))
}

/// The last leader epoch of a log without a batch, if there was one of it that was not removed on
/// purpose: with a snapshot that has what is before an offset, the epoch of that offset is kept.
///
/// Apache Kafka writes down an epoch before its first batch. A new controller of its own that is killed
/// in between looks the same, and is formatted once more: nobody could tell it from one that lost all.
fn lost(epochs: &LeaderEpochs, known_to: Option<Offset>) -> Option<EpochEntry> {
    let last = epochs.entries().last().copied()?;
    known_to.is_none_or(|to| last.start > to).then_some(last)
}

struct Opening {
    files: LogFiles,
    options: LogOptions,
    recover: Recover,
    /// The recovery point, if there is one: the log was begun before it was written.
    known_to: Option<Offset>,
    /// Whether there are segments before the last.
    has_closed: bool,
    recovery: Recovery,
    /// As in the file.
    known: LeaderEpochs,
    epochs: LeaderEpochs,
    /// The offset that comes next, and the newest epoch so far.
    next: Offset,
    epoch: LeaderEpoch,
}

impl Opening {
    fn rules(&self, segment: Segment) -> Rules {
        Rules {
            base: segment.base,
            contiguous: self.options.contiguous,
        }
    }

    /// A segment that is not the last: every byte of it has to be good.
    fn closed(&mut self, segment: Segment, next: Offset) -> Result<(), LogError> {
        let is_flushed = match self.recover {
            Recover::All => false,
            Recover::From(point) => next <= point,
            Recover::Closed(_) => true,
        };
        if is_flushed {
            self.next = next;
            return Ok(());
        }
        // Compaction, which leaves the last segment alone, may have left a gap anywhere in it.
        let (mut scanned, end) = self.scan(segment, None, None)?;
        let gap = self.next > next || self.options.contiguous && self.next < next;
        let damage = end.damage.or(gap.then_some(Damage::BaseOffset {
            said: next,
            expected: self.next,
        }));
        if let Some(damage) = damage {
            return Err(self.corrupt(segment, end.position, damage, After::Segment(next)));
        }
        self.next = next;
        // Who wrote it was killed, perhaps, and had not flushed it.
        scanned.sync(&self.files)?;
        scanned.replace_indexes(&self.files)
    }

    /// The segment that is written next.
    fn last(&mut self, segment: Segment) -> Result<Active, LogError> {
        if let Recover::Closed(_) = self.recover
            && let Some(active) = self.clean_end(segment)?
        {
            return Ok(active);
        }
        let (mut scanned, end) = self.scan(segment, None, self.known_to)?;
        if let Some(damage) = end.damage {
            self.cut(segment, end.position, damage)?;
        }
        // A broker has thousands of logs, most of them idle: what is durable is not flushed again.
        let is_flushed = |to: Offset| self.known_to.is_some_and(|point| to <= point);
        self.recovery.unsure_from = end.after_gap.filter(|_| !is_flushed(self.next));
        if scanned.end() > 0 && !is_flushed(self.next) {
            scanned.sync(&self.files)?;
        }
        let is_begun = match self.has_closed {
            false => self.known_to.is_some(),
            true => self.known_to.is_some_and(|point| segment.base < point),
        };
        if !is_begun {
            let dir = &self.files.dir;
            dir.sync()
                .map_err(LogError::io("flush", dir.path().to_owned()))?;
        }
        // Where all of them are read again anyway, old files are of no use; neither are durable ones,
        // before the segment is closed.
        for index in [&mut scanned.offsets, &mut scanned.times] {
            let rewritten = index.rewrite(&self.files);
            rewritten.map_err(LogError::io("write", self.files.dir.path().to_owned()))?;
        }
        Ok(scanned)
    }

    /// The end of a segment that was closed cleanly, by its indexes; `None` if that does not work out.
    fn clean_end(&mut self, segment: Segment) -> Result<Option<Active>, LogError> {
        let interval = self.options.index_interval_bytes.into();
        let loaded = Active::load(&self.files, segment, interval);
        let loaded = loaded.map_err(LogError::io("read", segment.path(&self.files)))?;
        let Some(mut active) = loaded else {
            return Ok(None);
        };
        let mut first = segment.scanner(&self.files, 0, 4096)?;
        let first = first.step();
        match first.map_err(LogError::io("read", segment.path(&self.files)))? {
            Step::Batch(found) => active.first_timestamp = Some(found.header.max_timestamp),
            Step::End => {}
            Step::Bad(_) => return Ok(None),
        }
        let (next, epochs) = (self.next, self.epochs.clone());
        let (active, end) = self.scan(segment, Some(active), None)?;
        // Few batches were read, and they are at odds with what else is known: the others tell more.
        let is_at_odds = self.known_to.is_some_and(|end| end != self.next) || self.epochs != epochs;
        if end.damage.is_some() || is_at_odds {
            (self.next, self.epochs) = (next, epochs);
            self.epoch = LeaderEpoch(-1);
            return Ok(None);
        }
        Ok(Some(active))
    }

    /// Cuts off the end of the last segment, unless that would lose what was flushed.
    fn cut(&mut self, segment: Segment, position: u64, damage: Damage) -> Result<(), LogError> {
        if let Some(point) = self.known_to
            && self.next < point
        {
            return Err(self.corrupt(segment, position, damage, After::Flushed(point)));
        }
        let path = segment.path(&self.files);
        let file = self.files.file(segment.base, Kind::Log);
        let file = file.map_err(LogError::io("open", path.clone()))?;
        let rules = self.rules(segment);
        let after = tail::not_torn(&file, position, segment.len, damage, rules, self.next);
        if let Some(after) = after.map_err(LogError::io("read", path.clone()))? {
            return Err(self.corrupt(segment, position, damage, after));
        }
        let cut = file.set_size(position).and_then(|()| file.sync());
        cut.map_err(LogError::io("cut", path.clone()))?;
        self.recovery.cut = Some(Cut {
            file: path,
            position,
            bytes: segment.len - position,
            offset: self.next,
            damage,
        });
        Ok(())
    }

    fn corrupt(&self, segment: Segment, position: u64, damage: Damage, after: After) -> LogError {
        LogError::Corrupt {
            file: segment.path(&self.files),
            position,
            offset: self.next,
            damage,
            after,
        }
    }
}
