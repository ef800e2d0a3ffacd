//! Checks that the modules of `klamm-server` import only from lower layers.

use super::Finding;
use super::source::{Source, code};

const ROOT: &str = "crates/server/src/";

/// From the bottom up. Modules in the same layer must not import each other.
const LAYERS: &[&[&str]] = &[
    &["os"],
    &["settings", "metrics", "http"],
    &["format"],
    &["quorum", "rpc"],
    &["controller", "broker"],
    &["node"],
    &["embedded"],
    &["lib"],
];

fn layer(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

pub(super) fn check(source: &Source, findings: &mut Vec<Finding>) {
    let path = source.path.strip_prefix(ROOT);
    let Some(path) = path.and_then(|path| path.strip_suffix(".rs")) else {
        return;
    };
    let modules: Vec<&str> = path.trim_end_matches("/mod").split('/').collect();
    let module = modules[0];
    let mut report = |line, text| {
        findings.push(Finding {
            path: source.path.clone(),
            line,
            rule: "server-layers",
            text,
        });
    };
    let Some(own_layer) = layer(module) else {
        return report(0, format!("`{module}` has no layer; add it to {}", file!()));
    };
    let relative_root = "super::".repeat(modules.len());
    for (number, line) in source
        .lines()
        .filter(|(number, _)| !source.is_test(*number))
    {
        let line = code(line).replace(&relative_root, "crate::");
        for rest in line.split("crate::").skip(1) {
            let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
            let target = words.next().unwrap_or_default();
            let text = match layer(target) {
                Some(layer) if layer < own_layer || target == module => continue,
                Some(_) => {
                    format!("`{module}` must not import `{target}`; move the item to a lower layer")
                }
                // A re-export, glob or group at the crate root would hide the layer.
                None => "import the item through its module: `crate::MODULE::..`".to_owned(),
            };
            report(number, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<Finding> {
        let mut findings = Vec::new();
        check(
            &Source::new(format!("{ROOT}{path}"), text.into()),
            &mut findings,
        );
        findings
    }

    #[test]
    fn upward_sideways_and_hidden_imports_are_reported() {
        for (path, text, expected) in [
            (
                "rpc/peer.rs",
                "use crate::node::A;",
                "`rpc` must not import `node`",
            ),
            (
                "broker.rs",
                "let a = crate::controller::a();",
                "`controller`",
            ),
            ("os/clock.rs", "use super::super::rpc::A;", "`rpc`"),
            ("rpc.rs", "use super::quorum::A;", "`quorum`"),
            ("rpc.rs", "use crate::StartError;", "through its module"),
            (
                "rpc.rs",
                "use crate::{node::A, os::B};",
                "through its module",
            ),
            ("extra.rs", "", "has no layer"),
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
        assert_eq!(findings("rpc/peer.rs", text), []);
    }
}
