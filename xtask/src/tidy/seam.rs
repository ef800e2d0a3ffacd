//! Checks the seam between the client and the toolkit, which share a crate.

use super::Finding;
use super::module_layers::imports;
use super::source::{Source, code};

const ROOT: &str = "crates/client/src/";
const TOOLKIT: &str = "leadership";
/// The only module of the client that the toolkit may import.
const SEAM: &str = "raw";

pub(super) fn check(source: &Source, findings: &mut Vec<Finding>) {
    let path = source.path.strip_prefix(ROOT);
    let Some(path) = path.and_then(|path| path.strip_suffix(".rs")) else {
        return;
    };
    let own_path: Vec<&str> = path.split('/').collect();

    for (number, line) in source
        .lines()
        .filter(|(number, _)| !source.is_test(*number))
    {
        let line = code(line);
        let imports = imports(&line, &own_path);
        let problem = if own_path[0] == TOOLKIT {
            toolkit_problem(&line, &imports)
        } else {
            client_problem(&line, &imports)
        };

        findings.extend(problem.map(|text| Finding {
            path: source.path.clone(),
            line: number,
            rule: "seam",
            text: text.to_owned(),
        }));
    }
}

fn toolkit_problem(line: &str, imports: &[Vec<&str>]) -> Option<&'static str> {
    // The crate's root exports only types and constants, so a name in lower case is a module.
    let is_private =
        |name: &str| name.starts_with(char::is_lowercase) && ![TOOLKIT, SEAM].contains(&name);
    let group = line.split_once("crate::{").map_or("", |(_, group)| group);
    let grouped = group
        .split([',', ' '])
        .filter_map(|item| item.split("::").next());
    let mut modules = imports
        .iter()
        .filter_map(|path| path.first().copied())
        .chain(grouped);

    if modules.any(is_private) {
        return Some("the toolkit must import the client's private items from `crate::raw`");
    }
    let extends_client = ["impl Admin ", "impl Client "]
        .iter()
        .any(|start| line.starts_with(start));
    extends_client.then_some("the toolkit must not add methods to the client; write a function")
}

fn client_problem(line: &str, imports: &[Vec<&str>]) -> Option<&'static str> {
    let uses_toolkit = imports.iter().any(|path| path.first() == Some(&TOOLKIT));
    (uses_toolkit || line.contains("klamm_plan"))
        .then_some("the client must not use the toolkit; keep the state in its `Session`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_and_toolkit_meet_only_in_the_raw_module() {
        for (path, text, is_allowed) in [
            ("leadership/roll.rs", "use crate::raw::{Call, Route};", true),
            ("leadership/roll.rs", "use crate::{Admin, BrokerId};", true),
            ("leadership/roll.rs", "use super::session::Session;", true),
            ("leadership/roll.rs", "use crate::pool::Peer;", false),
            (
                "leadership/roll.rs",
                "use crate::{Admin, pool::Peer};",
                false,
            ),
            (
                "leadership.rs",
                "let call = super::call::Call::new();",
                false,
            ),
            ("leadership/roll.rs", "impl Admin {", false),
            ("client.rs", "use crate::pool::Peer;", true),
            ("client.rs", "use crate::leadership::PendingChange;", false),
            ("admin/topics.rs", "use klamm_plan::View;", false),
        ] {
            let mut findings = Vec::new();
            check(
                &Source::new(format!("{ROOT}{path}"), text.into()),
                &mut findings,
            );
            assert_eq!(findings.is_empty(), is_allowed, "{path}: {text}");
        }
    }
}
