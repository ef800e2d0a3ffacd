//! The member table that both group types use.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use klamm_protocol::{ErrorCode, SmallString};

/// A member that may have a `group.instance.id`.
pub(crate) trait InstanceId {
    fn instance_id(&self) -> Option<&SmallString>;
}

/// A group's members by member id.
#[derive(Debug, Default)]
pub(crate) struct Members<M>(BTreeMap<SmallString, M>);

impl<M: InstanceId> Members<M> {
    /// The member id of a static member.
    pub(crate) fn id_of(&self, instance_id: &SmallString) -> Option<&SmallString> {
        let found = self
            .iter()
            .find(|(_, it)| it.instance_id() == Some(instance_id));
        found.map(|(id, _)| id)
    }

    /// Looks up the member that sent a request. Fails with FENCED_INSTANCE_ID if another member
    /// holds `instance_id`, or with UNKNOWN_MEMBER_ID if no member matches.
    pub(crate) fn find(
        &self,
        member_id: &SmallString,
        instance_id: Option<&SmallString>,
    ) -> Result<&M, ErrorCode> {
        match (self.get(member_id), instance_id) {
            (Some(member), None) => Ok(member),
            (Some(member), _) if member.instance_id() == instance_id => Ok(member),
            (_, Some(id)) if self.id_of(id).is_some() => Err(ErrorCode::FENCED_INSTANCE_ID),
            _ => Err(ErrorCode::UNKNOWN_MEMBER_ID),
        }
    }

    /// Returns a member that the caller has already found or inserted.
    pub(crate) fn existing(&mut self, member_id: &SmallString) -> &mut M {
        self.get_mut(member_id)
            .expect("the member id was validated")
    }

    pub(crate) fn ids_where(&self, mut matches: impl FnMut(&M) -> bool) -> BTreeSet<SmallString> {
        let found = self.iter().filter(|(_, member)| matches(member));
        found.map(|(id, _)| id.clone()).collect()
    }
}

impl<M> Deref for Members<M> {
    type Target = BTreeMap<SmallString, M>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<M> DerefMut for Members<M> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Returns the choice with the most votes. A tie goes to the smallest choice.
pub(crate) fn most_voted<T: Ord>(votes: impl Iterator<Item = T>) -> Option<T> {
    let mut counts = BTreeMap::<T, usize>::new();
    for vote in votes {
        *counts.entry(vote).or_default() += 1;
    }
    let winner = counts.into_iter().rev().max_by_key(|(_, count)| *count);
    winner.map(|(choice, _)| choice)
}
