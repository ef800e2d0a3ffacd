//! Invariants of every committed cluster state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::{LeaderEpoch, Offset};

use super::model::{Changed, Model, Registered, State};
use crate::Milestone;

/// The extra facts that the checker needs to validate a partition change, such as the requested
/// elections and ISR changes. The metadata log does not record these facts.
#[derive(Debug, Default)]
pub(crate) struct Asked {
    /// The metadata log position at which each client request for an unclean election was handled.
    /// A position is a quorum epoch and a log end offset. It identifies the batch that the request
    /// wrote.
    pub(crate) unclean: BTreeSet<(LeaderEpoch, Offset)>,
    /// The epoch and start offset of the metadata batch being checked.
    pub(crate) batch: (LeaderEpoch, Offset),
    /// Proposed ISRs: partition, partition epoch and members.
    pub(crate) isr: BTreeSet<(Place, i32, Vec<i32>)>,
    /// The brokers that were fenced for a lost connection, and so may still be running. Maps the
    /// broker id to its broker epoch and a deadline. Until the deadline, automatic unclean
    /// elections must wait for the broker to reconnect.
    pub(crate) uncertain: BTreeMap<i32, (i64, Duration)>,
    /// Whether the controllers compare logs, and so may override the last known leader.
    pub(crate) compares_logs: bool,
    /// The current simulated time.
    pub(crate) now: Duration,
}

/// How a leader was elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// The leader is unchanged, or the partition is leaderless.
    None,
    Clean,
    LastKnown,
    Unclean,
}

impl Asked {
    /// Whether a leader proposed an ISR with all of these members while the partition was in `state`.
    pub(super) fn was_proposed(&self, place: Place, state: &State, isr: &[i32]) -> bool {
        self.isr
            .range((place, state.partition_epoch, Vec::new())..)
            .take_while(|(at, epoch, _)| *at == place && *epoch == state.partition_epoch)
            .any(|(_, _, members)| isr.iter().all(|id| members.contains(id)))
    }

    /// Whether the metadata batch being checked results from a client's request for an unclean
    /// election.
    fn was_unclean(&self) -> bool {
        self.unclean.contains(&self.batch)
    }
}

impl Model {
    /// Validates a partition change, and returns the kind of election that it represents. The model
    /// must already include the whole metadata batch that contains the change.
    pub(crate) fn judge(&self, changed: &Changed, asked: &Asked) -> Result<Election, String> {
        let (place, after) = (changed.place, &changed.after);
        let fail = |what: &str| Err(format!("{place}: {what}: {changed:?}"));
        let Some(before) = &changed.before else {
            let is_first = after.leader_epoch == 0 && after.partition_epoch == 0;
            return match is_first && after.isr.contains(&after.leader) {
                true => Ok(Election::None),
                false => fail("a new partition has an invalid initial state"),
            };
        };
        if before == after {
            return fail("a record that changes nothing");
        }
        if gives_up(before, after) {
            let is_right = after.isr.iter().all(|id| after.replicas.contains(id))
                && (after.leader == -1 || after.isr == [after.leader])
                && after.recovery == 1;
            return match is_right && self.allows_unclean(place) {
                true => Ok(Election::Unclean),
                false => fail("invalid unclean cancellation of a reassignment"),
            };
        }
        let wanted = |isr: &[i32]| asked.was_proposed(place, before, isr);
        let leader = after.leader;
        let is_new = leader != before.leader || after.leader_epoch != before.leader_epoch;
        let election = match leader {
            -1 => Election::None,
            _ if leader == before.leader && before.isr.contains(&leader) => Election::None,
            _ if before.isr.contains(&leader) => Election::Clean,
            _ if before.elr.contains(&leader) && after.isr == [leader] => Election::Clean,
            // An unclean election can choose a replica that a rejected proposal had named.
            _ if wanted(&after.isr) && after.recovery != 1 => Election::Clean,
            _ if self.elr_enabled && before.last_known == [leader] && after.isr == [leader] => {
                Election::LastKnown
            }
            _ if after.isr == [leader] && (asked.was_unclean() || self.allows_unclean(place)) => {
                Election::Unclean
            }
            _ if after.isr == [leader] && asked.compares_logs && self.may_recover(before) => {
                Election::Unclean
            }
            _ => return fail("leader violates the election rules"),
        };
        if election == Election::Clean && before.isr.iter().any(|id| self.is_live(after, *id)) {
            // ISR members take precedence over ELR members.
            let has_everything = before.isr.contains(&leader) || wanted(&after.isr);
            if !has_everything {
                return fail("an ELR member was elected although an ISR member is live");
            }
        }
        let is_unclean = matches!(election, Election::LastKnown | Election::Unclean);
        let others = before.isr.iter().chain(&before.elr);
        if is_unclean && others.clone().any(|id| self.is_live(after, *id)) {
            return fail("unclean election although an ISR or ELR member is live");
        }
        if is_unclean && after.recovery != 1 {
            return fail("an uncleanly elected leader is not marked as recovering");
        }
        let has_all = |id: &i32| before.isr.contains(id) || before.elr.contains(id);
        let waits = others.chain(&before.last_known);
        if is_unclean
            && !asked.was_unclean()
            && waits
                .clone()
                .any(|id| *id != leader && self.may_return(*id, asked))
        {
            return fail("unclean election while an early-fenced broker may still reconnect");
        }
        if election == Election::None && leader != -1 && is_new && after.leader_epoch == 0 {
            return fail("the leader epoch was not incremented");
        }
        let grows = after.isr.iter().any(|id| !before.isr.contains(id));
        if grows && !is_unclean && !after.isr.iter().all(has_all) && !wanted(&after.isr) {
            return fail("the ISR expanded without a leader's request");
        }
        Ok(election)
    }

    /// Whether Apache Kafka would elect the partition's last known leader.
    fn may_recover(&self, state: &State) -> bool {
        self.elr_enabled
            && state.isr.is_empty()
            && state.elr.is_empty()
            && matches!(state.last_known[..], [last] if self.is_live(state, last))
    }

    /// Whether a broker that was fenced for a lost connection may still reconnect with the same
    /// broker epoch.
    fn may_return(&self, id: i32, asked: &Asked) -> bool {
        let broker = self.brokers.get(&id);
        asked.uncertain.get(&id).is_some_and(|(epoch, until)| {
            let is_same = |broker: &Registered| broker.fenced && broker.epoch == *epoch;
            asked.now < *until && broker.is_some_and(is_same)
        })
    }

    fn allows_unclean(&self, place: Place) -> bool {
        let config = self.topic_config(place.topic, "unclean.leader.election.enable");
        config == Some("true")
    }

    /// Whether the controller must automatically elect a leader for this leaderless partition,
    /// because an eligible replica is available.
    pub(crate) fn can_be_led(&self, place: Place, state: &State) -> bool {
        let is_live = |id: &i32| self.is_live(state, *id);
        let clean = match state.isr.is_empty() {
            true => &state.elr,
            false => &state.isr,
        };
        let nobody = state.isr.is_empty() && state.elr.is_empty();
        let last = (self.elr_enabled && nobody && state.last_known.len() == 1)
            .then_some(&state.last_known);
        let unclean = self.allows_unclean(place).then_some(&state.replicas);
        let is_to_lead = |id: &i32| self.is_to_lead(place, state, *id);
        clean
            .iter()
            .chain(last.into_iter().flatten())
            .any(is_to_lead)
            || unclean.into_iter().flatten().any(is_live)
    }

    /// Checks the invariants of all partitions after a batch.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (place, state) in &self.partitions {
            self.check_partition(*place, state)
                .map_err(|what| format!("{place}: {what}: {state:?}"))?;
        }
        Ok(())
    }

    /// Returns the milestones of the leaders that are in controlled shutdown.
    pub(super) fn stopping_leaders(&self) -> impl Iterator<Item = Milestone> {
        self.partitions.iter().filter_map(|(place, state)| {
            if self.is_revived(state.leader) {
                return Some(Milestone::RevivedLeader);
            }
            let before = self.retained_failover(*place, state.leader)?;
            (!before.isr.contains(&state.leader)).then_some(Milestone::UncleanSuccessorRetained)
        })
    }

    /// A broker in controlled shutdown may stay in the ISR if it has replaced a failed leader since
    /// it joined. Returns the state before that failover. `Cluster::check_shutdowns` limits the time.
    fn retained_failover(&self, place: Place, id: i32) -> Option<&State> {
        self.brokers
            .get(&id)
            .filter(|it| it.stopping && !it.fenced)?;
        let changes = self.history[&place].windows(2).rev();
        let mut as_member = (changes.map(|it| (&it[0].1, &it[1].1)))
            .take_while(|(_, after)| after.isr.contains(&id));
        let failover = as_member.find(|(before, after)| {
            after.leader == id && before.leader != -1 && !after.isr.contains(&before.leader)
        });
        failover.map(|(before, _)| before)
    }

    fn check_partition(&self, place: Place, state: &State) -> Result<(), &'static str> {
        let within = |some: &[i32], all: &[i32]| some.iter().all(|id| all.contains(id));
        let lists = [
            &state.replicas,
            &state.isr,
            &state.elr,
            &state.adding,
            &state.removing,
        ];
        let is_set = |list: &&Vec<i32>| list.iter().collect::<BTreeSet<_>>().len() == list.len();
        if !lists
            .iter()
            .all(|list| is_set(list) && within(list, &state.replicas))
        {
            return Err("the partition lists a broker twice, or a broker that is not a replica");
        }
        if state.isr.iter().any(|id| state.elr.contains(id)) {
            return Err("in the ISR and in the ELR");
        }
        if state.adding.iter().any(|id| state.removing.contains(id)) {
            return Err("a replica is both being added and being removed");
        }
        let has_elr = !state.elr.is_empty() || !state.last_known.is_empty();
        if has_elr && !self.elr_enabled {
            return Err("ELR fields are set although ELR is disabled");
        }
        if state.leader != -1 && !state.last_known.is_empty() {
            return Err("the last known ELR is set although there is a leader");
        }
        // The last ISR member stays if ELR is disabled, as does the leader chosen by an unclean
        // cancellation.
        let may_stay = !self.elr_enabled || state.recovery == 1;
        let is_last = |_: &i32| may_stay && state.isr.len() == 1 && state.leader == -1;
        if !state.isr.iter().all(|id| {
            self.is_live(state, *id)
                || is_last(id)
                || self.retained_failover(place, *id).is_some()
                || self.is_revived(*id)
        }) {
            return Err("offline replica in the ISR");
        }
        if state.leader != -1 && !(state.isr.contains(&state.leader)) {
            return Err("the leader is not in sync");
        }
        let clean = match state.isr.is_empty() {
            true => &state.elr,
            false => &state.isr,
        };
        let is_to_lead = |id: &i32| self.is_to_lead(place, state, *id);
        if state.leader == -1 && clean.iter().any(is_to_lead) {
            return Err("no leader although a complete replica is live");
        }
        Ok(())
    }
}

/// Whether this partition change cancels a reassignment uncleanly. That is the case if every ISR
/// member was a replica being added. The cancellation removes those replicas, so records are lost.
fn gives_up(before: &State, after: &State) -> bool {
    let is_added = |id: &i32| before.adding.contains(id);
    after.adding.is_empty()
        && !before.isr.is_empty()
        && before.isr.iter().all(is_added)
        && !after.replicas.iter().any(is_added)
}
