//! The amount of data that each broker will receive.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use klamm_plan::{Assignment, BrokerId, DiskSpace, View};

use super::MAX_NAMED;
use crate::ui::errors::Problem;
use crate::ui::number::size;
use crate::ui::table::{Align, Look, Table, abridged};

const MAX_ROWS: usize = 20;

pub(super) struct Volume(BTreeMap<BrokerId, Incoming>);

#[derive(Default)]
struct Incoming {
    replicas: usize,
    bytes: u64,
    largest_replica_bytes: u64,
    /// Whether `bytes` omits a partition whose size no broker reported.
    is_partial: bool,
    space: Option<DiskSpace>,
}

impl Volume {
    pub(super) fn new(view: &View, assignments: &[Assignment]) -> Self {
        let (mut brokers, space) = (BTreeMap::new(), view.disk_space());
        for assignment in assignments {
            let bytes = view.partition_bytes(&assignment.partition);
            for &id in &assignment.adding {
                let incoming = brokers.entry(id).or_insert_with(|| Incoming {
                    space: space.get(&id).cloned(),
                    ..Default::default()
                });
                incoming.replicas += 1;
                incoming.bytes = incoming.bytes.saturating_add(bytes.unwrap_or_default());
                incoming.largest_replica_bytes = incoming
                    .largest_replica_bytes
                    .max(bytes.unwrap_or_default());
                incoming.is_partial |= bytes.is_none();
            }
        }
        Self(brokers)
    }

    /// Fails if the new replicas would fill a broker's disks, which would take it offline.
    pub(super) fn require_space(&self, what: &str) -> Result<(), Problem> {
        for (id, bytes, space) in self.disks() {
            if bytes.saturating_add(space.pending_bytes) > space.most_free_bytes {
                let (needed, free) = (size(bytes), size(space.most_free_bytes));
                let mut cause =
                    format!("broker {id} would receive {needed}, but has only {free} free");
                if space.pending_bytes > 0 {
                    let pending = size(space.pending_bytes);
                    cause +=
                        &format!(", and running reassignments have yet to copy {pending} to it");
                }
                return Err(Problem::failure(what)
                    .because(cause)
                    .next("free disk space, add a broker to its rack, or select fewer topics"));
            }
        }
        Ok(())
    }

    /// Warns of the brokers that may run out of space nevertheless, because logs grow.
    pub(super) fn warnings(&self) -> Vec<String> {
        let (mut full, mut tight) = (Vec::new(), Vec::new());
        for (id, bytes, space) in self.disks() {
            let largest = self.0[&id].largest_replica_bytes;
            if let Some(percent) = space.nearly_full_percent(bytes, largest) {
                full.push(format!("broker {id} ({}%)", percent.min(100)));
            } else if bytes.saturating_add(space.pending_bytes) > space.free_bytes / 2 {
                tight.push(format!("broker {id}"));
            }
        }
        let risks = [
            (full, "the new replicas can nearly fill"),
            (
                tight,
                "the new replicas can take over half of the free space of",
            ),
        ];
        (risks.into_iter())
            .filter(|(brokers, _)| !brokers.is_empty())
            .map(|(brokers, risk)| {
                format!("{risk} {}; watch the disks", abridged(brokers, MAX_NAMED))
            })
            .collect()
    }

    /// Returns the most bytes that one broker receives.
    pub(super) fn largest_bytes(&self) -> u64 {
        self.0.values().map(|it| it.bytes).max().unwrap_or_default()
    }

    /// Formats the bytes that some brokers receive together.
    pub(super) fn received(&self, is_counted: impl Fn(BrokerId) -> bool) -> String {
        let mut bytes = 0_u64;
        let mut is_partial = false;
        for (_, incoming) in self.0.iter().filter(|(id, _)| is_counted(**id)) {
            bytes = bytes.saturating_add(incoming.bytes);
            is_partial |= incoming.is_partial;
        }
        let bound = if is_partial { "at least " } else { "" };
        format!("{bound}{}", size(bytes))
    }

    /// Renders the brokers that receive the most.
    pub(super) fn table(&self, look: Look) -> String {
        let columns = ["BROKER", "NEW REPLICAS", "RECEIVES", "PENDING", "FREE"];
        let mut table = Table::new(&columns.map(|name| (name, Align::Right)));
        let mut rows = Vec::from_iter(&self.0);
        rows.sort_by_key(|(_, it)| Reverse(it.bytes));
        for (id, incoming) in rows.iter().take(MAX_ROWS) {
            let cell = |bytes: Option<u64>| bytes.map_or("-".to_owned(), size).into();
            table.row(vec![
                id.0.into(),
                incoming.replicas.into(),
                self.received(|receiver| receiver == **id).into(),
                cell(incoming.space.as_ref().map(|it| it.pending_bytes)),
                cell(incoming.space.as_ref().map(|it| it.free_bytes)),
            ]);
        }
        match rows.len().saturating_sub(MAX_ROWS) {
            0 if rows.is_empty() => String::new(),
            0 => table.render(look),
            more => format!("{}and {more} more\n", table.render(look)),
        }
    }

    /// Iterates over the brokers that report their disk space, with the bytes that they receive.
    fn disks(&self) -> impl Iterator<Item = (BrokerId, u64, &DiskSpace)> {
        (self.0.iter()).filter_map(|(&id, it)| Some((id, it.bytes, it.space.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use klamm_plan::{LogDir, PlacementOptions, Reassignment, place_replicas};

    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn replicas_must_fit_on_their_broker() {
        for (free, pending, fits) in [
            (Some(100), 0, true),
            (Some(99), 0, false),
            (None, 0, true),
            (Some(150), 50, true),
            (Some(150), 51, false),
        ] {
            let mut view = View::new(cluster(&[1, 2], &[("t", 0, 1, &[1], &[1])]));
            let mut dirs = [LogDir::default(), LogDir::default()];
            dirs[0].replicas.insert(("t".into(), 0), 100);
            dirs[0].replicas.insert(("moving".into(), 0), pending);
            let mut running = Reassignment::default();
            running.adding.push(BrokerId(2));
            view.reassignments.insert(("moving".into(), 0), running);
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
            assert_eq!(volume.require_space("refused").is_ok(), fits);
            assert_eq!(volume.warnings().is_empty(), free.is_none());
            assert!(volume.table(Look::default()).contains(" 1     100 B"));
        }
    }
}
