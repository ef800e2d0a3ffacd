//! Compares the results of the commands that sample traffic with the mock's true rates.

use super::cluster::{Cluster, SharedCluster};
use crate::traffic::{MAX_ERROR_PERCENT, MAX_EXCESS_PERCENT, error_percents, excess_percent};
use crate::{Result, process};

/// Runs `leaders --traffic` once more, and checks the rate of each broker.
pub(super) fn require_accuracy(words: &[String], cluster: &SharedCluster) -> Result<()> {
    let report = process::json_report(words)?;
    let errors = error_percents(&report, &broker_rates(&cluster.read()))?;

    let worst = errors.into_iter().fold(0.0, f64::max);
    if worst > MAX_ERROR_PERCENT {
        return Err(format!("the traffic of a broker is {worst:.0}% wrong").into());
    }
    Ok(())
}

pub(super) fn require_even(cluster: &Cluster) -> Result<()> {
    let excess = excess_percent(&broker_rates(cluster));
    if excess > MAX_EXCESS_PERCENT {
        let factor = 1.0 + excess / 100.0;
        return Err(format!("the busiest broker has {factor:.2} times the mean load").into());
    }
    Ok(())
}

/// Returns the bytes per second that each broker receives as a leader, in the order of their ids.
fn broker_rates(cluster: &Cluster) -> Vec<f64> {
    let mut rates = vec![0.0; cluster.brokers.len()];
    for partition in cluster.partitions() {
        rates[partition.leader as usize - 1] += partition.bytes_per_second as f64;
    }
    rates
}
