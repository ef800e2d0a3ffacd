//! Array decoding with bounded allocation.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::{Reader, truncated};
use crate::wire::DecodeError;

impl Reader<'_> {
    /// Reads an array of `count` elements. `least` is the minimum encoded size of one element, in
    /// bytes. The `read` callback fills in a `T::default()` that is already in the vector, which
    /// avoids moving large structs.
    #[inline]
    pub fn array<T: Default>(
        &mut self,
        count: usize,
        least: usize,
        into: &mut Vec<T>,
        mut read: impl FnMut(&mut Self, &mut T) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        self.begin_array(count, least)?;
        into.clear();
        into.reserve_exact(count);
        for _ in 0..count {
            self.begin_element(least);
            into.push(T::default());
            if let Some(element) = into.last_mut() {
                read(self, element)?;
            }
        }
        Ok(())
    }

    /// Validates an array's length, so that a bogus `count` cannot cause a huge allocation. `least`
    /// is the minimum encoded size of one element. The remaining input must hold `count * least`
    /// bytes.
    ///
    /// Those bytes are then reserved, so that nested arrays cannot count them again.
    /// `Reader::begin_element` releases one element's share.
    #[inline]
    pub(in crate::wire) fn begin_array(
        &mut self,
        count: usize,
        least: usize,
    ) -> Result<(), DecodeError> {
        let left = self.rest.len().saturating_sub(self.promised);
        match count.checked_mul(least) {
            Some(bytes) if bytes <= left => {
                self.promised += bytes;
                Ok(())
            }
            _ => Err(DecodeError::ImpossibleCount {
                count,
                element: least,
                left,
            }),
        }
    }

    /// Starts reading an array element by releasing the `least` input bytes that `begin_array`
    /// reserved for it. Arrays nested in this element can then count those bytes when their lengths
    /// are validated.
    #[inline]
    pub(in crate::wire) fn begin_element(&mut self, least: usize) {
        self.promised = self.promised.saturating_sub(least);
    }

    /// Reads an array of `count` 32-bit integers.
    #[inline(always)]
    pub fn i32s<const N: usize>(
        &mut self,
        count: usize,
        into: &mut SmallVec<i32, N>,
    ) -> Result<(), DecodeError> {
        let bytes = count.saturating_mul(4);
        let Some((head, rest)) = self.rest.split_at_checked(bytes) else {
            return Err(truncated(bytes, self.rest.len()));
        };
        let before = core::mem::replace(&mut self.rest, rest);
        if count <= N {
            // Decode the full inline capacity regardless of `count`, to avoid a variable-length
            // loop.
            let values = match before.as_chunks::<4>().0.first_chunk::<N>() {
                Some(all) => all.map(i32::from_be_bytes),
                None => last_i32s(head.as_chunks::<4>().0),
            };
            *into = SmallVec::from(values);
            into.truncate(count);
        } else {
            *into = SmallVec::from_vec(many_i32s(head.as_chunks::<4>().0));
        }
        Ok(())
    }
}

#[inline(never)]
fn many_i32s(chunks: &[[u8; 4]]) -> Vec<i32> {
    let values = chunks.iter().map(|chunk| i32::from_be_bytes(*chunk));
    values.collect()
}

/// Decodes `chunks` as big-endian integers, and pads the result with zeros to length `N`. This is
/// the slow path near the end of a frame. The fast path always loads `N` integers, which would read
/// past the end.
#[inline(never)]
fn last_i32s<const N: usize>(chunks: &[[u8; 4]]) -> [i32; N] {
    let mut values = [0; N];
    for (value, chunk) in values.iter_mut().zip(chunks) {
        *value = i32::from_be_bytes(*chunk);
    }
    values
}
