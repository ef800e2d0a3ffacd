//! Automatic and manual replica assignment for new partitions.

use std::collections::BTreeSet;

use klamm_metadata::placement::{Placer, UsableBroker};
use klamm_metadata::{Place, Replicas};
use klamm_protocol::data::metadata::PartitionRecord;
use klamm_protocol::{BrokerId, ErrorCode};

use crate::View;
use crate::refusal::Refusal;

/// The maximum number of records per request when metadata transactions are available.
const MAX_RECORDS: usize = 100_000;
/// The maximum number of records per request without metadata transactions, as in Apache Kafka.
const MAX_RECORDS_IN_ONE_BATCH: usize = 10_000;

/// Enforces the limit on metadata records per request. The request has generated `records` records
/// so far and needs `more`. Fails with POLICY_VIOLATION if the sum exceeds the limit.
pub(crate) fn check_size(view: &View<'_>, records: usize, more: usize) -> Result<(), Refusal> {
    let limit = match view.metadata_version().allows_transactions() {
        true => MAX_RECORDS,
        false => MAX_RECORDS_IN_ONE_BATCH,
    };
    if records.saturating_add(more) <= limit {
        return Ok(());
    }
    let text = format!("the request generates more than {limit} metadata records; split it up");
    Err(Refusal::new(ErrorCode::POLICY_VIOLATION, text))
}

/// The names that occur more than once.
pub(crate) fn repeated<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    names
        .into_iter()
        .filter(|name| !seen.insert(*name))
        .collect()
}

/// Chooses the brokers for the replicas of new partitions. Fenced brokers may receive replicas.
/// Unfenced brokers in controlled shutdown are excluded.
pub(crate) fn placed(
    view: &View<'_>,
    partitions: usize,
    replication_factor: i32,
    random: impl FnMut(usize) -> usize,
) -> Result<Vec<Replicas>, Refusal> {
    let brokers = view.image().cluster().brokers();
    let usable = brokers
        .filter(|broker| broker.takes_replicas())
        .filter(|broker| broker.fenced || !broker.in_controlled_shutdown);
    let usable = usable.map(|broker| UsableBroker {
        id: broker.id,
        rack: broker.rack.clone(),
        fenced: broker.fenced,
    });
    let mut placer = Placer::new(usable, random);
    let placed = (0..partitions).map(|_| placer.place(replication_factor));
    Ok(placed.collect::<Result<_, _>>()?)
}

/// Validates a client-supplied replica list, including its size if `replication_factor` is given.
pub(crate) fn chosen(
    view: &View<'_>,
    replicas: &[i32],
    replication_factor: Option<usize>,
) -> Result<Replicas, Refusal> {
    let refuse = |text: String| Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, text));
    if replicas.is_empty() {
        return refuse("a replica assignment must not be empty".into());
    }
    let mut seen = BTreeSet::new();
    for id in replicas.iter().copied().map(BrokerId) {
        match view.image().cluster().broker(id) {
            None => return refuse(format!("broker {id} is not registered")),
            Some(broker) if !broker.takes_replicas() => {
                return refuse(format!("every log directory of broker {id} is cordoned"));
            }
            Some(_) if !seen.insert(id) => {
                return refuse(format!("broker {id} appears twice in an assignment"));
            }
            Some(_) => {}
        }
    }
    match replication_factor {
        Some(factor) if factor != replicas.len() => {
            let count = replicas.len();
            refuse(format!(
                "an assignment has {count} replicas where others have {factor}"
            ))
        }
        _ => Ok(replicas.into()),
    }
}

/// Builds the record of a new partition. The active replicas form the ISR and the first is the
/// leader. Returns `None` if no replica is active.
pub(crate) fn created(
    view: &View<'_>,
    place: Place,
    replicas: &Replicas,
) -> Option<PartitionRecord> {
    let isr = replicas.filtered(|broker| view.image().cluster().is_active(broker));
    let directories = view.metadata_version().allows_directory_assignment();
    let directories = replicas.iter().filter(|_| directories);
    Some(PartitionRecord {
        partition_id: place.index.0,
        topic_id: place.topic,
        replicas: replicas.to_wire(),
        leader: isr.first()?.0,
        isr: isr.to_wire(),
        leader_epoch: 0,
        partition_epoch: 0,
        directories: directories
            .map(|broker| view.default_dir(*broker))
            .collect(),
        ..Default::default()
    })
}
