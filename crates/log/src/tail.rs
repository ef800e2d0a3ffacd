//! Distinguishes a torn write from corruption.
//!
//! After a crash, unflushed bytes may be present, missing or partly present. The file may be too
//! short, or contain zeros where a later page reached the disk before an earlier one. Recovery
//! truncates such a tail, because its durability was never guaranteed.
//!
//! Truncating at a flipped bit or an overwritten block would lose durable records. Two rules
//! separate the cases:
//!
//! - If no valid batch follows the damage, it is a torn write.
//! - If a valid batch follows, it is a torn write only if the damage includes an unwritten disk
//!   sector, which reads as zeros.
//!
//! Data before the recovery point is never truncated.

use std::io;
use std::sync::Arc;

use klamm_protocol::Offset;
use klamm_protocol::records::BatchHeader;

use crate::error::{After, Damage};
use crate::scan::{Rules, Scanner, Step};
use crate::segment::SCAN_WINDOW;
use crate::storage::File;

/// The disk sector size. File systems write multiples of it.
const SECTOR_LEN: u64 = 512;
/// The size of the base offset, a batch's first field.
const BASE_OFFSET_LEN: u64 = 8;
/// The combined size of a batch's base offset and length fields. In a valid batch, these bytes are
/// never all zero.
const FRAME_LEN: u64 = 12;

/// Looks for evidence that an invalid batch is corruption rather than a torn write.
///
/// `bad` is the batch's byte position, `len` is the file size, and `next` is the batch's expected
/// base offset.
pub(crate) fn not_torn(
    file: &Arc<dyn File>,
    bad: u64,
    len: u64,
    damage: Damage,
    rules: Rules,
    next: Offset,
) -> io::Result<Option<After>> {
    let mut scanner = Scanner::new(Arc::clone(file), bad, len, SCAN_WINDOW);
    // Base offset and leader epoch are not covered by the CRC: the batch itself may be whole.
    let (follows, damaged_to) = match scanner.step_verified()? {
        Step::Batch(found) => {
            let offset = found.header.base_offset;
            let position = bad;
            (After::Batch { position, offset }, bad + FRAME_LEN)
        }
        _ => match next_whole_batch(file, bad, len, rules, next)? {
            // It may begin in the missing sector, with the zeros of its base offset.
            Some((position, offset)) => (
                After::Batch { position, offset },
                position + BASE_OFFSET_LEN,
            ),
            None => return Ok(None),
        },
    };
    let is_torn = has_hole(file, bad, damaged_to, damage)?;
    Ok((!is_torn).then_some(follows))
}

/// Returns the position and base offset of the next valid batch after an invalid one.
fn next_whole_batch(
    file: &Arc<dyn File>,
    bad: u64,
    len: u64,
    rules: Rules,
    next: Offset,
) -> io::Result<Option<(u64, Offset)>> {
    // Skipping the invalid batch leaves an offset gap.
    let rules = Rules {
        contiguous: false,
        ..rules
    };
    let mut window = Scanner::new(Arc::clone(file), bad, len, SCAN_WINDOW);
    let mut candidates = Scanner::new(Arc::clone(file), bad, len, SCAN_WINDOW);
    for position in bad + 1..(len + 1).saturating_sub(BatchHeader::LEN as u64) {
        let bytes = window.bytes(position, BatchHeader::LEN)?;
        let Some(header) = bytes.first_chunk().map(BatchHeader::from_bytes) else {
            return Ok(None);
        };
        if rules
            .check(&header, next, header.partition_leader_epoch)
            .is_err()
        {
            continue;
        }
        candidates.seek(position);
        if let Step::Batch(found) = candidates.step_verified()? {
            return Ok(Some((found.position, found.header.base_offset)));
        }
    }
    Ok(None)
}

/// Whether a disk sector between the byte positions `start` and `end` is all zeros, which suggests
/// that it was never written.
///
/// `damage` is the defect of the batch at `start`. The first sector is checked only from `start`
/// on, because its earlier bytes belong to the previous batch.
fn has_hole(file: &Arc<dyn File>, start: u64, end: u64, damage: Damage) -> io::Result<bool> {
    let mut bytes = Scanner::new(Arc::clone(file), start, end, SCAN_WINDOW);
    let mut at = start;
    loop {
        let sector_end = (at / SECTOR_LEN + 1) * SECTOR_LEN;
        if sector_end > end {
            return Ok(false);
        }
        let len = sector_end - at;
        let is_zero = bytes.bytes(at, len as usize)?.iter().all(|&byte| byte == 0);
        // A few leading zeros may just be the high bytes of the base offset. If more was zeroed,
        // the base offset check has failed.
        let may_be_written = len < FRAME_LEN && !matches!(damage, Damage::BaseOffset { .. });
        if is_zero && !may_be_written {
            return Ok(true);
        }
        at = sector_end;
    }
}
