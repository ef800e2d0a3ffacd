//! Checks that the modules of the large crates import only from lower layers.

use super::Finding;
use super::source::{Source, code};

/// The layers of each crate, from the bottom up. Modules in the same layer must not import each
/// other. `NAME::*` puts each child of `NAME` in the layer as a module of its own.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "crates/server/src/",
        &[
            &["os"],
            &["settings", "metrics", "http"],
            &["format"],
            &["quorum", "rpc"],
            &["controller", "broker"],
            &["node"],
            &["embedded"],
            &["lib"],
        ],
    ),
    (
        "crates/cli/src/",
        &[
            &["ui"],
            &["connect"],
            &["engines::*"],
            &["commands::*"],
            &["args"],
            &["argv"],
            &["main"],
        ],
    ),
];

pub(super) fn check(source: &Source, findings: &mut Vec<Finding>) {
    let Some((path, layers)) = LAYERS.iter().find_map(|&(root, layers)| {
        Some((source.path.strip_prefix(root)?.strip_suffix(".rs")?, layers))
    }) else {
        return;
    };
    let own_path: Vec<&str> = path.trim_end_matches("/mod").split('/').collect();
    let mut report = |line, text| {
        findings.push(Finding {
            path: source.path.clone(),
            line,
            rule: "module-layers",
            text,
        });
    };
    let Some((module, own_layer)) = locate(layers, &own_path) else {
        let module = own_path[0];
        return report(0, format!("`{module}` has no layer; add it to {}", file!()));
    };
    for (number, line) in source
        .lines()
        .filter(|(number, _)| !source.is_test(*number))
    {
        for import in imports(&code(line), &own_path) {
            // A re-export, glob or group above the layered modules would hide the layer.
            let text = match locate(layers, &import).filter(|(name, _)| !name.ends_with("::")) {
                Some((target, layer)) if layer < own_layer || target == module => continue,
                Some((target, _)) => {
                    format!("`{module}` must not import `{target}`; move the item to a lower layer")
                }
                None => "import the item through its module: `crate::MODULE::..`".to_owned(),
            };
            report(number, text);
        }
    }
}

/// Returns the name and the layer of the layered module that contains `path`.
fn locate(layers: &[&[&str]], path: &[&str]) -> Option<(String, usize)> {
    layers.iter().enumerate().find_map(|(layer, modules)| {
        let depth = modules
            .iter()
            .find_map(|module| match module.strip_suffix("::*") {
                Some(parent) => (path.first() == Some(&parent)).then_some(2),
                None => (path.first() == Some(module)).then_some(1),
            })?;
        Some((path[..depth.min(path.len())].join("::"), layer))
    })
}

/// Resolves the `crate::` and `super::` paths in a line of the module at `own_path`. A path that
/// continues with a glob or a group ends in an empty segment.
pub(super) fn imports<'a>(line: &'a str, own_path: &[&'a str]) -> Vec<Vec<&'a str>> {
    let paths = line.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    let resolve = |path: &'a str| {
        let mut resolved = own_path.to_vec();
        for segment in path.split("::") {
            match segment {
                "crate" => resolved.clear(),
                "super" => resolved.truncate(resolved.len().saturating_sub(1)),
                name => resolved.push(name),
            }
        }
        resolved
    };
    paths
        .filter(|path| path.starts_with("crate::") || path.starts_with("super::"))
        .map(resolve)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<Finding> {
        let mut findings = Vec::new();
        check(
            &Source::new(format!("crates/{path}"), text.into()),
            &mut findings,
        );
        findings
    }

    #[test]
    fn upward_sideways_and_hidden_imports_are_reported() {
        for (path, text, expected) in [
            (
                "server/src/rpc/peer.rs",
                "use crate::node::A;",
                "`rpc` must not import `node`",
            ),
            (
                "server/src/broker.rs",
                "let a = crate::controller::a();",
                "`controller`",
            ),
            (
                "server/src/os/clock.rs",
                "use super::super::rpc::A;",
                "`rpc`",
            ),
            ("server/src/rpc.rs", "use super::quorum::A;", "`quorum`"),
            (
                "server/src/rpc.rs",
                "use crate::StartError;",
                "through its module",
            ),
            (
                "server/src/rpc.rs",
                "use crate::{node::A, os::B};",
                "through its module",
            ),
            ("server/src/extra.rs", "", "has no layer"),
        ] {
            let found = findings(path, text);
            assert!(
                matches!(&found[..], [one] if one.text.contains(expected)),
                "{text}: {found:?}"
            );
        }
    }

    #[test]
    fn downward_and_internal_imports_pass() {
        let text = "use crate::os::A;\nuse crate::rpc::B;\nuse super::C;\n/// See [`crate::node`].";
        assert_eq!(findings("server/src/rpc/peer.rs", text), []);
    }

    #[test]
    fn command_must_not_import_another_command() {
        let sideways = "`commands::check` must not import `commands::elect`";
        for (path, text, expected) in [
            ("check.rs", "use crate::commands::elect::A;", sideways),
            ("check.rs", "use super::elect::A;", sideways),
            ("check/run.rs", "super::super::elect::run()", sideways),
            ("check.rs", "use crate::commands::{elect, up};", "through"),
            ("check.rs", "use super::*;", "through"),
            ("check.rs", "use crate::commands;", "`commands`"),
            ("check.rs", "use crate::args::Cli;", "`args`"),
        ] {
            let found = findings(&format!("cli/src/commands/{path}"), text);
            assert!(
                matches!(&found[..], [one] if one.text.contains(expected)),
                "{text}: {found:?}"
            );
        }
        let text = "use super::{A, B};\nuse crate::commands::check::C;\nuse crate::engines::node;";
        assert_eq!(findings("cli/src/commands/check/run.rs", text), []);
    }
}
