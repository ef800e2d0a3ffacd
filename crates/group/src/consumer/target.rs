//! Resolves a consumer group's subscriptions and computes its target assignment.

use std::collections::BTreeSet;

use klamm_metadata::Topic;
use klamm_protocol::SmallString;
use regex_lite::Regex;

use super::{ConsumerGroup, Member};
use crate::assignor::Subscriber;
use crate::invariants::assert_targets;
use crate::members::{InstanceId, most_voted};
use crate::record::{Key, RESOLVED_REGEX};
use crate::scope::{Scope, topics_hash};
use crate::{Assignor, GroupCall, GroupSettings};

impl ConsumerGroup {
    /// The topics to which any member subscribes, by name or by regular expression.
    pub(crate) fn subscribed_topics(&self) -> BTreeSet<&SmallString> {
        let named = self
            .members
            .values()
            .flat_map(|it| &it.metadata.subscribed_topic_names);
        named
            .chain(self.regexes.values().flat_map(|it| &it.topics))
            .collect()
    }

    /// The assignor that most members select, or else the default.
    pub(crate) fn assignor(&self, settings: &GroupSettings) -> Assignor {
        let names = self
            .members
            .values()
            .filter_map(|it| it.metadata.server_assignor.as_ref());
        let selected = most_voted(names.filter_map(|name| settings.assignor(name)));
        selected
            .or(settings.assignors.first().copied())
            .unwrap_or_default()
    }

    /// Bumps the group epoch if a subscription or a subscribed topic has changed, and computes the
    /// target assignment if it is out of date.
    pub(super) fn update_target(
        &mut self,
        has_resubscribed: bool,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) {
        let cluster_hash = scope.cluster_hash();
        let have_topics_changed = self.resolved_for.replace(cluster_hash) != Some(cluster_hash);
        let stale_before = scope.now_ms - scope.settings.regex_refresh_interval.as_millis() as i64;
        let needs_refresh =
            have_topics_changed || self.regexes.values().any(|it| it.timestamp < stale_before);
        if has_resubscribed || needs_refresh {
            self.delete_unused_regexes(scope);
            let mut regexes = self.subscribed_regexes();
            regexes.retain(|regex| needs_refresh || !self.regexes.contains_key(regex));
            let mut has_changed = has_resubscribed;
            for regex in regexes {
                has_changed |= self.resolve_regex(regex, stale_before, call, scope);
            }
            if has_changed || self.metadata_hash != topics_hash(self.existing_topics(scope)) {
                self.bump_epoch(scope);
            }
        }
        if self.epoch > self.assignment_epoch {
            self.assign(scope);
        }
    }

    pub(super) fn bump_epoch(&mut self, scope: &mut Scope<'_>) {
        self.epoch += 1;
        self.metadata_hash = topics_hash(self.existing_topics(scope));
        self.store_epoch(scope);
    }

    pub(super) fn delete_unused_regexes(&mut self, scope: &mut Scope<'_>) {
        let subscribed = self.subscribed_regexes();
        for unused in self.regexes.keys().filter(|it| !subscribed.contains(*it)) {
            scope.delete(Key::Named(RESOLVED_REGEX, unused.clone()));
        }
        self.regexes.retain(|regex, _| subscribed.contains(regex));
    }

    fn subscribed_regexes(&self) -> BTreeSet<SmallString> {
        self.members
            .values()
            .filter_map(Member::regex)
            .cloned()
            .collect()
    }

    fn existing_topics<'a>(&'a self, scope: &'a Scope<'_>) -> impl Iterator<Item = &'a Topic> {
        let topics = scope.image.topics();
        self.subscribed_topics()
            .into_iter()
            .filter_map(|name| topics.by_name(name))
    }

    /// Matches a regular expression against the topics that the caller may describe. Returns
    /// whether the result changed.
    fn resolve_regex(
        &mut self,
        regex: SmallString,
        stale_before: i64,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> bool {
        let is_new = !self.regexes.contains_key(&regex);
        let resolved = self.regexes.entry(regex.clone()).or_default();
        let mut has_changed = false;
        // Apache Kafka may have stored an expression that only RE2/J accepts. Its topics are kept.
        if let Ok(compiled) = compile_regex(&regex) {
            let names = scope.image.topics().iter_by_name().map(Topic::name);
            let matches = names.filter(|name| compiled.is_match(name) && call.is_visible(name));
            let topics: Vec<_> = matches.map(SmallString::from).collect();
            has_changed = topics != resolved.topics;
            resolved.topics = topics;
        }
        if is_new || has_changed || resolved.timestamp < stale_before {
            resolved.timestamp = scope.now_ms;
            scope.write(Key::Named(RESOLVED_REGEX, regex), 0, resolved);
        }
        has_changed
    }

    fn assign(&mut self, scope: &mut Scope<'_>) {
        let assignor = self.assignor(scope.settings);
        let topics = self.existing_topics(scope);
        let topics = topics
            .map(|it| (it.id(), it.partition_count() as i32))
            .collect();
        // Ordering static members by instance id keeps their ranges across restarts.
        let mut members: Vec<_> = self.members.iter_mut().collect();
        members.sort_by_key(|(_, it)| (it.instance_id().is_none(), it.instance_id().cloned()));
        let subscribers = members.iter().map(|(_, member)| {
            let resolved = member.regex().and_then(|regex| self.regexes.get(regex));
            let matched = resolved.into_iter().flat_map(|it| &it.topics);
            let names = matched.chain(&member.metadata.subscribed_topic_names);
            let topics = names.filter_map(|name| scope.image.topics().by_name(name));
            Subscriber {
                topics: topics.map(Topic::id).collect(),
                previous: &member.target,
            }
        });
        let targets = assignor.assign(&Vec::from_iter(subscribers), &topics);
        assert_targets(&targets);
        for ((id, member), target) in members.into_iter().zip(targets) {
            if member.target != target {
                member.target = target;
                member.store_target(id, scope);
            }
        }
        self.assignment_epoch = self.epoch;
        self.store_assignment_epoch(scope);
    }
}

/// Compiles a subscription's regular expression, anchored to match whole topic names.
pub(super) fn compile_regex(regex: &str) -> Result<Regex, regex_lite::Error> {
    // The enclosing group would make an expression such as `a)(b` valid.
    Regex::new(regex)?;
    Regex::new(&format!("^(?:{regex})$"))
}
