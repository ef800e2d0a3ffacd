//! Release artifacts: for each target, an archive and a wheel that contain the same binary. Each
//! glibc target also has it in a jar, and they share the jar of the JUnit extension. The musl
//! target has only an archive.

mod archive;
mod notices;
mod target;
mod tools;
mod workspace;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use std::{fs, io};

use crate::process::{execute, output};
use notices::Notices;
use target::Target;
use workspace::Workspace;

/// A glibc wheel's platform tag. It makes Zig link against glibc 2.28, and maturin check the result.
const MANYLINUX: &str = "manylinux_2_28";
const MUSLLINUX: &str = "musllinux_1_2";
const PROFILE: &str = "dist";

#[derive(Debug, PartialEq, Eq)]
struct Options {
    /// A native target is first, because its binary generates the manual pages of all.
    targets: Vec<Target>,
    out: Option<PathBuf>,
}

impl Options {
    fn parse(arguments: &[String]) -> Result<Self, String> {
        let mut targets = Vec::new();
        let mut out = None;
        let mut arguments = arguments.iter();
        while let Some(flag) = arguments.next() {
            let mut value = || {
                let value = arguments.next().filter(|value| !value.is_empty());
                value.ok_or_else(|| format!("{flag} requires a value"))
            };
            match flag.as_str() {
                "--target" => targets.push(value()?.parse()?),
                "--out" => out = Some(value()?.into()),
                _ => return Err(format!("unknown argument {flag}; see cargo xtask --help")),
            }
        }
        if targets.is_empty() {
            targets = Target::buildable();
        }
        targets.sort_by_key(|&target| (!target.is_native(), target));
        targets.dedup();
        Ok(Self { targets, out })
    }
}

/// Builds the artifacts, and prints their paths and sizes.
pub(crate) fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let Options { targets, out } = Options::parse(arguments)?;
    tools::check(&targets)?;
    let workspace = Workspace::load(root)?;
    let out = out.unwrap_or_else(|| workspace.target_directory.join("artifacts"));
    fs::create_dir_all(&out).map_err(failed("create", &out))?;
    let native = targets.iter().find(|target| target.is_native());
    let klamm = || match native {
        Some(&target) => Command::new(binary(&workspace, target)),
        None => debug_klamm(root),
    };

    for &target in &targets {
        let start = Instant::now();
        let staging = workspace.target_directory.join("dist-staging");
        if staging.exists() {
            fs::remove_dir_all(&staging).map_err(failed("remove", &staging))?;
        }
        let notices = Notices::write(&workspace, target)?;
        let wheel = build_wheel(root, target, &staging)?;
        let contents = archive::Contents {
            root,
            target,
            binary: &binary(&workspace, target),
            licenses: &notices.files(),
            klamm: &klamm,
        };
        let name = format!("klamm-{}-{target}", workspace.version()?);
        let mut artifacts = vec![archive::build(&contents, &staging, &name)?];
        if target != Target::Musl {
            artifacts.push(wheel);
        }
        if target.uses_glibc() {
            let [binary_jar, junit_jar] = build_jars(&workspace, target, &notices, &staging)?;
            artifacts.push(binary_jar);
            if targets.iter().find(|it| it.uses_glibc()) == Some(&target) {
                artifacts.push(junit_jar);
            }
        }
        for name in artifacts {
            let size = deliver(&name, &staging, &out)?;
            let megabytes = size as f64 / 1e6;
            println!("dist: {} ({megabytes:.1} MB)", out.join(name).display());
        }
        println!("dist: built {target} in {} s", start.elapsed().as_secs());
    }
    Ok(())
}

/// Compiles klamm with the features of pyproject.toml. Returns the name of the wheel in `staging`,
/// which must not contain other files.
fn build_wheel(root: &Path, target: Target, staging: &Path) -> Result<String, String> {
    let mut maturin = Command::new("maturin");
    maturin.args(["build", "--profile", PROFILE, "--target", target.triple()]);
    if target.uses_glibc() {
        maturin.args(["--zig", "--compatibility", MANYLINUX]);
    } else if target == Target::Musl {
        maturin.args(["--zig", "--compatibility", MUSLLINUX]);
    }
    execute(
        maturin
            // A repair would add libraries to the wheel that the archive lacks.
            .args(["--auditwheel", "check", "--out"])
            .arg(staging)
            .current_dir(root),
    )?;
    match file_names(staging)?.as_slice() {
        [wheel] => Ok(wheel.clone()),
        names => Err(format!("expected one wheel from maturin, got {names:?}")),
    }
}

/// Returns the names of the binary's jar and of the JUnit extension's jar in `staging`.
fn build_jars(
    workspace: &Workspace,
    target: Target,
    notices: &Notices,
    staging: &Path,
) -> Result<[String; 2], String> {
    let platform = format!("linux-{}", target.architecture());
    execute(
        Command::new(workspace.root.join("java/build-jars"))
            .arg(staging)
            .arg(&platform)
            .arg(binary(workspace, target))
            .args(notices.files())
            .current_dir(&workspace.root),
    )?;
    let version = workspace.version()?;
    Ok([platform.as_str(), "junit"].map(|name| format!("klamm-{name}-{version}.jar")))
}

/// The binary that [`build_wheel`] compiles.
fn binary(workspace: &Workspace, target: Target) -> PathBuf {
    let directory = workspace.target_directory.join(target.triple());
    directory.join(PROFILE).join("klamm")
}

/// A klamm that runs on this machine when none of the selected targets does.
fn debug_klamm(root: &Path) -> Command {
    let mut command = Command::new("cargo");
    command
        .args(["run", "--locked", "--package", workspace::CLI, "--"])
        .current_dir(root);
    command
}

/// Copies an artifact to `out`, with a checksum file. Returns its size in bytes.
fn deliver(name: &str, staging: &Path, out: &Path) -> Result<u64, String> {
    let size = copy(&staging.join(name), &out.join(name))?;
    let checksum = output(Command::new("sha256sum").arg(name).current_dir(out))?;
    write(&out.join(format!("{name}.sha256")), &checksum)?;
    Ok(size)
}

/// The sorted names of a directory's entries.
fn file_names(directory: &Path) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed("list", directory))? {
        let entry = entry.map_err(failed("list", directory))?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

fn copy(from: &Path, to: &Path) -> Result<u64, String> {
    let (source, destination) = (from.display(), to.display());
    fs::copy(from, to).map_err(|error| format!("failed to copy {source} to {destination}: {error}"))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(failed("write", path))
}

fn failed<'a>(action: &'a str, path: &'a Path) -> impl FnOnce(io::Error) -> String + 'a {
    move |error| format!("failed to {action} {}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Options::parse(&arguments)
    }

    #[test]
    fn all_targets_are_built_by_default_and_each_only_once() {
        let all = parse("").unwrap();
        assert!(all.targets.is_sorted_by_key(|it| !it.is_native()));
        let repeated = if cfg!(target_os = "macos") {
            "--target macos --target aarch64-apple-darwin"
        } else {
            "--target aarch64 --target musl --target x86_64 --target aarch64-unknown-linux-gnu"
        };
        assert_eq!(parse(repeated).unwrap(), all);
    }

    #[test]
    fn flags_select_the_target_and_the_directory() {
        let options = parse("--out release --target aarch64").unwrap();
        assert_eq!(options.targets, [Target::Aarch64]);
        assert_eq!(options.out, Some("release".into()));
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for (line, error) in [
            ("--target", "--target requires a value"),
            ("x86_64", "unknown argument x86_64; see cargo xtask --help"),
            (
                "--target riscv64",
                "unsupported target riscv64; choose x86_64 or aarch64 or musl or macos",
            ),
        ] {
            assert_eq!(parse(line).unwrap_err(), error);
        }
    }
}
