//! Project chores: `cargo xtask tidy`, `schemas` and `dist`.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a program for developers"
)]

mod dist;
mod process;
mod schemas;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask tidy
       cargo xtask schemas [--check | --update] DIR…
       cargo xtask dist [--target TARGET]… [--out DIR]

tidy     runs the project's lints on every file that git does not ignore
schemas  compares Apache Kafka's schema files below DIR with the ones in this project: a source
         tree, or folders of schema files, such as common/message of the clients' jar, unpacked
         --check   exit with 1 if they differ
         --update  import them, without comments and descriptions
dist     builds archives and wheels, with checksums; for Linux with glibc 2.28 or later, also jars
         --target  on Linux, x86_64, aarch64 or musl (a static x86-64 archive), and all by default;
                   on macOS, macos (Apple silicon)
         --out     the directory for the artifacts; target/artifacts by default";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.iter().any(|it| it == "--help" || it == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let outcome = match arguments.split_first() {
        Some((task, [])) if task == "tidy" => tidy::run(&root()),
        Some((task, rest)) if task == "schemas" => schemas::run(&root(), rest),
        Some((task, rest)) if task == "dist" => dist::run(&root(), rest).map(|()| true),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(problem) => {
            eprintln!("xtask: {problem}");
            ExitCode::from(2)
        }
    }
}

/// The root of the repository.
fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("xtask is below the root").to_owned()
}
