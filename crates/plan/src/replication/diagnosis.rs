//! Decides what the debts that remain after the last sample show.
//!
//! | Debt | Result |
//! | --- | --- |
//! | It has stood for the window | A stalled link |
//! | The same, on several links that carry nothing else, and share one broker | That broker is hung |
//! | The same, but a throttle or remote storage may explain it | Not verified |
//! | The same, but the leader is unreachable, and the replica may be new | Not verified |
//! | An in-sync replica stays behind, but advances or is throttled | Its broker is slow |
//! | A replica keeps up with its leader, but stays outside the ISR | The leader's ISR is stuck |
//!
//! The window is 10 s. It is longer if two fetch backoffs, or the time that a node has to respond,
//! exceed that.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::StalledLink;
use super::debts::{Debt, DebtExcuse, Debts, State};
use crate::{BrokerStatus, Unverified, View};

impl Debts {
    /// Records the diagnosis in `view`, whose metadata must be no older than the last sample.
    pub fn conclude(mut self, view: &mut View) {
        self.review(&view.cluster);
        self.open.retain(|debt| debt.counts_in(view));
        self.name_dropped_followers(view);
        self.record_followers(view);
        view.stalled_links = self.stalled_links(view);
        self.record_doubts(view);
        let culprit = find_culprit(&view.stalled_links);
        record_suspects(view, culprit);
        if let Some(id) = culprit {
            mark_hung(view, id);
        }
        for debt in self.iter().filter(|it| it.state == State::LeftOut) {
            let link = debt.follower.map(|id| (debt.leader, id));
            (view.left_out).extend(link.map(|it| (it, debt.partition.clone())));
        }
        self.open.retain(Debt::is_settled);
        view.debts = self.open;
    }

    /// An ISR that has shrunk during the samples shows which followers held up the high watermark.
    fn name_dropped_followers(&mut self, view: &View) {
        let named = self.iter().filter(|it| it.follower.is_some());
        let named = BTreeSet::from_iter(named.map(|it| (&it.partition, it.follower)));
        let mut dropped = Vec::new();
        for debt in self
            .iter()
            .filter(|it| it.follower.is_none() && it.is_stalled())
        {
            let Some(partition) = debt.locate(&view.cluster) else {
                continue;
            };
            let missing = partition.replicas.iter().filter(|&&id| {
                !partition.reported_isr.contains(&id)
                    && !named.contains(&(&debt.partition, Some(id)))
            });
            dropped.extend(missing.map(|&id| debt.assigned_to(id)));
        }
        self.open.append(&mut dropped);
    }

    /// Records the brokers that are lagging, throttled or slow.
    fn record_followers(&self, view: &mut View) {
        for (id, broker) in &mut view.brokers {
            broker.is_throttled = self.throttled.contains(id);
        }
        for ((id, partition), lag) in &self.lagging {
            if let Some(broker) = view.brokers.get_mut(id) {
                broker.is_lagging = true;
                (broker.lagging_replicas).extend(lag.map(|lag| (partition.clone(), lag)));
            }
        }
        for debt in self.iter().filter(|it| it.is_behind()) {
            if (debt.state == State::Advancing || debt.excuse == Some(DebtExcuse::Throttled))
                && let Ok(end) = debt.offset
                && let Some(broker) = debt.follower.and_then(|id| view.brokers.get_mut(&id))
                && broker.status.is_usable()
            {
                let ((name, index), seconds) = (&debt.partition, self.seconds_behind(debt));
                broker.status = BrokerStatus::Slow;
                broker.reason = format!(
                    "its replica of {name}-{index} was at offset {end}, {seconds} s after the \
                     leader, broker {}, was at {}",
                    debt.leader, debt.target
                );
            }
        }
    }

    fn seconds_behind(&self, debt: &Debt) -> u64 {
        match debt.state {
            State::Stalled(time) => time.as_secs(),
            _ => self.elapsed.as_secs(),
        }
    }

    fn stalled_links(&self, view: &View) -> Vec<StalledLink> {
        let named = || self.iter().filter(|it| it.follower.is_some());
        let explained = BTreeSet::from_iter(named().map(|it| &it.partition));
        let known = BTreeSet::from_iter(named().filter(|it| it.is_stalled()).map(Debt::link));
        let stalled = self.iter().filter(|debt| {
            debt.is_stalled() && (debt.follower.is_some() || !explained.contains(&debt.partition))
        });
        self.group(stalled, |debt| {
            debt.follower.or_else(|| {
                // The partition may have only one follower, or one that has stalled elsewhere.
                let replicas = &debt.locate(&view.cluster)?.replicas;
                let mut followers = replicas.iter().copied().filter(|&id| id != debt.leader);
                followers
                    .find(|&id| replicas.len() == 2 || known.contains(&(debt.leader, Some(id))))
            })
        })
    }

    /// Records the replicas that cannot be read, or whose excuse may not hold.
    fn record_doubts(&self, view: &mut View) {
        let is_doubtful = |debt: &&Debt| {
            let may_hold = debt.excuse.is_some_and(|it| it != DebtExcuse::Throttled);
            may_hold && matches!(debt.state, State::Stalled(_))
        };
        view.unverified_links = self.group(self.iter().filter(is_doubtful), |it| it.follower);
        let doubts = (self.iter()).filter(|it| it.is_unreadable() || is_doubtful(it));
        for (id, debt) in BTreeMap::from_iter(doubts.filter_map(|it| Some((it.follower?, it)))) {
            let subject = format!("that broker {id} replicates");
            (view.unverified).push(Unverified::new(Some(id), subject, self.describe(debt)));
        }
    }

    fn group<'a>(
        &self,
        debts: impl Iterator<Item = &'a Debt>,
        follower_of: impl Fn(&Debt) -> Option<BrokerId>,
    ) -> Vec<StalledLink> {
        let mut links = BTreeMap::new();
        for debt in debts {
            let (leader, follower) = (debt.leader, follower_of(debt));
            let link = (links.entry((leader, follower)))
                .or_insert_with(|| StalledLink::new(leader, follower, self.describe(debt)));
            link.partitions.insert(debt.partition.clone());
            link.is_in_sync |= debt.is_in_sync;
            link.is_partial |= debt.is_alone;
        }
        links.into_values().collect()
    }

    fn describe(&self, debt: &Debt) -> String {
        let (name, index) = &debt.partition;
        let seconds = self.seconds_behind(debt);

        let observation = match (debt.follower, debt.offset, debt.leader_end) {
            (None, ..) => {
                format!("{name}-{index} committed none of its pending records for {seconds} s")
            }
            (_, Err(code), _) => format!("ListOffsets for {name}-{index} failed with {code}"),
            (_, Ok(end), None) => format!(
                "its replica of {name}-{index} stayed outside the ISR at offset {end} for {seconds} \
                 s, while klamm could not connect to broker {}",
                debt.leader
            ),
            (_, Ok(end), Some(leader_end)) if end == leader_end => format!(
                "its replica of {name}-{index} is outside the ISR, and stayed at the leader's \
                 offset {end} for {seconds} s"
            ),
            (_, Ok(end), Some(leader_end)) => format!(
                "its replica of {name}-{index} stayed at offset {end} for {seconds} s, while the \
                 leader was at {leader_end}"
            ),
        };
        let doubt = match debt.excuse {
            Some(DebtExcuse::MayBeThrottled) => ", and the throttles could not be read",
            Some(DebtExcuse::Tiered) => ", but it may be rebuilding from remote storage",
            Some(DebtExcuse::MayBeAdded) => ", but a reassignment may be adding that replica",
            Some(DebtExcuse::Throttled) | None => "",
        };

        observation + doubt
    }
}

impl Debt {
    /// A broker that has failed during the samples explains the debt.
    fn counts_in(&self, view: &View) -> bool {
        let is_running = |id| view.status(id) != Some(BrokerStatus::Silent);
        self.locate(&view.cluster).is_some_and(|partition| {
            let mut followers = partition.replicas.iter().filter(|&&id| id != self.leader);
            self.ends().all(is_running)
                && (self.follower.is_some() || followers.all(|&id| view.is_usable(id)))
        })
    }
}

/// Iterates over the links that carry no records, and whose follower is known.
fn cut_links(links: &[StalledLink]) -> impl Iterator<Item = &StalledLink> {
    links
        .iter()
        .filter(|link| link.follower.is_some() && !link.is_partial)
}

/// Returns the broker that alone explains all `links`, which takes several of them.
fn find_culprit(links: &[StalledLink]) -> Option<BrokerId> {
    let is_on_all = |&id: &BrokerId| cut_links(links).all(|link| link.ends().any(|end| end == id));
    let shared: Vec<_> = cut_links(links).next()?.ends().filter(is_on_all).collect();
    let [id] = shared[..] else {
        return None;
    };

    // A fault of the whole cluster, such as a wrong ACL, may show only in the high watermarks of the
    // other leaders until their ISRs shrink.
    let has_other_stalls = links
        .iter()
        .any(|link| link.follower.is_none() && link.leader != id);

    (!has_other_stalls).then_some(id)
}

/// Records the leader of each broker that follows in exactly one stalled link.
fn record_suspects(view: &mut View, culprit: Option<BrokerId>) {
    for (&id, broker) in &mut view.brokers {
        let followed: Vec<_> = view
            .stalled_links
            .iter()
            .filter(|link| link.follower == Some(id))
            .collect();

        if let [link] = followed[..] {
            let is_unexplained = culprit.is_none() || link.is_partial;
            broker.stalled_behind = Some(link.leader);
            broker.suspect = is_unexplained.then_some(link.leader);
        }
    }
}

fn mark_hung(view: &mut View, id: BrokerId) {
    let Some(broker) = view.brokers.get_mut(&id) else {
        return;
    };
    // A broker that was hung before keeps the evidence for that.
    if broker.status == BrokerStatus::Hung {
        return;
    }

    let cut: Vec<_> = cut_links(&view.stalled_links).collect();
    let count = cut.len();
    let led = cut.iter().filter(|link| link.leader == id).count();
    let summary = match led {
        0 => format!("it receives no records from {count} leaders"),
        _ if led == count => format!("{count} followers receive no records from it"),
        _ => format!("it is on each of {count} stalled links"),
    };

    broker.status = BrokerStatus::Hung;
    broker.reason = format!("{summary}; {}", cut[0]);
    broker.serves_no_follower = led > 1;
    // The other brokers are witnesses, so this client's own network cannot be the cause.
    broker.is_unconfirmed = false;
}
