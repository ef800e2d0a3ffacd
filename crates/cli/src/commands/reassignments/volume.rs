//! The amount of data that each broker will receive.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use klamm_plan::{Assignment, BrokerId, DiskSpace, LogSize, View};

use super::MAX_NAMED;
use crate::ui::errors::Problem;
use crate::ui::number::size;
use crate::ui::table::{Align, Look, Table, abridged};

const MAX_ROWS: usize = 20;

pub(super) struct Volume(BTreeMap<BrokerId, Incoming>);

struct Incoming {
    replicas: usize,
    size: LogSize,
    largest_replica_bytes: u64,
    space: Option<DiskSpace>,
}

impl Volume {
    pub(super) fn new(view: &View, assignments: &[Assignment]) -> Self {
        let (mut brokers, space) = (BTreeMap::new(), view.disk_space());
        for assignment in assignments {
            let size = view.partition_size(&assignment.partition);
            for &id in &assignment.adding {
                let incoming = brokers.entry(id).or_insert_with(|| Incoming {
                    replicas: 0,
                    size: LogSize::Known(0),
                    largest_replica_bytes: 0,
                    space: space.get(&id).cloned(),
                });
                incoming.replicas += 1;
                incoming.size = incoming.size + size;
                incoming.largest_replica_bytes =
                    incoming.largest_replica_bytes.max(size.lower_bound());
            }
        }
        Self(brokers)
    }

    /// Fails if the new replicas would fill a broker's disks, which would take it offline. A copy
    /// of unknown size passes here, because the execution does not start it.
    pub(super) fn require_space(&self, what: &str) -> Result<(), Problem> {
        for (id, incoming, space) in self.disks() {
            if (incoming + space.pending).lower_bound() > space.most_free_bytes {
                let needed = log_size(incoming);
                let free = size(space.most_free_bytes);
                let mut cause =
                    format!("broker {id} would receive {needed}, but has only {free} free");
                if space.pending.lower_bound() > 0 {
                    let pending = log_size(space.pending);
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
        for (id, incoming, space) in self.disks() {
            let largest = self.0[&id].largest_replica_bytes;
            if let Some(percent) = space.nearly_full_percent(incoming.lower_bound(), largest) {
                full.push(format!("broker {id} ({}%)", percent.min(100)));
            } else if (incoming + space.pending).lower_bound() > space.free_bytes / 2 {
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
        let bytes = self.0.values().map(|incoming| incoming.size.lower_bound());
        bytes.max().unwrap_or_default()
    }

    /// Formats the bytes that some brokers receive together.
    pub(super) fn received(&self, is_counted: impl Fn(BrokerId) -> bool) -> String {
        let counted = self.0.iter().filter(|(id, _)| is_counted(**id));
        log_size(counted.map(|(_, incoming)| incoming.size).sum())
    }

    /// Renders the brokers that receive the most.
    pub(super) fn table(&self, look: Look) -> String {
        let columns = ["BROKER", "NEW REPLICAS", "RECEIVES", "PENDING", "FREE"];
        let mut table = Table::new(&columns.map(|name| (name, Align::Right)));
        let mut rows = Vec::from_iter(&self.0);
        rows.sort_by_key(|(_, incoming)| Reverse(incoming.size.lower_bound()));
        for (id, incoming) in rows.iter().take(MAX_ROWS) {
            let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned()).into();
            let space = incoming.space.as_ref();
            table.row(vec![
                id.0.into(),
                incoming.replicas.into(),
                log_size(incoming.size).into(),
                cell(space.map(|space| log_size(space.pending))),
                cell(space.map(|space| size(space.free_bytes))),
            ]);
        }
        match rows.len().saturating_sub(MAX_ROWS) {
            0 if rows.is_empty() => String::new(),
            0 => table.render(look),
            more => format!("{}and {more} more\n", table.render(look)),
        }
    }

    /// Iterates over the brokers that report their disk space, with the bytes that they receive.
    fn disks(&self) -> impl Iterator<Item = (BrokerId, LogSize, &DiskSpace)> {
        let brokers = self.0.iter();
        brokers.filter_map(|(&id, incoming)| Some((id, incoming.size, incoming.space.as_ref()?)))
    }
}

/// Formats a size that may be unknown.
pub(super) fn log_size(reported: LogSize) -> String {
    match reported {
        LogSize::Known(bytes) => size(bytes),
        LogSize::AtLeast(bytes) => format!("at least {}", size(bytes)),
        LogSize::Unknown => "unknown".to_owned(),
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
