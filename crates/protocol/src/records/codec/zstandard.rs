//! Zstandard compression.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use std::cell::Cell;
use std::io::Cursor;

use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall;
use zstd::zstd_safe::{CCtx, DCtx, compress_bound, get_error_name, get_frame_content_size};

use super::{Fault, broken, buffer};

/// The highest compression ratio that is assumed when first allocating the output buffer. The limit
/// guards against a zstd frame that declares a bogus uncompressed size.
const MAX_TRUSTED_RATIO: usize = 64;
/// The minimum output allocation in bytes.
const MIN_CAPACITY: usize = 4 << 10;

/// The size in bytes of the largest compression context that is cached for reuse.
const KEPT_ENCODER_LEN: usize = 4 << 20;

std::thread_local! {
    // Contexts are cached per thread, because creating one takes twice as long as processing a
    // typical batch. No state carries over between batches.
    static DECODER: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
    static ENCODER: Cell<Option<CCtx<'static>>> = const { Cell::new(None) };
}

/// Decompresses one or more zstd frames with the single-pass (non-streaming) decoder.
///
/// The single-pass decoder needs no separate window buffer. A streaming decoder would allocate the
/// window size that the frame header declares, up to 128 MiB for a batch of a few bytes. Rejecting
/// large windows is not an option, because a high `compression.zstd.level` produces them.
///
/// The output buffer must be allocated in advance, so its size is estimated. If it is too small,
/// decompression restarts with four times the size. All failed attempts together cost a third of
/// the final one.
pub(super) fn decompress(input: &[u8], limit: usize) -> Result<Vec<u8>, Fault> {
    let most = input
        .len()
        .saturating_mul(MAX_TRUSTED_RATIO)
        .saturating_add(MIN_CAPACITY);
    let guess = match get_frame_content_size(input) {
        Ok(Some(size)) => usize::try_from(size).unwrap_or(usize::MAX).min(most),
        // Apache's Java client streams, so its frames do not state their size.
        _ => input.len().saturating_mul(8).saturating_add(MIN_CAPACITY),
    };
    let context = DECODER.take().or_else(DCtx::try_create);
    let mut context = context.ok_or_else(|| broken("out of memory"))?;
    let result = decompress_guessing(&mut context, input, guess, limit);
    DECODER.set(Some(context));
    result
}

fn decompress_guessing(
    context: &mut DCtx<'_>,
    input: &[u8],
    guess: usize,
    limit: usize,
) -> Result<Vec<u8>, Fault> {
    let mut room = guess.min(limit);
    let mut output = Vec::new();
    loop {
        output.reserve_exact(room);
        let Err(code) = context.decompress(&mut output, input) else {
            break;
        };
        if code.wrapping_neg() != ZSTD_error_dstSize_tooSmall as usize {
            return Err(broken(get_error_name(code)));
        }
        if room >= limit {
            return Err(Fault::Limit);
        }
        output = Vec::new();
        room = room.saturating_mul(4).max(MIN_CAPACITY).min(limit);
    }
    // The allocator may have given more room than was asked for.
    if output.len() > limit {
        Err(Fault::Limit)
    } else {
        Ok(output)
    }
}

/// Compresses `input` as one zstd frame that declares its uncompressed size.
pub(super) fn compress(input: &[u8], level: Option<i32>, head: usize) -> Result<Vec<u8>, String> {
    let context = ENCODER.take().or_else(CCtx::try_create);
    let mut context = context.ok_or_else(|| "out of memory".to_string())?;
    let mut out = Cursor::new(buffer(head, compress_bound(input.len())));
    out.set_position(head as u64);
    context
        .compress(
            &mut out,
            input,
            level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL),
        )
        .map_err(|code| get_error_name(code).to_string())?;
    if context.sizeof() <= KEPT_ENCODER_LEN {
        ENCODER.set(Some(context));
    }
    Ok(out.into_inner())
}
