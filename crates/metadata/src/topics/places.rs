//! Compact partition sets.

use klamm_protocol::{PartitionIndex, Uuid};
use smallvec::SmallVec;

use crate::{Place, SharedMap};

/// A set of partitions, stored as one bitset per topic. This is compact because a set usually
/// contains most of a topic's partitions or none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PartitionSet {
    /// Each topic's partition indexes, as a bitset that is never empty.
    topics: SharedMap<Uuid, Bits>,
}

/// A bitset. The last word is never 0, so equal sets have equal representations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Bits(SmallVec<u64, 2>);

const WORD_BITS: usize = u64::BITS as usize;

impl PartitionSet {
    pub(super) fn is_empty(&self) -> bool {
        self.topics.len() == 0
    }

    pub(super) fn len(&self) -> usize {
        self.topics.into_iter().map(|(_, bits)| bits.len()).sum()
    }

    pub(super) fn insert(&mut self, place: Place) {
        self.topics
            .get_or_default_cow(place.topic)
            .insert(number(place));
    }

    pub(super) fn remove(&mut self, place: Place) {
        if let Some(bits) = self.topics.get_mut_cow(&place.topic) {
            bits.remove(number(place));
            if bits.0.is_empty() {
                self.topics.remove_cow(&place.topic);
            }
        }
    }

    /// Iterates in order of topic id and partition index.
    pub(super) fn iter(&self) -> impl Iterator<Item = Place> {
        self.topics.into_iter().flat_map(places)
    }

    /// Like `iter`, but resumes after `last`, which need not be in the set.
    pub(super) fn after(&self, last: Option<Place>) -> impl Iterator<Item = Place> {
        let first = last.map_or(Uuid::from_bytes([0; 16]), |last| last.topic);
        let places = self.topics.range(first..).flat_map(places);
        places.skip_while(move |place| Some(*place) <= last)
    }
}

fn places<'a>((topic, bits): (&'a Uuid, &'a Bits)) -> impl Iterator<Item = Place> + 'a {
    bits.iter().map(|number| Place {
        topic: *topic,
        index: PartitionIndex(number as i32),
    })
}

/// Returns the partition's bit position in its topic's bitset, which is the partition index.
fn number(place: Place) -> usize {
    usize::try_from(place.index.0).expect("partitions in the image are numbered from 0")
}

impl Bits {
    fn insert(&mut self, number: usize) {
        let word = number / WORD_BITS;
        if word >= self.0.len() {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (number % WORD_BITS);
    }

    fn remove(&mut self, number: usize) {
        if let Some(word) = self.0.get_mut(number / WORD_BITS) {
            *word &= !(1 << (number % WORD_BITS));
        }
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.iter().enumerate().flat_map(|(nth, word)| {
            let filled = |word: u64| Some(word).filter(|word| *word != 0);
            // Repeatedly clear the lowest set bit.
            let rest = std::iter::successors(filled(*word), move |word| filled(word & (word - 1)));
            rest.map(move |word| nth * WORD_BITS + word.trailing_zeros() as usize)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn partition_set_behaves_like_a_btree_set() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut places = PartitionSet::default();
        let mut model = BTreeSet::new();
        for _ in 0..20_000 {
            let place = Place::of(Uuid::from_bytes([random.u8(..3); 16]), random.i32(0..300));
            match random.bool() {
                true => {
                    places.insert(place);
                    model.insert(place);
                }
                false => {
                    places.remove(place);
                    model.remove(&place);
                }
            }
            assert_eq!(places.is_empty(), model.is_empty());
            assert_eq!(places.len(), model.len());
        }
        assert!(places.iter().eq(model.iter().copied()));
        assert!(places.after(None).eq(places.iter()));
        for last in (0..4).map(|topic| Place::of(Uuid::from_bytes([topic; 16]), 150)) {
            let rest = model.iter().copied().filter(|place| *place > last);
            assert!(places.after(Some(last)).eq(rest));
        }
        let mut again = PartitionSet::default();
        model.iter().rev().for_each(|place| again.insert(*place));
        assert_eq!(
            again, places,
            "partition sets with the same members must be equal, whatever the insertion order"
        );
        for place in model {
            places.remove(place);
        }
        assert_eq!(places, PartitionSet::default());
    }
}
