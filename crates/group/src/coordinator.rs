//! Routes records, requests and timeouts to the groups of one partition.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::{Context, Coordinator, Outbox, Record, ReplayError, RequestId};
use klamm_metadata::Image;
use klamm_protocol::{Offset, SmallString};

use crate::group::Group;
use crate::membership::Membership;
use crate::record::Key;
use crate::scope::Scope;
use crate::{GroupCall, GroupSettings, Request, Response, admin};

/// The groups and committed offsets of one `__consumer_offsets` partition.
#[derive(Debug)]
pub struct GroupCoordinator {
    settings: Arc<GroupSettings>,
    groups: BTreeMap<SmallString, Group>,
    /// Each group's next timeout check ([`Group::wakeup`]) and group id, earliest first.
    wakeups: BTreeSet<(Duration, SmallString)>,
    /// The groups in which each producer has pending transactional offsets.
    transactions: BTreeMap<i64, BTreeSet<SmallString>>,
    /// The topics for which any group may have offsets. A metadata change visits the groups only if
    /// it deletes one of these topics.
    offset_topics: BTreeSet<SmallString>,
    next_retention_check: Duration,
    next_member_id: u128,
    /// Caches [`Scope::cluster_hash`] until the metadata changes.
    cluster_hash: OnceCell<i64>,
}

impl GroupCoordinator {
    /// Creates a coordinator without groups. Member ids are derived from `seed`, which must differ
    /// each time that a partition is loaded.
    pub fn new(settings: Arc<GroupSettings>, seed: u128) -> Self {
        Self {
            settings,
            groups: BTreeMap::new(),
            wakeups: BTreeSet::new(),
            transactions: BTreeMap::new(),
            offset_topics: BTreeSet::new(),
            next_retention_check: Duration::ZERO,
            next_member_id: seed,
            cluster_hash: OnceCell::new(),
        }
    }

    /// Calls `event` on the group `group_id` and writes the records that it produces. If the group
    /// does not exist, `event` receives an empty `Group`.
    fn with_group(
        &mut self,
        group_id: &SmallString,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
        event: impl FnOnce(&mut Group, &mut Scope<'_>),
    ) {
        let group = self.groups.entry(group_id.clone()).or_default();
        let mut scope = Scope {
            group_id,
            now: context.now,
            now_ms: context.now_ms,
            image: context.image,
            settings: &self.settings,
            out,
            next_member_id: &mut self.next_member_id,
            cluster_hash: &self.cluster_hash,
            offset_topics: &mut self.offset_topics,
            batch: Vec::new(),
            wakeup: group.wakeup,
        };
        event(group, &mut scope);
        scope.flush();
        if let Membership::Classic(group) = &group.membership {
            group.assert_invariants();
        }
        let wakeup = scope.wakeup.filter(|_| group.exists());
        if wakeup != group.wakeup {
            if let Some(previous) = std::mem::replace(&mut group.wakeup, wakeup) {
                self.wakeups.remove(&(previous, group_id.clone()));
            }
            self.wakeups.extend(wakeup.map(|at| (at, group_id.clone())));
        }
        if !group.exists() {
            self.groups.remove(group_id);
        }
    }

    fn with_each_group(
        &mut self,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
        event: &dyn Fn(&mut Group, &mut Scope<'_>),
    ) {
        for group_id in Vec::from_iter(self.groups.keys().cloned()) {
            self.with_group(&group_id, context, out, event);
        }
    }
}

impl Coordinator for GroupCoordinator {
    type Request = Arc<GroupCall>;
    type Response = Response;
    type Effect = !;

    fn replay(
        &mut self,
        _: Offset,
        record: &Record,
        transaction: Option<i64>,
    ) -> Result<(), ReplayError> {
        let Some((group_id, key)) = Key::decode(record)? else {
            return Ok(());
        };
        let group = self.groups.entry(group_id.clone()).or_default();
        group.replay(key, record, transaction)?;
        if !group.exists() {
            self.groups.remove(&group_id);
        } else if let Some(producer_id) = transaction {
            self.transactions
                .entry(producer_id)
                .or_default()
                .insert(group_id);
        }
        Ok(())
    }

    fn replay_marker(&mut self, producer_id: i64, is_commit: bool) {
        for group_id in self.transactions.remove(&producer_id).unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&group_id) {
                group.offsets.end_transaction(producer_id, is_commit);
            }
        }
    }

    fn activate(&mut self, context: &Context<'_>, out: &mut Outbox<Self>) {
        self.next_retention_check = context.now + self.settings.retention_check_interval;
        self.with_each_group(context, out, &Group::activate);
    }

    fn handle(
        &mut self,
        id: RequestId,
        call: Arc<GroupCall>,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
    ) {
        if let Request::ListGroups(request) = &call.request {
            return out.respond(id, admin::list(&self.groups, request).into());
        }
        self.with_group(
            &call.request.group_id().into(),
            context,
            out,
            |group, scope| {
                if let Err(rejection) = group.handle(id, &call, scope) {
                    scope.respond(id, call.reject(rejection));
                }
            },
        );
    }

    fn deadline(&self) -> Option<Duration> {
        let wakeup = self.wakeups.first().map(|(at, _)| *at);
        wakeup.into_iter().chain([self.next_retention_check]).min()
    }

    fn tick(&mut self, context: &Context<'_>, out: &mut Outbox<Self>) {
        let due = self.wakeups.iter().take_while(|(at, _)| *at <= context.now);
        for (_, group_id) in Vec::from_iter(due.cloned()) {
            self.with_group(&group_id, context, out, |group, scope| {
                scope.wakeup = None;
                group.membership.expire_members(scope);
            });
        }
        if self.next_retention_check <= context.now {
            self.next_retention_check = context.now + self.settings.retention_check_interval;
            self.with_each_group(context, out, &Group::apply_retention);
        }
    }

    fn metadata_changed(
        &mut self,
        previous: &Image,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
    ) {
        self.cluster_hash.take();
        let deleted = self.offset_topics.iter().filter(|name| {
            let topic = previous.topics().by_name(name);
            topic.is_some_and(|it| context.image.topics().by_id(it.id()).is_none())
        });
        let deleted: BTreeSet<_> = deleted.cloned().collect();
        if deleted.is_empty() {
            return;
        }
        self.offset_topics.retain(|name| !deleted.contains(name));
        self.with_each_group(context, out, &|group, scope| {
            let stale = group
                .offsets
                .select(|(topic, _), _| deleted.contains(topic));
            group.offsets.delete(stale, scope);
        });
    }
}
