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

/// A field in a `Run`. A run is a group of adjacent fixed-size fields, for which the generated code
/// does a single bounds check.
pub(super) struct RunField<'a> {
    pub(super) field: &'a Field,
    /// The check for the message versions that contain this field.
    pub(super) when: When,
    /// The field's byte offset from the start of its group of fixed-size fields. The offset is
    /// valid only in message versions that contain the whole group.
    pub(super) at: usize,
}

impl<'a> Run<'a> {
    fn push(&mut self, field: &'a Field, when: When, since: i16, size: usize) {
        let at = self.size;
        self.fields.push(RunField { field, when, at });
        self.size += size;
        self.since = self.since.max(since);
    }

    /// Returns the check for the message versions that contain every field of this group.
    pub(super) fn all(&self) -> When {
        // The newest field's condition implies the others.
        let last = format!("version >= {}", self.since);
        let last = |field: &&RunField<'_>| field.when.expression() == last;
        self.fields
            .iter()
            .find(last)
            .map_or(When::Always, |field| field.when.clone())
    }

    /// Whether all fields of this group appear in exactly the same message versions.
    pub(super) fn is_all_or_none(&self) -> bool {
        self.fields.iter().all(|field| field.when == self.all())
    }
}

/// Plans how the generated code reads or writes a struct, as a list of steps. A step covers one
/// field, or several adjacent fixed-size fields. Fields that are always tagged or absent come first
/// in the list. Otherwise they would split up fields that are adjacent on the wire.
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

/// Empties `run`, a group of adjacent fixed-size fields, and returns the step that reads or writes
/// those fields. Returns `Step::One` for a single field, and `None` for an empty group.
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
