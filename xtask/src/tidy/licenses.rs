//! Every published crate has the workspace's LICENSE and NOTICE. Cargo packages only the files in a
//! crate's directory, but follows symbolic links.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::Finding;

pub(super) fn check(root: &Path, metadata: &Value, findings: &mut Vec<Finding>) {
    let packages = metadata["packages"].as_array().into_iter().flatten();
    // Cargo reports `publish = false` as an empty list of registries.
    let published = packages.filter(|it| !it["publish"].as_array().is_some_and(Vec::is_empty));
    for manifest in published.filter_map(|it| it["manifest_path"].as_str()) {
        for name in ["LICENSE", "NOTICE"] {
            let path = Path::new(manifest).with_file_name(name);
            if fs::read(&path).ok() != fs::read(root.join(name)).ok() {
                findings.push(Finding {
                    path: path
                        .strip_prefix(root)
                        .unwrap_or(&path)
                        .display()
                        .to_string(),
                    line: 0,
                    rule: "licenses",
                    text: format!("missing or different; link it to ../../{name}"),
                });
            }
        }
    }
}
