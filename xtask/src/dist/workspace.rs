//! The workspace and its dependencies, as cargo describes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use super::target::Target;
use crate::process::output;

/// The package that has the klamm binary.
pub(super) const CLI: &str = "klamm-cli";

#[derive(Deserialize)]
pub(super) struct Workspace {
    #[serde(rename = "workspace_root")]
    pub(super) root: PathBuf,
    pub(super) target_directory: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
pub(super) struct Package {
    pub(super) name: String,
    pub(super) version: String,
    /// An SPDX expression.
    pub(super) license: Option<String>,
    /// The native library that the package links.
    pub(super) links: Option<String>,
    manifest_path: PathBuf,
}

impl Workspace {
    pub(super) fn load(root: &Path) -> Result<Self, String> {
        let json = output(cargo(root, "metadata").args(["--format-version", "1"]))?;
        serde_json::from_str(&json).map_err(|error| format!("cargo metadata: {error}"))
    }

    pub(super) fn version(&self) -> Result<&str, String> {
        Ok(&self.package(CLI)?.version)
    }

    pub(super) fn package(&self, name: &str) -> Result<&Package, String> {
        let package = self.packages.iter().find(|package| package.name == name);
        package.ok_or_else(|| format!("the workspace does not depend on {name}"))
    }

    /// The third-party crates in the target's binary. `cargo metadata` alone cannot tell, because it
    /// enables the features that tests need too.
    pub(super) fn linked_crates(&self, target: Target) -> Result<Vec<&Package>, String> {
        let tree = output(
            cargo(&self.root, "tree")
                .args(["--package", CLI, "--target", target.triple()])
                .args(["--edges", "normal,no-proc-macro", "--prefix", "none"]),
        )?;
        // The line of a workspace member also has its path. deny.toml rules out git dependencies.
        let lines: BTreeSet<&str> = tree.lines().collect();
        let is_linked = |package: &&Package| {
            lines.contains(format!("{} v{}", package.name, package.version).as_str())
        };
        Ok(self.packages.iter().filter(is_linked).collect())
    }
}

impl Package {
    pub(super) fn directory(&self) -> PathBuf {
        self.manifest_path.with_file_name("")
    }
}

/// A cargo command with the features of pyproject.toml.
fn cargo(root: &Path, subcommand: &str) -> Command {
    let mut command = Command::new("cargo");
    command
        .args([subcommand, "--locked", "--features"])
        .arg(format!("{CLI}/tls-vendored"))
        .current_dir(root);
    command
}
