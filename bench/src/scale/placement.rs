//! Verifies the files of `reassignments --generate`, by generating each once more, and the result
//! of `--execute`.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;
use serde_json::json;

use super::cluster::{Cluster, RACKS, SharedCluster, Spec, rack};
use crate::Result;

/// The most that a rebalance may leave on the fullest broker, as a multiple of the mean.
const MAX_FULLEST: f64 = 1.1;
/// The same for a disk, which may have only a dozen replicas.
const MAX_FULLEST_DISK: f64 = 1.25;

#[derive(Deserialize)]
struct File {
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: usize,
    replicas: Vec<i32>,
    #[serde(default)]
    log_dirs: Vec<String>,
}

/// Checks that the file gives the new brokers most of their share. A broker's rack may hold less
/// than the average.
pub(super) fn require_share(command: &[String], spec: Spec) -> Result<()> {
    let entries = generate(command)?;
    let replicas = entries.iter().flat_map(|entry| &entry.replicas);
    let moved = replicas
        .filter(|&&id| id > spec.brokers - spec.empty_brokers)
        .count();

    let mean = spec.partitions as usize * RACKS / spec.brokers as usize;
    let share = mean * spec.empty_brokers as usize;
    if moved < share / 2 {
        return Err(format!("found {moved} moves, but expected about {share}").into());
    }
    Ok(())
}

pub(super) fn require_moves(command: &[String], expected: usize) -> Result<()> {
    let moved = generate(command)?.len();
    if moved != expected {
        return Err(format!("found {moved} moves, but expected {expected}").into());
    }
    Ok(())
}

/// Checks that the file puts every partition into all racks, and evens out the brokers and disks.
pub(super) fn require_rebalance(command: &[String], shared: &SharedCluster) -> Result<()> {
    let entries = generate(command)?;
    let cluster = shared.read();
    let lists = lists_after(&cluster, &entries)?;
    require_even_disks(&cluster, &entries, &lists)?;

    let mut stored = vec![0; cluster.brokers.len()];
    for (topic, lists) in lists.iter().enumerate() {
        for replicas in lists {
            if BTreeSet::from(replicas.map(rack)).len() < RACKS {
                return Err(format!("the replicas {replicas:?} still share a rack").into());
            }
            for &id in replicas {
                stored[id as usize - 1] += cluster.size_factor(topic);
            }
        }
    }

    let fullest = peak(&stored);
    if fullest > MAX_FULLEST {
        return Err(format!("the fullest broker keeps {fullest:.2} times the mean").into());
    }
    Ok(())
}

fn require_even_disks(
    cluster: &Cluster,
    entries: &[Entry],
    lists: &[Vec<[i32; RACKS]>],
) -> Result<()> {
    let mut named = HashMap::new();
    for entry in entries {
        for (&id, path) in entry.replicas.iter().zip(&entry.log_dirs) {
            if let Some(disk) = path.strip_prefix("/data/") {
                named.insert((entry.topic.as_str(), entry.partition, id), disk.parse()?);
            }
        }
    }

    let mut stored = vec![vec![0; cluster.spec.disks]; cluster.brokers.len()];
    for (position, (topic, lists)) in cluster.topics.iter().zip(lists).enumerate() {
        for (index, replicas) in lists.iter().enumerate() {
            for &id in replicas {
                let is_kept = topic.partitions[index].replicas.contains(&id);
                let present = is_kept.then(|| cluster.disk(position, index as i32));
                let disk = named.get(&(topic.name.as_str(), index, id)).copied();
                let disk = disk.or(present).ok_or("a new replica has no directory")?;
                stored[id as usize - 1][disk] += cluster.size_factor(position);
            }
        }
    }

    let fullest = peak(&stored.concat());
    if fullest > MAX_FULLEST_DISK {
        return Err(format!("the fullest disk keeps {fullest:.2} times the mean").into());
    }
    Ok(())
}

/// Returns the largest amount as a multiple of the mean.
fn peak(amounts: &[i64]) -> f64 {
    let mean = amounts.iter().sum::<i64>() as f64 / amounts.len() as f64;
    amounts.iter().copied().max().unwrap_or_default() as f64 / mean
}

/// Returns a file that gives the last broker all replicas that `follower` does not lead.
pub(super) fn follower_moves(cluster: &Cluster, follower: i32) -> String {
    let mut entries = Vec::new();
    for topic in &cluster.topics {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if partition.leader != follower && partition.replicas.contains(&follower) {
                let replace = |id| {
                    if id == follower {
                        cluster.spec.brokers
                    } else {
                        id
                    }
                };
                let replicas = partition.replicas.map(replace);
                entries.push(
                    json!({"topic": topic.name.as_str(), "partition": index, "replicas": replicas}),
                );
            }
        }
    }
    json!({"version": 1, "partitions": entries}).to_string()
}

/// Checks that the [`follower_moves`] have finished, and have left no throttle.
pub(super) fn require_executed(cluster: &Cluster, follower: i32, led: usize) -> Result<()> {
    let left = cluster.broker(follower).hosted.len() - led;
    let configs = cluster.dynamic_configs.values().flatten().count();
    if left > 0 || configs > 0 {
        return Err(format!("{left} replicas and {configs} throttle configs remain").into());
    }
    Ok(())
}

/// Returns the replica lists of each topic.
fn lists_after(cluster: &Cluster, entries: &[Entry]) -> Result<Vec<Vec<[i32; RACKS]>>> {
    let mut lists = Vec::new();
    for topic in &cluster.topics {
        let partitions = topic.partitions.iter();
        lists.push(
            partitions
                .map(|partition| partition.replicas)
                .collect::<Vec<_>>(),
        );
    }

    for entry in entries {
        let list = cluster
            .position(&entry.topic.as_str().into())
            .and_then(|topic| lists[topic].get_mut(entry.partition));
        *list.ok_or("the file has an unknown partition")? = entry.replicas[..].try_into()?;
    }
    Ok(lists)
}

fn generate(command: &[String]) -> Result<Vec<Entry>> {
    let output = std::process::Command::new(&command[0])
        .args(&command[1..])
        .output()?;
    Ok(serde_json::from_slice::<File>(&output.stdout)?.partitions)
}
