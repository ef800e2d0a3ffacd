//! The effect of a trial on the clients and their records. Times are milliseconds.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use klamm_protocol::PartitionIndex;
use klamm_protocol::records::Batches;

use crate::clients::{Client, Clients, Delivery};
use crate::cluster::Cluster;
use crate::guards::{FENCE, PAUSE, RESET};
use crate::logs;

#[derive(Default)]
pub(crate) struct Outcome {
    /// The longest time from sending a record to its acknowledgement, or to its read.
    pub(crate) longest: BTreeMap<Client, i64>,
    /// The longest time in which each partition acknowledged no `acks=all` write, relative to the
    /// start of the fault.
    pub(crate) outages: BTreeMap<(&'static str, i32), Range<i64>>,
    /// How long a topic that was created during the fault needed to take writes.
    pub(crate) new_topic: Option<i64>,
    acknowledged: usize,
    failed: usize,
    /// Acknowledged `acks=all` records that the leader does not have.
    pub(crate) lost: usize,
    /// Records of idempotent producers that the leader has more than once.
    pub(crate) duplicated: usize,
    /// When the lost `acks=1` records were sent, relative to the start of the fault.
    pub(crate) lost_with_acks_1: Vec<i64>,
    pub(crate) unclean_elections: usize,
    pub(crate) fencings: usize,
    pub(crate) guard_log: Vec<String>,
}

impl Outcome {
    /// Evaluates the records sent during `period`, all of which must be complete.
    pub(crate) fn audit(
        cluster: &Cluster,
        clients: &Clients,
        period: Range<i64>,
        fault_start: i64,
    ) -> Self {
        let mut outcome = Self::default();
        let mut logs = HashMap::new();
        let mut acknowledgements = BTreeMap::<_, Vec<i64>>::new();
        for ((id, index), records) in clients.take(period.end) {
            let client = clients.by_id[&id];
            let partition = (client.topic, index);
            let log = logs.entry(partition);
            let log = log.or_insert_with(|| count_values(cluster, partition, period.start));
            for (&sent, &delivery) in records.range(period.clone()) {
                let (Delivery::Succeeded(time) | Delivery::Failed(time)) = delivery else {
                    panic!("a send of the {client} is pending");
                };
                let longest = outcome.longest.entry(client).or_default();
                *longest = (time - sent).max(*longest);
                if client.is_consumer {
                    continue;
                }
                let copies = log.get(format!("{id} {sent}").as_bytes());
                outcome.duplicated += usize::from(client.is_idempotent() && copies > Some(&1));
                if delivery == Delivery::Failed(time) {
                    outcome.failed += 1;
                } else if client.has_acks_all() {
                    outcome.acknowledged += 1;
                    outcome.lost += usize::from(copies.is_none());
                    acknowledgements.entry(partition).or_default().push(time);
                } else if copies.is_none() {
                    outcome.lost_with_acks_1.push(sent - fault_start);
                }
            }
        }
        for (partition, mut times) in acknowledgements {
            times.push(period.start);
            times.sort_unstable();
            let gaps = times.windows(2);
            let gaps = gaps.map(|pair| pair[0] - fault_start..pair[1] - fault_start);
            let longest = gaps.max_by_key(length);
            outcome.outages.insert(partition, longest.unwrap());
        }
        assert!(outcome.acknowledged > 0, "the trial has no records");
        outcome
    }

    /// The actions that the guards logged, in order for each guard.
    pub(crate) fn actions(&self) -> Vec<&'static str> {
        let action = |line: &String| {
            [PAUSE, RESET, FENCE]
                .into_iter()
                .find(|it| line.contains(it))
        };
        self.guard_log.iter().filter_map(action).collect()
    }

    pub(crate) fn assert_records_are_safe(&self) {
        assert_eq!(self.lost, 0, "acks=all records were lost");
        assert_eq!(self.duplicated, 0, "idempotent writes were duplicated");
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let longest = self.longest.iter().map(|(it, ms)| format!("{it} {ms}"));
        writeln!(
            f,
            "    longest (ms): {}",
            Vec::from_iter(longest).join(", ")
        )?;
        let outages = Vec::from_iter(self.outages.values());
        writeln!(f, "    outage of each partition (ms): {outages:?}")?;
        writeln!(
            f,
            "    acks=all: {} acknowledged, {} lost, {} duplicated; {} failed sends; lost with \
             acks=1: {:?}; {} fencings; {} unclean elections",
            self.acknowledged,
            self.lost,
            self.duplicated,
            self.failed,
            self.lost_with_acks_1,
            self.fencings,
            self.unclean_elections,
        )?;
        let mut log = self.guard_log.iter();
        log.try_for_each(|line| writeln!(f, "    {line}"))
    }
}

pub(crate) fn length(period: &Range<i64>) -> i64 {
    period.end - period.start
}

/// Counts the copies of each value in the leader's log.
fn count_values(
    cluster: &Cluster,
    (topic, index): (&str, i32),
    since: i64,
) -> HashMap<Bytes, usize> {
    let partitions = cluster.metadata.image().topics().by_name(topic).unwrap();
    let leader = partitions
        .partition(PartitionIndex(index))
        .unwrap()
        .leader();
    let log = logs::segments(&cluster.replica_dir(leader.0 as u32, topic, index));
    let mut counts = HashMap::new();
    for value in logs::values(&mut Batches::new(log), since) {
        *counts.entry(value).or_default() += 1;
    }
    counts
}
