//! The costs of the replica fetch settings: more fetches when idle, and more retries in an outage.

use std::time::{Duration, Instant};

use klamm_harness::Nodes;
use klamm_harness::java::{Peer, json};
use tokio::time::sleep;

use super::Figure;
use super::testbed::{BROKERS, SURVIVORS};
use crate::{Result, Unit, usage};

const IDLE: Duration = Duration::from_secs(20);
const FOLLOWER_FETCHES: &str =
    "kafka.network:type=RequestMetrics,name=RequestsPerSec,request=FetchFollower,*";
/// A follower logs this, with a stack trace, for each fetch that does not reach the leader.
const FAILED_FETCH: &str = "Error in response for fetch request";

/// The survivors' logs, from some point in time.
pub(super) struct Logs {
    starts: Vec<usize>,
}

impl Logs {
    pub(super) fn from_now(nodes: &Nodes) -> Result<Self> {
        let starts = read_logs(nodes)?.iter().map(String::len).collect();
        Ok(Self { starts })
    }

    pub(super) fn retries(&self, nodes: &Nodes) -> Result<[Figure; 2]> {
        let logs = read_logs(nodes)?;
        let added = logs.iter().zip(&self.starts).map(|(log, at)| &log[*at..]);
        let added: String = added.collect();
        let (fetches, kib) = (added.matches(FAILED_FETCH).count(), added.len() / 1024);
        Ok([
            Figure::new("failed follower fetches", Unit::Count, fetches as f64),
            Figure::new("KiB of broker logs", Unit::Count, kib as f64),
        ])
    }
}

/// Measures the fetch rate and the CPU time of all brokers together, without clients.
pub(super) async fn idle(nodes: &Nodes) -> Result<Vec<Figure>> {
    let mut peer = Peer::start();
    // The first read loads the JMX classes, in the peer and in the brokers.
    follower_fetches(&mut peer, nodes)?;
    let fetches = follower_fetches(&mut peer, nodes)?;
    let (start, cpu) = (Instant::now(), cpu_time(nodes)?);
    sleep(IDLE).await;
    let cpu = (cpu_time(nodes)? - cpu).div_duration_f64(start.elapsed());
    let rate = (follower_fetches(&mut peer, nodes)? - fetches) / start.elapsed().as_secs_f64();
    Ok(vec![
        Figure::new("follower fetches per second", Unit::Count, rate),
        Figure::new("CPU of the brokers", Unit::Percent, cpu * 100.0),
    ])
}

fn follower_fetches(peer: &mut Peer, nodes: &Nodes) -> Result<f64> {
    let mut total = 0.0;
    for id in BROKERS {
        let query = json!({ "port": nodes.metrics_port(id), "pattern": FOLLOWER_FETCHES });
        // Brokers use one version of Fetch, and so have one such bean.
        let count = peer.call("jmx", query)?[0]["values"]["Count"].as_f64();
        total += count.ok_or("a broker has no count of follower fetches")?;
    }
    Ok(total)
}

fn cpu_time(nodes: &Nodes) -> Result<Duration> {
    // The first process is the controller.
    let brokers = nodes.process_ids().into_iter().skip(1);
    brokers.map(usage::cpu_time).sum()
}

fn read_logs(nodes: &Nodes) -> Result<Vec<String>> {
    let read = |id| std::fs::read_to_string(nodes.dir().join(format!("node-{id}/server.log")));
    Ok(SURVIVORS
        .map(read)
        .into_iter()
        .collect::<std::io::Result<_>>()?)
}
