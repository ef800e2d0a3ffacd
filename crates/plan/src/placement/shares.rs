//! Counts the replicas and the preferred leaderships of each broker, and defines its share of them.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use crate::View;

#[derive(Clone, Copy)]
pub(super) enum Measure {
    Replicas,
    Leaderships,
}

/// The brokers that may host replicas, and their racks. Brokers without a rack share one.
pub(super) struct Layout {
    /// Each broker's index into `rack_sizes`.
    racks: BTreeMap<BrokerId, usize>,
    rack_sizes: Vec<usize>,
}

/// The load of some partitions, whose brokers must all be in the [`Layout`].
#[derive(Default)]
pub(super) struct Load {
    replicas: Counts,
    leaderships: Counts,
}

#[derive(Default)]
struct Counts {
    by_broker: BTreeMap<BrokerId, usize>,
    by_rack: BTreeMap<usize, usize>,
    total: usize,
}

impl Measure {
    /// Returns the brokers of a replica list that this measure counts.
    pub(super) fn holders(self, replicas: &[BrokerId]) -> &[BrokerId] {
        match self {
            Self::Replicas => replicas,
            Self::Leaderships => replicas.get(..1).unwrap_or_default(),
        }
    }
}

impl Layout {
    pub(super) fn new(view: &View) -> Self {
        let brokers = &view.cluster.brokers;
        let indexes: BTreeMap<_, _> = brokers.values().zip(0..).collect();
        let mut layout = Self {
            racks: BTreeMap::new(),
            rack_sizes: vec![0; brokers.len()],
        };
        for (&id, rack) in brokers.iter().filter(|(id, _)| !view.is_cordoned(**id)) {
            layout.racks.insert(id, indexes[rack]);
            layout.rack_sizes[indexes[rack]] += 1;
        }
        layout
    }

    /// Returns a number that the brokers of one rack share.
    pub(super) fn rack(&self, id: BrokerId) -> usize {
        self.racks[&id]
    }

    /// Whether `replicas` are spread over the racks at least as evenly once `to` replaces `from`.
    pub(super) fn keeps_rack_spread(
        &self,
        replicas: &[BrokerId],
        from: BrokerId,
        to: BrokerId,
    ) -> bool {
        let neighbours = |id| {
            replicas
                .iter()
                .filter(|&&other| other != from && self.racks[&other] == self.racks[&id])
                .count()
        };
        neighbours(to) <= neighbours(from)
    }
}

impl Load {
    pub(super) fn add(&mut self, layout: &Layout, replicas: &[BrokerId]) {
        self.update(layout, replicas, |count| *count += 1);
    }

    pub(super) fn remove(&mut self, layout: &Layout, replicas: &[BrokerId]) {
        self.update(layout, replicas, |count| *count -= 1);
    }

    pub(super) fn count(&self, measure: Measure, id: BrokerId) -> usize {
        let count = self.counts(measure).by_broker.get(&id);
        count.copied().unwrap_or_default()
    }

    pub(super) fn has_more(&self, measure: Measure, id: BrokerId, other: BrokerId) -> bool {
        self.count(measure, id) > self.count(measure, other)
    }

    /// Whether a broker has more replicas than the average.
    pub(super) fn exceeds_share(&self, layout: &Layout, id: BrokerId) -> bool {
        self.count(Measure::Replicas, id) > self.replicas.total / layout.racks.len()
    }

    /// Whether `to` is below its share, and would not overtake `from` by taking one from it.
    ///
    /// A rack with few brokers has more replicas on each, so its own average counts as well.
    pub(super) fn should_move(
        &self,
        layout: &Layout,
        measure: Measure,
        from: BrokerId,
        to: BrokerId,
    ) -> bool {
        let counts = self.counts(measure);
        let rack = layout.racks[&to];
        let mut share = counts.total / layout.racks.len();
        if matches!(measure, Measure::Replicas) && layout.racks[&from] == rack {
            let in_rack = counts.by_rack.get(&rack).copied().unwrap_or_default();
            share = share.max(in_rack / layout.rack_sizes[rack]);
        }

        let count = self.count(measure, to);
        count < share && count + 1 < self.count(measure, from)
    }

    fn counts(&self, measure: Measure) -> &Counts {
        match measure {
            Measure::Replicas => &self.replicas,
            Measure::Leaderships => &self.leaderships,
        }
    }

    fn update(&mut self, layout: &Layout, replicas: &[BrokerId], change: impl Fn(&mut usize)) {
        for (counts, measure) in [
            (&mut self.replicas, Measure::Replicas),
            (&mut self.leaderships, Measure::Leaderships),
        ] {
            for id in measure.holders(replicas) {
                change(counts.by_broker.entry(*id).or_default());
                change(counts.by_rack.entry(layout.racks[id]).or_default());
                change(&mut counts.total);
            }
        }
    }
}
