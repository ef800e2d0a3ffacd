//! The archive, which has the layout of an installation prefix such as `/usr/local`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::target::Target;
use super::{copy, failed, file_names, write};
use crate::process::{execute, output};

const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/klamm"),
    ("fish", "share/fish/vendor_completions.d/klamm.fish"),
    ("zsh", "share/zsh/site-functions/_klamm"),
];
const MANUAL: &str = "share/man/man1";
/// The manual, its examples and the alert rules. They keep their paths, so that links work.
const DOCUMENTS: [&str; 18] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "README.md",
    "SECURITY.md",
    "ansible",
    "container/toolkit.Dockerfile",
    "docs",
    "java/example/pom.xml",
    "java/example/src",
    "kubernetes",
    "monitoring",
    "release/klamm-check.service",
    "release/klamm-controller.service",
    "release/klamm-drain@.service",
    "release/klamm-elect.service",
    "release/klamm-guard.service",
    "release/klamm-restore@.service",
];
const UNITS: [&str; 8] = [
    "klamm-check.service",
    "klamm-check.timer",
    "klamm-controller.service",
    "klamm-drain@.service",
    "klamm-elect.service",
    "klamm-elect.timer",
    "klamm-guard.service",
    "klamm-restore@.service",
];

/// The sources of an archive's files.
pub(super) struct Contents<'a> {
    /// The repository's root.
    pub(super) root: &'a Path,
    pub(super) target: Target,
    pub(super) binary: &'a Path,
    /// The names of files in `root`.
    pub(super) licenses: &'a [&'a str],
    /// A klamm that runs on this machine, for the completions and manual pages.
    pub(super) klamm: &'a dyn Fn() -> Command,
}

/// Archives the contents under the directory `name`. Returns the name of the file in `staging`.
pub(super) fn build(contents: &Contents, staging: &Path, name: &str) -> Result<String, String> {
    let Contents { root, klamm, .. } = contents;
    // Only files are archived: a directory's entry would overwrite its mode in /usr/local.
    let mut files = Vec::new();
    let mut add = |path: &str| -> Result<PathBuf, String> {
        let file = Path::new(name).join(path);
        let path = staging.join(&file);
        let directory = path.with_file_name("");
        fs::create_dir_all(&directory).map_err(failed("create", &directory))?;
        files.push(file);
        Ok(path)
    };

    copy(contents.binary, &add("bin/klamm")?)?;
    if contents.target.is_linux() {
        for unit in UNITS {
            let source = root.join("release").join(unit);
            copy(&source, &add(&format!("lib/systemd/system/{unit}"))?)?;
        }
    }
    let documents = documents(root)?;
    for file in documents
        .iter()
        .map(String::as_str)
        .chain(contents.licenses.iter().copied())
    {
        copy(&root.join(file), &add(&format!("share/doc/klamm/{file}"))?)?;
    }
    for (shell, path) in COMPLETIONS {
        write(&add(path)?, &output(klamm().args(["completions", shell]))?)?;
    }
    let manual = staging.join(name).join(MANUAL);
    fs::create_dir_all(&manual).map_err(failed("create", &manual))?;
    output(klamm().args(["man", "--dir"]).arg(&manual))?;
    for page in file_names(&manual)? {
        add(&format!("{MANUAL}/{page}"))?;
    }

    let archive = format!("{name}.tar.gz");
    execute(
        Command::new("tar")
            .args(["--create", "--gzip", "--file", &archive])
            .args(["--owner=0", "--group=0", "--numeric-owner", "--mode=go=rX"])
            .args(files)
            .current_dir(staging),
    )?;
    Ok(archive)
}

/// Lists the files of [`DOCUMENTS`], relative to `root`, without the tests of the alert rules.
fn documents(root: &Path) -> Result<Vec<String>, String> {
    let (mut pending, mut files) = (Vec::from(DOCUMENTS.map(String::from)), Vec::new());
    while let Some(path) = pending.pop() {
        if root.join(&path).is_dir() {
            let names = file_names(&root.join(&path))?;
            pending.extend(names.iter().map(|name| format!("{path}/{name}")));
        } else if !path.ends_with(".test.yml") {
            files.push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_include_manual_and_alert_rules() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let files = documents(&root).unwrap();
        assert!(files.iter().all(|file| root.join(file).is_file()));
        let has = |path: &str| files.iter().any(|file| file == path);
        assert!(has("docs/nodes/guard.md") && has("monitoring/alerts.yml"));
        assert!(!has("monitoring/alerts.test.yml"));
    }
}
