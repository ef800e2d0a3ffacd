//! The amount of data that each broker will receive.

use std::collections::BTreeMap;

use klamm_plan::{Assignment, BrokerId, LogDir, PartitionId, View};

use super::NO_FILE;
use crate::commands::reassignments::report::size;
use crate::ui::errors::Problem;
use crate::ui::table::{Align, Look, Table};

pub(super) struct Volume(BTreeMap<BrokerId, Incoming>);

#[derive(Default)]
struct Incoming {
    replicas: usize,
    bytes: u64,
    /// Whether `bytes` omits a partition whose leader did not report its size.
    is_partial: bool,
    /// An upper bound, because log directories can share a file system.
    free_bytes: Option<u64>,
    /// The free space of the fullest log directory.
    least_free_bytes: Option<u64>,
}

impl Volume {
    pub(super) fn new(view: &View, assignments: &[Assignment]) -> Self {
        let mut brokers = BTreeMap::new();
        for assignment in assignments {
            let bytes = leader_bytes(view, &assignment.partition);
            for &id in &assignment.adding {
                let incoming = brokers.entry(id).or_insert_with(|| Incoming {
                    free_bytes: free_bytes(view, id).reduce(u64::saturating_add),
                    least_free_bytes: free_bytes(view, id).min(),
                    ..Default::default()
                });
                incoming.replicas += 1;
                incoming.bytes = incoming.bytes.saturating_add(bytes.unwrap_or_default());
                incoming.is_partial |= bytes.is_none();
            }
        }
        Self(brokers)
    }

    /// Fails if the new replicas would fill a broker's disks, which would take it offline.
    pub(super) fn require_space(&self) -> Result<(), Problem> {
        for (id, incoming) in &self.0 {
            if let Some(free) = incoming.free_bytes.filter(|&free| free < incoming.bytes) {
                let (needed, free) = (size(incoming.bytes), size(free));
                return Err(Problem::failure(NO_FILE)
                    .because(format!(
                        "broker {id} would receive {needed}, but has only {free} free"
                    ))
                    .next("free disk space, add a broker, or select fewer topics"));
            }
        }
        Ok(())
    }

    /// Warns of each broker that may run out of space nevertheless. Logs grow, and the broker
    /// chooses the directory of a new replica without regard to its size.
    pub(super) fn warnings(&self) -> Vec<String> {
        let brokers = self.0.iter();
        let tight =
            brokers.filter(|(_, it)| it.least_free_bytes.is_some_and(|free| it.bytes > free / 2));
        let warnings = tight.map(|(id, _)| {
            format!("the new replicas can take over half of the free space in a log directory of broker {id}; watch its disks")
        });
        warnings.collect()
    }

    pub(super) fn table(&self, look: Look) -> String {
        let columns = ["BROKER", "NEW REPLICAS", "RECEIVES", "FREE"];
        let mut table = Table::new(&columns.map(|name| (name, Align::Right)));
        for (id, incoming) in &self.0 {
            let bound = if incoming.is_partial { "at least " } else { "" };
            table.row(vec![
                id.0.into(),
                incoming.replicas.into(),
                format!("{bound}{}", size(incoming.bytes)).into(),
                incoming.free_bytes.map_or("-".to_owned(), size).into(),
            ]);
        }
        table.render(look)
    }
}

fn log_dirs(view: &View, id: BrokerId) -> Option<impl Iterator<Item = &LogDir>> {
    Some(view.brokers.get(&id)?.log_dirs.as_ref()?.iter())
}

fn leader_bytes(view: &View, id: &PartitionId) -> Option<u64> {
    let leader = view.cluster.partition(&id.0, id.1)?.leader?;
    log_dirs(view, leader)?.find_map(|dir| dir.replicas.get(id).copied())
}

/// Iterates over the free space of the log directories that accept replicas, if it was reported.
fn free_bytes(view: &View, id: BrokerId) -> impl Iterator<Item = u64> {
    let dirs = log_dirs(view, id).into_iter().flatten();
    let usable = dirs.filter(|dir| dir.error.is_none() && !dir.is_cordoned);
    usable.filter_map(|dir| dir.usable_bytes)
}

#[cfg(test)]
mod tests {
    use klamm_plan::{PlacementOptions, place_replicas};

    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn replicas_must_fit_on_their_broker() {
        for (free, fits) in [(Some(100), true), (Some(99), false), (None, true)] {
            let mut view = View::new(cluster(&[1, 2], &[("t", 0, 1, &[1], &[1])]));
            let mut dirs = [LogDir::default(), LogDir::default()];
            dirs[0].replicas.insert(("t".into(), 0), 100);
            dirs[1].usable_bytes = free;
            for (broker, dir) in view.brokers.values_mut().zip(dirs) {
                broker.log_dirs = Some(vec![dir]);
            }
            let mut options = PlacementOptions::default();
            options.replication_factor = 2;
            let volume = Volume::new(
                &view,
                &place_replicas(&view, &options, |_, _| true).unwrap(),
            );
            assert_eq!(volume.require_space().is_ok(), fits);
            assert_eq!(volume.warnings().is_empty(), free.is_none());
            assert!(volume.table(Look::default()).contains(" 1     100 B"));
        }
    }
}
