//! Changes the configs of many resources, and reports those that stay unchanged.

use std::collections::BTreeMap;

use klamm_client::{Admin, ConfigChange, ConfigOperation, ConfigResource};

use crate::connect::client_problem;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, show};
use crate::ui::table::{abridged, plural};

/// The resources in one request. Apache Kafka's controller allows 10,000 records.
const BATCH_SIZE: usize = 1_000;
/// The number of resources that an error names for each cause.
const MAX_NAMED: usize = 20;
pub(super) const INCOMPLETE: &str = "not all configs were changed";

/// The changes of each resource. One that fails does not hold up the others.
#[derive(Default)]
pub(super) struct Changes {
    planned: BTreeMap<ConfigResource, Vec<ConfigChange>>,
    /// The resources that stay unchanged, by cause.
    failed: BTreeMap<String, Vec<ConfigResource>>,
}

impl Changes {
    /// Plans to set a config, or to delete it if `value` is `None`.
    pub(super) fn plan(
        &mut self,
        resource: ConfigResource,
        name: &str,
        value: Option<impl ToString>,
    ) {
        let set = value.map(|it| ConfigOperation::Set(it.to_string().into()));
        let change = ConfigChange {
            name: name.into(),
            operation: set.unwrap_or(ConfigOperation::Delete),
        };
        self.planned.entry(resource).or_default().push(change);
    }

    pub(super) fn fail(&mut self, resource: ConfigResource, cause: impl Into<String>) {
        self.failed.entry(cause.into()).or_default().push(resource);
    }

    pub(super) async fn apply(mut self, admin: &Admin, out: &Output) -> Result<Exit, Problem> {
        let mut changed = 0;
        while !self.planned.is_empty() {
            let planned = std::iter::from_fn(|| self.planned.pop_first());
            let batch: BTreeMap<_, _> = planned.take(BATCH_SIZE).collect();
            let results = admin
                .incremental_alter_configs(&batch, Default::default())
                .await;
            for (resource, result) in results.map_err(|error| client_problem(INCOMPLETE, &error))? {
                match result {
                    Ok(()) => changed += batch.get(&resource).map_or(0, Vec::len),
                    Err(error) => self.fail(resource, error.to_string()),
                }
            }
        }
        show(&format!("{} changed\n", plural(changed, "config")), out)?;
        if self.failed.is_empty() {
            return Ok(Exit::Done);
        }
        let causes = (self.failed.iter())
            .map(|(cause, resources)| format!("{}: {cause}", abridged(resources, MAX_NAMED)));
        Err(Problem::failure(INCOMPLETE)
            .because(Vec::from_iter(causes).join("\n"))
            .next("resolve the causes, and repeat this command"))
    }
}
