//! The licences of the third-party code in a binary, which must be distributed with it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::target::Target;
use super::workspace::{Package, Workspace};
use super::{copy, failed, file_names, write};
use crate::process::output;

const THIRD_PARTY: &str = "LICENSE-THIRD-PARTY";
const RUST: &str = "LICENSE-RUST.html";

/// The bundled C libraries: cargo's `links` key, the crate with the source, and the licence in it.
const C_LIBRARIES: &[(&str, &str, &str)] = &[
    ("openssl", "openssl-src", "openssl/LICENSE.txt"),
    ("zstd", "zstd-sys", "zstd/LICENSE"),
];

/// Generated files in the repository's root, where `license-files` in pyproject.toml finds them.
/// They are deleted on drop.
pub(super) struct Notices {
    root: PathBuf,
}

impl Notices {
    pub(super) fn write(workspace: &Workspace, target: Target) -> Result<Self, String> {
        let mut licenses = Licenses::default();
        for package in workspace.linked_crates(target)? {
            licenses.add_crate(package)?;
            if let Some(library) = &package.links {
                let (source, path) = c_library(library)?;
                let source = workspace.package(source)?;
                let name = format!("The C source in {} {}", source.name, source.version);
                licenses.add_file(name, &source.directory().join(path))?;
            }
        }
        if target.is_linux() {
            let zig = "import ziglang; print(ziglang.__path__[0])";
            let zig = output(Command::new("python3").args(["-c", zig]))?;
            let mut add = |name: &str, path: &str| {
                licenses.add_file(name.to_owned(), &Path::new(zig.trim()).join(path))
            };
            add("Zig's runtime library", "LICENSE")?;
            add("LLVM's libunwind", "lib/libunwind/LICENSE.TXT")?;
            if target == Target::Musl {
                add("musl", "lib/libc/musl/COPYRIGHT")?;
            }
        }

        let root = &workspace.root;
        let notices = Self { root: root.clone() };
        write(&root.join(THIRD_PARTY), &licenses.render())?;
        let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
        let rust = Path::new(sysroot.trim()).join("share/doc/rust/COPYRIGHT-library.html");
        copy(&rust, &root.join(RUST))?;
        Ok(notices)
    }

    /// The names of all licence files in the repository's root.
    pub(super) fn files(&self) -> [&'static str; 4] {
        ["LICENSE", "NOTICE", THIRD_PARTY, RUST]
    }
}

impl Drop for Notices {
    fn drop(&mut self) {
        for name in [THIRD_PARTY, RUST] {
            // git ignores a file that stays behind.
            let _ = fs::remove_file(self.root.join(name));
        }
    }
}

/// Each distinct licence text, with the components that it covers.
#[derive(Default)]
struct Licenses(BTreeMap<String, Vec<String>>);

impl Licenses {
    fn add_crate(&mut self, package: &Package) -> Result<(), String> {
        let license = package.license.as_deref().unwrap_or("no SPDX expression");
        let name = format!("{} {} ({license})", package.name, package.version);
        let directory = package.directory();
        let mut files = file_names(&directory)?;
        files.retain(|file| is_license_file(file));
        if files.is_empty() {
            return self.add_crate_without_text(name, license);
        }
        let mut paths = files.iter().map(|file| directory.join(file));
        paths.try_for_each(|path| self.add_file(name.clone(), &path))
    }

    /// Unlike the MIT and BSD licences, Apache-2.0 has no copyright line that only the crate knows.
    fn add_crate_without_text(&mut self, name: String, license: &str) -> Result<(), String> {
        let mut choices = license.split(" OR ").flat_map(|choice| choice.split('/'));
        if license.contains(" AND ") || !choices.any(|choice| choice == "Apache-2.0") {
            return Err(format!(
                "{name} has no licence file to distribute; use a version that has one"
            ));
        }
        self.add(name, "Used under Apache-2.0, whose text is in LICENSE.");
        Ok(())
    }

    fn add_file(&mut self, name: String, path: &Path) -> Result<(), String> {
        let text = fs::read_to_string(path).map_err(failed("read", path))?;
        self.add(name, &text);
        Ok(())
    }

    fn add(&mut self, name: String, text: &str) {
        let text = text.replace("\r\n", "\n").trim_matches('\n').to_owned();
        self.0.entry(text).or_default().push(name);
    }

    fn render(&self) -> String {
        let mut page = format!(
            "The klamm binary contains the components below, and Rust's standard library ({RUST}).\n"
        );
        let rule = "=".repeat(80);
        for (text, names) in &self.0 {
            page += &format!("\n{rule}\n{}\n{rule}\n\n{text}\n", names.join("\n"));
        }
        page
    }
}

fn is_license_file(name: &str) -> bool {
    let name = name.to_uppercase();
    let words = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];
    words.iter().any(|word| name.contains(word))
}

/// Returns the crate that has a C library's source, and the path of the licence in it.
fn c_library(links: &str) -> Result<(&'static str, &'static str), String> {
    match C_LIBRARIES.iter().find(|library| library.0 == links) {
        Some(&(_, source, path)) => Ok((source, path)),
        None => Err(format!(
            "the licence of the C library {links} is unknown; add it to C_LIBRARIES in {}",
            file!()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_text_appears_once_below_all_its_components() {
        let mut licenses = Licenses::default();
        licenses.add("a 1.0".into(), "Shared\nterms\n");
        licenses.add("b 2.0".into(), "Other terms");
        licenses.add("c 3.0".into(), "\r\nShared\r\nterms\r\n");
        let page = licenses.render();
        assert_eq!(page.matches("Shared").count(), 1);
        assert!(page.contains("=\na 1.0\nc 3.0\n="), "{page}");
        assert!(page.contains("=\nb 2.0\n="), "{page}");
    }

    #[test]
    fn crate_without_a_license_file_must_offer_apache_2() {
        let add = |license| Licenses::default().add_crate_without_text("a".into(), license);
        for license in ["Apache-2.0", "MIT/Apache-2.0", "Apache-2.0 OR MIT"] {
            assert_eq!(add(license), Ok(()));
        }
        for license in ["MIT", "ISC AND (MIT OR Apache-2.0 OR Zlib)"] {
            assert!(add(license).unwrap_err().contains("no licence file"));
        }
    }

    #[test]
    fn unknown_c_library_is_rejected() {
        assert!(c_library("lz4").unwrap_err().contains("C_LIBRARIES"));
    }
}
