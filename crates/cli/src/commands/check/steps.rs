//! The next steps in the JSON report.

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

use crate::engines::remedy::Remedy;
use crate::ui::command;

/// In JSON, the advice is under `next_steps`, and the shell commands are under `commands`.
#[derive(Default)]
pub(super) struct Steps(pub(super) Vec<Remedy>);

impl Steps {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Steps {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let advice = Vec::from_iter(self.0.iter().map(|it| command::complete(&it.advice)));
        let commands = Vec::from_iter(self.0.iter().flat_map(|it| &it.commands));
        let mut fields = serializer.serialize_struct("Steps", 2)?;
        fields.serialize_field("next_steps", &advice)?;
        fields.serialize_field("commands", &commands)?;
        fields.end()
    }
}
