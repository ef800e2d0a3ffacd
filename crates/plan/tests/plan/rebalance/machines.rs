//! Brokers with a volume for each log directory, and the execution of a file on them.

use klamm_plan::{LogDir, PartitionId};

use super::*;

/// Returns a view in which each replica is in the directory that had the fewest, as in Kafka.
/// Every broker has volumes of these relative `sizes`, of which the last `new` ones are empty. The
/// fullest volume has the given use.
pub(super) fn as_kafka_places(layout: &Layout, sizes: &[u64], new: usize, fullest: f64) -> View {
    let mut view = layout.view();
    let mut scale: f64 = 1.0;
    for broker in view.brokers.values_mut() {
        let logs = broker.log_dirs.take().unwrap().remove(0).replicas;
        let mut dirs = vec![LogDir::default(); sizes.len()];
        for (turn, (id, bytes)) in logs.into_iter().enumerate() {
            dirs[turn % (sizes.len() - new)].replicas.insert(id, bytes);
        }
        for (dir, &size) in dirs.iter().zip(sizes) {
            scale = scale.max(log_bytes(dir) as f64 / size as f64 / fullest);
        }
        broker.log_dirs = Some(dirs);
    }

    for broker in view.brokers.values_mut() {
        for (index, dir) in broker.log_dirs.iter_mut().flatten().enumerate() {
            let total = (sizes[index] as f64 * scale).round() as u64;
            dir.path = format!("/data/{index}");
            dir.total_bytes = Some(total);
            dir.usable_bytes = Some(total - log_bytes(dir));
        }
    }
    view
}

/// Returns a view of one broker with a volume of 1,000 bytes for each list of replica sizes. The
/// replicas in `/data/N` are the topic `dN`.
pub(super) fn broker_with(disks: &[&[u64]]) -> View {
    let mut layout = Layout::empty("-");
    let mut dirs = Vec::new();
    for (index, sizes) in disks.iter().enumerate() {
        let name = format!("d{index}");
        let mut remaining = sizes.iter().copied();
        layout.add(&name, &vec![vec![1]; sizes.len()], || {
            remaining.next().unwrap()
        });

        let mut dir = LogDir::default();
        dir.path = format!("/data/{index}");
        let ids = (0..).map(|partition| (name.as_str().into(), partition));
        dir.replicas = ids.zip(sizes.iter().copied()).collect();
        dir.total_bytes = Some(1_000);
        dir.usable_bytes = Some(1_000 - log_bytes(&dir));
        dirs.push(dir);
    }

    let mut view = layout.view();
    *dirs_mut(&mut view, 1) = dirs;
    view
}

pub(super) fn dirs(view: &View, id: i32) -> &[LogDir] {
    view.brokers[&BrokerId(id)].log_dirs.as_ref().unwrap()
}

pub(super) fn dirs_mut(view: &mut View, id: i32) -> &mut Vec<LogDir> {
    let broker = view.brokers.get_mut(&BrokerId(id)).unwrap();
    broker.log_dirs.as_mut().unwrap()
}

pub(super) fn log_bytes(dir: &LogDir) -> u64 {
    dir.replicas.values().sum()
}

pub(super) fn usage(dir: &LogDir) -> f64 {
    1.0 - dir.usable_bytes.unwrap() as f64 / dir.total_bytes.unwrap() as f64
}

pub(super) fn fullest(view: &View) -> f64 {
    let all = view.brokers.keys().flat_map(|id| dirs(view, id.0));
    all.map(usage).fold(0.0, f64::max)
}

/// Returns the view after a file, and the bytes that it copies. No copy may take a volume to 90%,
/// although the old replicas leave only at the end.
pub(super) fn execute(view: &View, filling: &Filling) -> (View, u64) {
    let mut after = view.clone();
    let mut copied = 0;
    let mut old_logs: Vec<(i32, usize, &PartitionId)> = Vec::new();

    for assignment in &filling.assignments {
        let id = &assignment.partition;
        let of_partition = (id.clone(), BrokerId(0))..=(id.clone(), BrokerId(i32::MAX));
        let named: BTreeMap<_, _> = filling
            .log_dirs
            .range(of_partition)
            .map(|((_, broker), path)| (*broker, path.as_str()))
            .collect();
        assert!(
            assignment
                .adding
                .iter()
                .all(|broker| named.contains_key(broker))
        );
        assert!(
            named
                .keys()
                .all(|broker| assignment.replicas.contains(broker))
        );

        let partition = after.cluster.partition_mut(&id.0, id.1).unwrap();
        assert!(partition.replicas != assignment.replicas || !named.is_empty());
        for broker in &partition.replicas {
            if named.contains_key(broker) || !assignment.replicas.contains(broker) {
                let mut own = dirs(view, broker.0).iter();
                let home = own.position(|dir| dir.replicas.contains_key(id)).unwrap();
                old_logs.push((broker.0, home, id));
            }
        }
        *partition = Partition::new(id.1, assignment.replicas.clone());

        let bytes = view.partition_size(id).known().unwrap();
        for (broker, path) in named {
            let mut own = dirs_mut(&mut after, broker.0).iter_mut();
            let dir = own.find(|dir| dir.path == path).unwrap();
            assert!(!dir.is_cordoned && dir.replicas.insert(id.clone(), bytes).is_none());
            dir.usable_bytes = Some(dir.usable_bytes.unwrap() - bytes);
            assert!(usage(dir) < 0.9);
            copied += bytes;
        }
    }

    for (broker, home, id) in old_logs {
        let dir = &mut dirs_mut(&mut after, broker)[home];
        let bytes = dir.replicas.remove(id).unwrap();
        dir.usable_bytes = Some(dir.usable_bytes.unwrap() + bytes);
    }
    (after, copied)
}
