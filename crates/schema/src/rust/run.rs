//! Groups adjacent fixed-size fields.

use super::shape::{Shape, When};
use crate::{Field, Struct};

/// A step of reading or writing the fields of a struct in order.
pub(super) enum Step<'a> {
    /// A single field and its version condition.
    One(&'a Field, When),
    /// Adjacent fixed-size fields that share one bounds check.
    Run(Run<'a>),
}

/// Adjacent fixed-size fields that are all present from some version onwards.
#[derive(Default)]
pub(super) struct Run<'a> {
    /// The fields in wire order.
    pub(super) fields: Vec<RunField<'a>>,
    /// The total size in bytes when all fields are present.
    pub(super) size: usize,
    /// The first message version in which all of these fields are present.
    since: i16,
}

/// One of a group of adjacent fixed-size fields that share a bounds check.
pub(super) struct RunField<'a> {
    pub(super) field: &'a Field,
    /// The condition under which the field is present.
    pub(super) when: When,
    /// The field's byte offset within its group of adjacent fixed-size fields, in versions that
    /// have all of those fields.
    pub(super) at: usize,
}

impl<'a> Run<'a> {
    fn push(&mut self, field: &'a Field, when: When, since: i16, size: usize) {
        let at = self.size;
        self.fields.push(RunField { field, when, at });
        self.size += size;
        self.since = self.since.max(since);
    }

    /// The condition under which all fields are present.
    pub(super) fn all(&self) -> When {
        // The newest field's condition implies the others.
        let last = format!("version >= {}", self.since);
        let last = |field: &&RunField<'_>| field.when.expression() == last;
        self.fields
            .iter()
            .find(last)
            .map_or(When::Always, |field| field.when.clone())
    }

    /// Whether every version has either all of the fields or none.
    pub(super) fn is_all_or_none(&self) -> bool {
        self.fields.iter().all(|field| field.when == self.all())
    }
}

/// Splits a struct's fields into the steps in which the generated code reads or writes them.
/// Adjacent fixed-size fields share one step. Fields that are always tagged or absent are listed
/// first, so that they do not separate fields that are adjacent on the wire.
pub(super) fn steps<'a>(shape: &Shape<'_>, owner: &'a Struct) -> Vec<Step<'a>> {
    let mut absent = Vec::new();
    let mut steps = Vec::new();
    let mut run = Run::default();
    for field in &owner.fields {
        let when = shape.plain(owner, field);
        if when == When::Never {
            absent.push(Step::One(field, when));
            continue;
        }
        let size = field.ty.fixed_size().filter(|_| field.tag.is_none());
        match (size, shape.since(owner, field)) {
            (Some(size), Some(since)) => run.push(field, when, since, size),
            _ => {
                steps.extend(finish(&mut run));
                steps.push(Step::One(field, when));
            }
        }
    }
    steps.extend(finish(&mut run));
    absent.into_iter().chain(steps).collect()
}

/// Converts the adjacent fixed-size fields collected in `run` to one read or write step. A single
/// field becomes `Step::One`.
fn finish<'a>(run: &mut Run<'a>) -> Option<Step<'a>> {
    let mut run = std::mem::take(run);
    match run.fields.len() {
        0 => None,
        1 => run
            .fields
            .pop()
            .map(|RunField { field, when, .. }| Step::One(field, when)),
        _ => Some(Step::Run(run)),
    }
}
