//! The group coordinators, which follow the leaders of [`OFFSETS_TOPIC`].

use std::time::Duration;

use super::{Cluster, Partition};
use crate::fault::Fault;
use crate::scenario::OFFSETS_TOPIC;

/// How long a new leader takes to load its groups. The toolkit does not wait that long.
pub(crate) const LOAD_TIME: Duration = Duration::from_secs(12);
/// How long it takes to fail at that.
const FAILURE_TIME: Duration = Duration::from_secs(4);

impl Cluster {
    /// Iterates over the partitions whose group coordinator is loading.
    pub(crate) fn loading_coordinators(&self) -> impl Iterator<Item = &Partition> {
        self.coordinators().filter(|it| {
            let time = if self.fails_to_load(it) {
                FAILURE_TIME
            } else {
                LOAD_TIME
            };
            self.now < it.leader_since + time
        })
    }

    /// Whether the leader of `partition` will serve none of its groups. An old broker serves them
    /// even after a failed load.
    pub(crate) fn fails_to_load(&self, partition: &Partition) -> bool {
        let leader = partition.state.leader().known();
        let since = leader.and_then(|id| self.nodes[id].fault_since(Fault::LoadFailure));
        partition.topic == OFFSETS_TOPIC
            && !self.spec.is_old
            && since.is_some_and(|since| since <= partition.leader_since)
    }

    /// Returns the partition that stores `group`, by Java's hash of that id.
    pub(crate) fn coordinator_of(&self, group: &str) -> Option<&Partition> {
        let step = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(unit.into());
        let hash = group
            .encode_utf16()
            .fold(0, step)
            .checked_abs()
            .unwrap_or(0);
        let index = (hash as usize).checked_rem(self.coordinators().count())?;
        self.coordinators().nth(index)
    }

    fn coordinators(&self) -> impl Iterator<Item = &Partition> {
        let partitions = self.partitions.values();
        partitions.filter(|it| it.topic == OFFSETS_TOPIC)
    }
}
