//! Detects the exit of a broker: its [`Probe`] no longer finds the process, and the cluster has
//! lost the broker since it last did.
//!
//! Neither suffices alone. A proxy can fail, and a full cache can evict the session, while the
//! broker runs. A pause or a network partition also gets a broker fenced.
//!
//! A broker that leads nothing can restart between two polls without a trace in the metadata. It
//! then suffices that its session and its connection end together, while its cache has room.
//!
//! A tunnel that ends at a restarting broker hides the whole cluster meanwhile. That outage then
//! replaces one half of the evidence, and the roll reports the exit as unverified.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{Cluster, Partition};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep};

use super::probe::{Mark, Probe};
use crate::leadership::read::metadata::read_metadata;
use crate::raw::Route;
use crate::{Admin, ServerAddress, TopicSelection};

/// The number of the broker's topics whose metadata is polled.
const SAMPLED_TOPICS: usize = 8;
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// Lengthens that interval in a large cluster, so that all watches poll 20 times a second together.
const INTERVAL_PER_BROKER: Duration = Duration::from_millis(50);

/// The metadata shows any restart that hides a process for longer than this.
const MAX_UNSEEN_RESTART: Duration = Duration::from_secs(5);

/// Waits until the process that `probe` has marked ends.
pub(super) async fn ended(probe: Option<&mut Probe>, presence: &mut Presence) {
    let probe = match probe {
        Some(probe) if probe.is_identified => probe,
        tunnel => return left(tunnel, presence).await,
    };

    let mut found_at = Instant::now();
    loop {
        // The broker may return at another address.
        if probe.is_direct
            && let Some(address) = presence.address()
        {
            probe.address = address;
        }

        // A whole restart can fit into the timeout of a poll, so the metadata is read meanwhile.
        let mark = tokio::select! {
            biased;
            mark = probe.poll() => mark,
            never = async { loop { presence.tick().await } } => never,
        };

        match mark {
            Mark::Found => {
                found_at = Instant::now();
                presence.reset();
            }
            Mark::Lost => {
                // Only metadata from after the loss can tell an exit from an eviction.
                if presence.refresh().await {
                    if is_lost_by_exit(probe, presence, found_at).await {
                        return;
                    }
                    probe.mark().await;
                }
            }
            Mark::Unreachable if presence.has_left => return,
            Mark::Unreachable => presence.had_outage = true,
            Mark::Unknown => {}
        }

        presence.tick().await;
    }
}

/// Decides whether an exit explains the loss of a mark that was last `found_at`. If an exit is
/// neither proven nor ruled out, records that in `presence`.
async fn is_lost_by_exit(probe: &Probe, presence: &mut Presence, found_at: Instant) -> bool {
    if presence.has_departed() {
        return true;
    }

    // An outage replaces the departure only if no other broker could have reported one.
    let has_witness = probe.is_direct && presence.earlier.brokers.len() > 1;
    if presence.had_outage && !has_witness {
        return true;
    }

    // The metadata would have shown the restart of a leader, and any slow restart.
    let may_be_unseen = !presence.was_leader() && found_at.elapsed() < MAX_UNSEEN_RESTART;
    if !may_be_unseen {
        return false;
    }

    if probe.rules_out_eviction().await {
        return true;
    }
    presence.may_have_restarted |= probe.is_disconnected();
    false
}

/// Waits until a broker without a probe of its own leaves the cluster. If it leads nothing, the
/// only trace of a restart during an outage is a new process at the end of the `tunnel`.
async fn left(tunnel: Option<&mut Probe>, presence: &mut Presence) {
    let mut tunnel = if presence.was_leader() { None } else { tunnel };

    loop {
        let has_departed_in_outage = presence.had_outage && presence.has_departed();
        if !presence.is_listed() || has_departed_in_outage {
            return;
        }

        if let Some(probe) = &mut tunnel {
            match probe.poll().await {
                Mark::Lost if presence.had_outage => return,
                Mark::Lost => _ = probe.mark().await,
                Mark::Found => presence.had_outage = false,
                Mark::Unreachable => presence.had_outage = true,
                Mark::Unknown => {}
            }
        }

        presence.tick().await;
    }
}

/// What the metadata has shown about a broker since its process was last found.
pub(super) struct Presence {
    admin: Admin,
    broker: BrokerId,
    topics: TopicSelection,
    started: Instant,
    /// The sampled topics when the process was last found.
    earlier: Cluster,
    latest: Cluster,
    /// Whether the broker has been in an ISR. One that is still starting cannot leave its ISRs.
    was_in_sync: bool,
    /// Whether the broker was unlisted, or had left all its ISRs.
    has_left: bool,
    /// Whether a request has failed, or has taken long enough to hide a restart.
    had_outage: bool,
    /// Whether a connection has ever closed that no session or leader epoch could explain.
    pub(super) may_have_restarted: bool,
}

impl Presence {
    /// Begins with the metadata in `cluster`, of which it keeps a [sample](sample_topics).
    pub(super) fn new(admin: Admin, broker: BrokerId, cluster: &Cluster) -> Self {
        let sample = sample_topics(cluster, broker);

        Self {
            admin,
            broker,
            topics: TopicSelection::named(sample.topics.keys().cloned()),
            started: Instant::now(),
            was_in_sync: is_in_sync(&sample, broker) == Some(true),
            has_left: false,
            had_outage: false,
            may_have_restarted: false,
            earlier: sample.clone(),
            latest: sample,
        }
    }

    /// Waits until the broker is listed, and forgets the evidence about its previous process.
    pub(super) async fn next_address(&mut self) -> ServerAddress {
        loop {
            self.was_in_sync = false;
            self.tick().await;
            if let Some(address) = self.address() {
                self.reset();
                return address;
            }
        }
    }

    /// Pauses, and reads the metadata. The pause grows with time, because a roll watches every
    /// broker that it has restarted.
    async fn tick(&mut self) {
        let brokers = self.latest.brokers.len() as f64;
        let longest = INTERVAL_PER_BROKER.mul_f64(brokers).max(MAX_INTERVAL);
        let pause = (self.started.elapsed() / 100).clamp(MIN_INTERVAL, longest);

        sleep(pause).await;
        self.refresh().await;
    }

    /// Returns whether the metadata could be read.
    async fn refresh(&mut self) -> bool {
        let started = Instant::now();
        let read = read_metadata(&self.admin, Route::Avoiding(self.broker), &self.topics).await;
        self.had_outage |= read.is_err() || started.elapsed() > MAX_INTERVAL;

        let Some(cluster) = read.ok().filter(|cluster| cluster.id == self.latest.id) else {
            return false;
        };

        self.was_in_sync |= is_in_sync(&cluster, self.broker) == Some(true);
        self.latest = cluster;
        self.has_left |= self.is_absent();
        true
    }

    /// Forgets the evidence so far, because the process still runs.
    fn reset(&mut self) {
        self.earlier.clone_from(&self.latest);
        self.had_outage = false;
        // A current absence still counts: a controlled shutdown leaves the ISRs before it exits.
        self.has_left = self.is_absent();
    }

    fn address(&self) -> Option<ServerAddress> {
        self.latest.addresses.get(&self.broker)?.parse().ok()
    }

    fn is_listed(&self) -> bool {
        self.latest.brokers.contains_key(&self.broker)
    }

    fn is_absent(&self) -> bool {
        let has_left_isrs =
            self.was_in_sync && is_in_sync(&self.latest, self.broker) == Some(false);

        !self.is_listed() || has_left_isrs
    }

    fn has_departed(&self) -> bool {
        self.has_left || self.has_lost_leadership()
    }

    /// Whether the broker led partitions, and has lost them all. This shows even a restart between
    /// two polls.
    fn has_lost_leadership(&self) -> bool {
        let was_lost = |(name, old): (&str, &Partition)| {
            let new = self.latest.partition(name, old.index)?;
            let epochs = new.leader_epoch?.0.saturating_sub(old.leader_epoch?.0);

            // Losing and regaining a partition takes two leader epochs. One proves nothing: before
            // Kafka 3.6 and in ZooKeeper mode, a mere follower's shutdown takes one.
            let required_epochs = if new.leader == old.leader { 2 } else { 1 };
            Some(epochs >= required_epochs)
        };

        let mut losses = self.led().filter_map(was_lost).peekable();
        losses.peek().is_some() && losses.all(|is_lost| is_lost)
    }

    fn was_leader(&self) -> bool {
        self.led().next().is_some()
    }

    fn led(&self) -> impl Iterator<Item = (&str, &Partition)> {
        self.earlier
            .partitions()
            .filter(|(.., partition)| partition.leader == Some(self.broker))
            .map(|(name, _, partition)| (name.as_str(), partition))
    }
}

/// Whether `broker` is in the ISR of an online partition, or `None` if it has no replica.
fn is_in_sync(cluster: &Cluster, broker: BrokerId) -> Option<bool> {
    let mut hosted = cluster
        .partitions()
        .map(|(.., partition)| partition)
        .filter(|partition| partition.replicas.contains(&broker))
        .peekable();
    hosted.peek()?;

    Some(hosted.any(|partition| partition.leader.is_some() && partition.isr.contains(&broker)))
}

/// Reduces `cluster` to a few topics of `broker`, preferring those in which it leads a partition.
fn sample_topics(cluster: &Cluster, broker: BrokerId) -> Cluster {
    let mut ranked = BTreeSet::new();
    for (name, topic) in &cluster.topics {
        let mut hosted = topic
            .partitions
            .iter()
            .filter(|partition| partition.replicas.contains(&broker))
            .peekable();
        if hosted.peek().is_some() {
            let only_follows = hosted.all(|partition| partition.leader != Some(broker));
            ranked.insert((only_follows, name));
        }
    }

    let mut sample = Cluster::new(&cluster.id);
    sample.brokers.clone_from(&cluster.brokers);
    for (_, name) in ranked.into_iter().take(SAMPLED_TOPICS) {
        sample
            .topics
            .insert(name.clone(), cluster.topics[name].clone());
    }
    sample
}

#[cfg(test)]
mod tests {
    use klamm_net::testing::Reply;
    use klamm_protocol::ErrorCode;
    use klamm_protocol::messages::fetch::{FetchRequest, FetchResponse};
    use tokio::time::timeout;

    use super::*;
    use crate::leadership::observe;
    use crate::testing::single_broker;

    #[tokio::test(start_paused = true)]
    async fn exit_needs_a_lost_session_and_a_lost_broker() {
        let (listed, fenced) = (BrokerId(1), BrokerId(2));
        let found = Some(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        let lost = Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        for (case, broker, code, has_ended) in [
            ("eviction", listed, lost, false),
            ("proxy failure", listed, None, false),
            ("network partition", fenced, found, false),
            ("throttling", fenced, Some(ErrorCode::NONE), false),
            ("restart", fenced, lost, true),
            ("stop", fenced, None, true),
        ] {
            let (server, admin) = single_broker().await;
            server.on(
                move |_, request: FetchRequest| match (request.session_id, code) {
                    (0, _) => Reply::Answer(FetchResponse {
                        session_id: 7,
                        ..Default::default()
                    }),
                    (_, Some(code)) => Reply::Answer(FetchResponse {
                        error_code: code.0,
                        ..Default::default()
                    }),
                    (_, None) => Reply::Close,
                },
            );
            let cluster = observe(&admin, &TopicSelection::All).await.unwrap();
            let address = cluster.addresses[&listed].parse().unwrap();
            let mut probe = Probe::new(&admin, broker, Some(&address), None)
                .await
                .unwrap();
            assert!(probe.mark().await);
            let mut presence = Presence::new(admin, broker, &cluster);
            let result = timeout(5 * MAX_INTERVAL, ended(Some(&mut probe), &mut presence)).await;
            assert_eq!(result.is_ok(), has_ended, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn fast_restart_of_a_drained_broker_is_an_exit() {
        let found = ErrorCode::INVALID_FETCH_SESSION_EPOCH;
        let lost = ErrorCode::FETCH_SESSION_ID_NOT_FOUND;
        for (case, code, new_session, has_ended) in [
            ("restart", lost, 8, true),
            ("proxy restart", found, 8, false),
            ("proxy restart and eviction", lost, 0, false),
        ] {
            let (server, admin) = single_broker().await;
            let respond = |code: ErrorCode, session_id| {
                server.on(move |_, _: FetchRequest| {
                    Reply::Answer(FetchResponse {
                        error_code: code.0,
                        session_id,
                        ..Default::default()
                    })
                });
            };
            let broker = BrokerId(1);
            let mut cluster = observe(&admin, &TopicSelection::All).await.unwrap();
            cluster.topics.clear();
            let address = cluster.addresses[&broker].parse().unwrap();
            let mut probe = Probe::new(&admin, broker, Some(&address), None)
                .await
                .unwrap();
            respond(ErrorCode::NONE, 7);
            assert!(probe.mark().await);
            server.on(|_, _: FetchRequest| Reply::Close);
            assert_eq!(probe.poll().await, Mark::Unreachable);
            sleep(MAX_INTERVAL).await;

            respond(code, new_session);
            let mut presence = Presence::new(admin, broker, &cluster);
            let result = timeout(5 * MAX_INTERVAL, ended(Some(&mut probe), &mut presence)).await;
            assert_eq!(result.is_ok(), has_ended, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unmarked_process_is_never_found() {
        let (server, admin) = single_broker().await;
        let address = ServerAddress::new("broker-1", 9092);
        let mut probe = Probe::new(&admin, BrokerId(1), Some(&address), None)
            .await
            .unwrap();
        server.on(|_, _: FetchRequest| Reply::Close);
        assert!(!probe.mark().await);
        server.on(|_, _: FetchRequest| Reply::Answer(FetchResponse::default()));
        assert_eq!(probe.poll().await, Mark::Lost);
        assert!(probe.mark().await);
        assert_eq!(probe.poll().await, Mark::Found);
    }
}
