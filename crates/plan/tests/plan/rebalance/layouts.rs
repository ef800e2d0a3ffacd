//! Seeded clusters with the histories that make real ones untidy.

use std::collections::BTreeMap;

use fastrand::Rng;
use klamm_plan::{BrokerId, Cluster, LogDir, Partition, PartitionId, Topic, View};

const GIB: f64 = (1 << 30) as f64;

/// A cluster, with the size of each partition.
#[derive(Clone)]
pub(super) struct Layout {
    pub(super) cluster: Cluster,
    pub(super) sizes: BTreeMap<PartitionId, u64>,
    /// The size of each broker's disk, if it reports one.
    pub(super) disks: BTreeMap<BrokerId, u64>,
    /// A broker whose replicas are five times as large as the others.
    pub(super) bloated: Option<BrokerId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum History {
    /// Most topics are older than the last brokers.
    Grown,
    /// Most topics are older than the racks.
    LateRacks,
    /// Some topics have handwritten lists on a few brokers.
    Handwritten,
    /// Kafka has placed every topic, and the large ones cover all brokers.
    Even,
}

impl Layout {
    /// `racks` has a letter for each broker, or `-` for one without a rack.
    pub(super) fn empty(racks: &str) -> Self {
        let mut cluster = Cluster::new("test");
        for (id, rack) in (1..).zip(racks.chars()) {
            let rack = (rack != '-').then(|| rack.to_string().into());
            cluster.brokers.insert(BrokerId(id), rack);
        }
        Self {
            cluster,
            sizes: BTreeMap::new(),
            disks: BTreeMap::new(),
            bloated: None,
        }
    }

    pub(super) fn random(rng: &mut Rng, history: History, racks: &str) -> Self {
        let mut layout = Self::empty(racks);
        let brokers = racks.len();
        let old_brokers = (brokers * rng.usize(6..=9) / 12).max(3);
        let usual_factor = rng.choice([2, 3, 3]).unwrap();

        for topic in 0..rng.usize(25..=40) + 2 * brokers {
            let counts = [1, 1, 3, 3, 6, 6, 8, 10, 12, 12, 16, 24, 30, 48, 60];
            let mut count: usize = rng.choice(counts).unwrap();
            let bytes = 20.0 * GIB * (count as f64).powf(0.7) * log_normal(rng, 1.5);
            if history == History::Even && bytes > 100.0 * GIB {
                count = count.next_multiple_of(brokers);
            }
            let factor = match rng.u8(..100) {
                ..85 => usual_factor,
                _ => 5 - usual_factor,
            };

            let lists = match (history, rng.u8(..100)) {
                (History::Grown, ..75) => striped(rng, &racks[..old_brokers], count, factor),
                (History::LateRacks, ..80) => striped(rng, &"-".repeat(brokers), count, factor),
                (History::Handwritten, ..30) => handwritten(rng, brokers, count, factor),
                _ => striped(rng, racks, count, factor),
            };
            let has_hot_keys = history != History::Even && rng.u8(..4) == 0;
            let sigma = if has_hot_keys { 0.8 } else { 0.1 };
            let size = || (bytes / count as f64 * log_normal(rng, sigma)) as u64;
            layout.add(&format!("t{topic}"), &lists, size);
        }

        if history != History::Even {
            let mean = layout.stored().values().sum::<u64>() / brokers as u64;
            for topic in 0..3 {
                let lists = striped(rng, racks, 1, usual_factor);
                layout.add(&format!("huge{topic}"), &lists, || mean / rng.u64(4..=20));
            }
        }
        layout
    }

    /// The later half of the brokers have larger disks, and the fullest of the others is at 88%.
    pub(super) fn mixed_disks(rng: &mut Rng, racks: &str) -> Self {
        let mut layout = Self::random(rng, History::Even, racks);
        let stored = layout.stored();
        let small_brokers = racks.len() / 2;
        let small = stored.values().take(small_brokers).max().unwrap() * 100 / 88;
        let large = small * rng.u64(3..=4) / 2;

        for (index, &id) in stored.keys().enumerate() {
            let size = if index < small_brokers { small } else { large };
            layout.disks.insert(id, size);
        }
        layout
    }

    /// All counts are equal, but many partitions of broker 1 are large.
    pub(super) fn skewed_keys(rng: &mut Rng, racks: &str) -> Self {
        let mut layout = Self::empty(racks);
        let brokers: Vec<_> = (1..).take(racks.len()).collect();
        for name in ["a", "b", "c"] {
            let lists = ring(&brokers, brokers.len() * 2 * rng.usize(1..=3), 3);
            let mut is_on_first = lists.iter().map(|list| list.contains(&1));
            layout.add(name, &lists, || {
                let is_hot = is_on_first.next().unwrap() && rng.u8(..10) < 6;
                let mean = if is_hot { 40.0 } else { 10.0 };
                (mean * GIB * log_normal(rng, 0.5)) as u64
            });
        }
        layout
    }

    /// One large topic covers all brokers, and many tiny ones only the first half.
    pub(super) fn small_topics(rng: &mut Rng, racks: &str) -> Self {
        let mut layout = Self::empty(racks);
        let lists = striped(rng, racks, 4 * racks.len(), 3);
        layout.add("large", &lists, || 50 << 30);
        for topic in 0..20 * racks.len() {
            let lists = striped(rng, &racks[..racks.len() / 2], 1, 3);
            layout.add(&format!("t{topic}"), &lists, || rng.u64(..40 << 20));
        }
        layout
    }

    /// Most bytes are in a few topics of one partition.
    pub(super) fn giants(rng: &mut Rng, racks: &str) -> Self {
        let mut layout = Self::empty(racks);
        for topic in 0..racks.len() + 2 {
            let lists = striped(rng, racks, 1, 2);
            layout.add(&format!("giant{topic}"), &lists, || rng.u64(100..500) << 30);
        }
        for topic in 0..8 {
            let lists = striped(rng, racks, 12, 2);
            layout.add(&format!("t{topic}"), &lists, || rng.u64(1 << 30..4 << 30));
        }
        layout
    }

    /// Returns the fullest disk, as a multiple of the use that all disks would have if they were
    /// even. No placement reaches less than 1.
    pub(super) fn fullest_over_share(&self) -> f64 {
        let stored = self.stored();
        let size = |id| self.disks.get(id).map_or(1.0, |&bytes| bytes as f64);
        let even = stored.values().sum::<u64>() as f64 / stored.keys().map(size).sum::<f64>();
        let uses = stored.iter().map(|(id, &bytes)| bytes as f64 / size(id));
        uses.fold(0.0, f64::max) / even
    }

    pub(super) fn add(&mut self, name: &str, lists: &[Vec<i32>], mut size: impl FnMut() -> u64) {
        let mut partitions = Vec::new();
        for (index, list) in (0..).zip(lists) {
            partitions.push(Partition::new(index, crate::ids(list)));
            self.sizes.insert((name.into(), index), size());
        }
        let topic = Topic::new(None, partitions);
        self.cluster.topics.insert(name.into(), topic);
    }

    /// Changes each topic's size by about 10%, and each partition's by about 5%.
    pub(super) fn drift(&mut self, rng: &mut Rng) {
        let mut of_topic = 1.0;
        for ((_, index), bytes) in &mut self.sizes {
            if *index == 0 {
                of_topic = log_normal(rng, 0.1);
            }
            *bytes = (*bytes as f64 * of_topic * log_normal(rng, 0.05)) as u64;
        }
    }

    pub(super) fn view(&self) -> View {
        let mut view = View::new(self.cluster.clone());
        for (id, replicas) in self.logs() {
            let mut dir = LogDir::default();
            dir.total_bytes = self.disks.get(&id).copied();
            let used: u64 = replicas.values().sum();
            dir.usable_bytes = dir.total_bytes.map(|total| total - used);
            dir.replicas = replicas;
            view.brokers.get_mut(&id).unwrap().log_dirs = Some(vec![dir]);
        }
        view
    }

    /// Returns the bytes on each broker.
    pub(super) fn stored(&self) -> BTreeMap<BrokerId, u64> {
        let logs = self.logs().into_iter();
        logs.map(|(id, logs)| (id, logs.values().sum())).collect()
    }

    fn logs(&self) -> BTreeMap<BrokerId, BTreeMap<PartitionId, u64>> {
        let brokers = self.cluster.brokers.keys();
        let mut logs: BTreeMap<_, _> = brokers.map(|&id| (id, Vec::new())).collect();
        for (name, _, partition) in self.cluster.partitions() {
            let id = (name.clone(), partition.index);
            for broker in &partition.replicas {
                let factor = if self.bloated == Some(*broker) { 5 } else { 1 };
                let log = self
                    .sizes
                    .get(&id)
                    .map(|bytes| (id.clone(), bytes * factor));
                logs.get_mut(broker).unwrap().extend(log);
            }
        }
        let logs = logs.into_iter();
        logs.map(|(id, logs)| (id, logs.into_iter().collect()))
            .collect()
    }
}

/// Returns lists like Kafka's: the racks take turns, and so do the brokers of each rack.
pub(super) fn striped(rng: &mut Rng, racks: &str, count: usize, factor: usize) -> Vec<Vec<i32>> {
    let mut members: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (id, rack) in (1..).zip(racks.chars()) {
        members.entry(rack).or_default().push(id);
    }
    let mut racks: Vec<_> = members.into_values().collect();
    let brokers: usize = racks.iter().map(Vec::len).sum();

    let mut lists = Vec::new();
    for index in 0..count {
        if index.is_multiple_of(brokers) {
            rng.shuffle(&mut racks);
            racks.iter_mut().for_each(|rack| rng.shuffle(rack));
        }
        let layer = |depth| {
            racks
                .iter()
                .filter_map(move |rack| rack.get(depth).copied())
        };
        lists.push((0..factor).flat_map(layer).take(factor).collect());

        for rack in racks.iter_mut().take(factor) {
            rack.rotate_left(1);
        }
        racks.rotate_left(1);
    }
    lists
}

/// Returns lists in which these brokers take turns, whatever their racks.
pub(super) fn ring(brokers: &[i32], count: usize, factor: usize) -> Vec<Vec<i32>> {
    let list = |index| brokers.iter().cycle().skip(index % brokers.len());
    (0..count)
        .map(|index| list(index).take(factor).copied().collect())
        .collect()
}

fn handwritten(rng: &mut Rng, brokers: usize, count: usize, factor: usize) -> Vec<Vec<i32>> {
    let mut chosen: Vec<_> = (1..).take(brokers.min(6)).collect();
    rng.shuffle(&mut chosen);
    chosen.truncate(rng.usize(3..=4));
    match rng.u8(..3) {
        0 => vec![chosen[..factor].to_vec(); count],
        _ => ring(&chosen, count, factor),
    }
}

/// The sum of twelve uniform values is nearly normal, with a variance of 1.
pub(super) fn log_normal(rng: &mut Rng, sigma: f64) -> f64 {
    let normal = (0..12).map(|_| rng.f64()).sum::<f64>() - 6.0;
    (normal * sigma).exp()
}
