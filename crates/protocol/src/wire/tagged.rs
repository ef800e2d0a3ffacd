//! Tagged fields (KIP-482).
//!
//! Decoding is stricter than in Apache Kafka: tags must be in ascending order without repeats, and
//! a known field's size must match its contents. A known tag in a version that lacks it is kept as
//! an unknown tag, where Kafka fails.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::Bytes;

use super::{DecodeError, EncodeError, Reader, Writer};

/// An unknown tagged field, preserved as raw bytes (KIP-482).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaggedField {
    /// The tag.
    pub tag: u32,
    /// The field's bytes, without tag and size.
    pub data: Bytes,
}

/// The unknown tagged fields of one struct, in ascending order of their tags.
///
/// They are preserved across decoding and encoding. An empty set is the size of one pointer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaggedFields(
    #[expect(clippy::box_collection, reason = "one word")] Option<Box<Vec<TaggedField>>>,
);

impl TaggedFields {
    /// No tagged fields.
    pub const EMPTY: Self = Self(None);

    /// The fields, in the order in which they are written.
    #[inline]
    pub fn as_slice(&self) -> &[TaggedField] {
        self.0.as_ref().map_or(&[], |fields| fields.as_slice())
    }

    /// Whether there are no fields.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The number of fields.
    #[inline]
    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Adds a field at the end.
    pub fn push(&mut self, tag: u32, data: Bytes) {
        self.0
            .get_or_insert_default()
            .push(TaggedField { tag, data });
    }

    /// Reads the tagged fields of a struct whose schema defines none, keeping each as raw bytes.
    #[inline(always)]
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::read_known(reader, |_, _| Ok(false))
    }

    /// Reads a struct's tagged fields and returns the unknown ones.
    ///
    /// `known` is called with each tag. If it recognizes the tag, it must read the whole value,
    /// exactly its declared size, and return `true`.
    #[inline(always)]
    pub fn read_known<'a>(
        reader: &mut Reader<'a>,
        known: impl FnMut(u32, &mut Reader<'a>) -> Result<bool, DecodeError>,
    ) -> Result<Self, DecodeError> {
        if reader.skip_zero() {
            return Ok(Self::EMPTY);
        }
        let count = reader.unsigned_varint()? as usize;
        Self::read_some(reader, count, known)
    }

    #[cold]
    fn read_some<'a>(
        reader: &mut Reader<'a>,
        count: usize,
        mut known: impl FnMut(u32, &mut Reader<'a>) -> Result<bool, DecodeError>,
    ) -> Result<Self, DecodeError> {
        // A tag and a size take a byte each.
        const LEAST: usize = 2;
        reader.begin_array(count, LEAST)?;
        let mut unknown = Self::EMPTY;
        let mut previous = None;
        for left in (1..=count).rev() {
            reader.begin_element(LEAST);
            let tag = reader.unsigned_varint()?;
            if let Some(previous) = previous.filter(|previous| *previous >= tag) {
                return Err(DecodeError::TagOrder { tag, previous });
            }
            previous = Some(tag);
            let said = reader.unsigned_varint()? as usize;
            let before = reader.remaining();
            if said > before {
                return Err(DecodeError::Truncated {
                    needed: said,
                    left: before,
                });
            }
            if known(tag, reader)? {
                let taken = before - reader.remaining();
                if taken != said {
                    return Err(DecodeError::TagSize { tag, said, taken });
                }
            } else {
                let fields = unknown
                    .0
                    .get_or_insert_with(|| Box::new(Vec::with_capacity(left)));
                fields.push(TaggedField {
                    tag,
                    data: reader.bytes(said)?,
                });
            }
        }
        Ok(unknown)
    }

    /// Validates these unknown tagged fields before encoding. Records an error in `writer` if a tag
    /// is out of order or collides with a schema-defined tag. `known` returns whether the schema
    /// defines a tag in the version being written.
    #[inline(always)]
    pub fn check(&self, known: impl Fn(u32) -> bool, writer: &mut Writer<'_, '_>) {
        if let Some(tag) = self.misplaced(known) {
            writer.refuse(EncodeError::Tag(tag));
        }
    }

    #[inline(always)]
    fn misplaced(&self, known: impl Fn(u32) -> bool) -> Option<u32> {
        if self.is_empty() {
            None
        } else {
            self.misplaced_some(known)
        }
    }

    #[cold]
    fn misplaced_some(&self, known: impl Fn(u32) -> bool) -> Option<u32> {
        let mut least = 0;
        let mut tags = self.as_slice().iter().map(|field| field.tag);
        tags.find(|tag| {
            let is_misplaced = *tag < least || known(*tag);
            least = tag.saturating_add(1);
            is_misplaced
        })
    }

    /// Writes the field count and all fields, for a struct whose schema defines no tagged fields.
    #[inline(always)]
    pub fn write_section<'w, 'm>(&self, mut writer: Writer<'w, 'm>) -> Writer<'w, 'm> {
        if self.is_empty() {
            writer.bool(false);
            return writer;
        }
        self.check(|_| false, &mut writer);
        writer.unsigned_varint(self.len() as u32);
        self.write_some(0..=u32::MAX, writer)
    }

    /// Writes only the unknown fields whose tags are in `tags`, without a field count. This lets
    /// the caller interleave unknown and schema-defined fields in tag order.
    #[inline(always)]
    pub fn write<'w, 'm>(
        &self,
        tags: RangeInclusive<u32>,
        writer: Writer<'w, 'm>,
    ) -> Writer<'w, 'm> {
        if self.is_empty() {
            writer
        } else {
            self.write_some(tags, writer)
        }
    }

    #[cold]
    fn write_some<'w, 'm>(
        &self,
        tags: RangeInclusive<u32>,
        mut writer: Writer<'w, 'm>,
    ) -> Writer<'w, 'm> {
        let fields = self.as_slice().iter();
        for field in fields.filter(|field| tags.contains(&field.tag)) {
            writer.unsigned_varint(field.tag);
            writer.unsigned_varint(field.data.len() as u32);
            writer.raw(&field.data);
        }
        writer
    }
}
