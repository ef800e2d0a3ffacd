//! `klamm completions` and `klamm man`, which are generated from the command table.

use std::path::{Path, PathBuf};

use clap::{Args, Command};

use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, show};

/// Print a shell's completions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm completions bash > /etc/bash_completion.d/klamm
  klamm completions zsh > \"${fpath[1]}/_klamm\"
  klamm completions fish > ~/.config/fish/completions/klamm.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell.
    pub(crate) shell: clap_complete::Shell,
}

/// Print a man page, or write all of them to a directory.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm man elect | man -l -
  klamm man --dir /usr/local/share/man/man1")]
pub(crate) struct ManArgs {
    /// The command whose page to print; without it, the page of klamm itself.
    #[arg(value_name = "COMMAND", conflicts_with = "dir")]
    pub(crate) page: Option<String>,

    /// Write the pages of all commands to this directory instead.
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// Runs `klamm completions`.
pub(crate) fn completions(
    args: &CompletionsArgs,
    root: Command,
    out: &Output,
) -> Result<Exit, Problem> {
    show(&completion_script(args.shell, root), out).map(|()| Exit::Done)
}

fn completion_script(shell: clap_complete::Shell, mut root: Command) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "klamm", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Runs `klamm man`.
pub(crate) fn man(args: &ManArgs, root: Command, out: &Output) -> Result<Exit, Problem> {
    let pages = pages(root);
    if let Some(dir) = &args.dir {
        write(dir, &pages)?;
        return Ok(Exit::Done);
    }
    let name = match args.page.as_deref() {
        None | Some("klamm") => "klamm".to_owned(),
        Some(page) => format!("klamm-{page}"),
    };
    match pages.iter().find(|page| page.name == name) {
        Some(page) => show(&page.text, out).map(|()| Exit::Done),
        None => {
            let known: Vec<_> = pages
                .iter()
                .filter_map(|page| page.name.strip_prefix("klamm-"))
                .collect();
            Err(Problem::misuse(format!(
                "unknown command {}",
                args.page.as_deref().unwrap_or("")
            ))
            .next(format!("the commands are {}", known.join(", "))))
        }
    }
}

/// A generated man page, in manual section 1 (user commands).
struct Page {
    /// The man page's name: `klamm` or `klamm-<command>`.
    name: String,
    text: String,
}

/// Generates the man pages of klamm and of each command.
fn pages(root: Command) -> Vec<Page> {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    [&root]
        .into_iter()
        .chain(root.get_subcommands())
        .chain(root.get_subcommands().flat_map(Command::get_subcommands))
        .cloned()
        .map(page)
        .collect()
}

fn page(command: Command) -> Page {
    // A built subcommand has a display name such as klamm-elect.
    let name = command
        .get_display_name()
        .unwrap_or(command.get_name())
        .to_owned();
    let mut text = Vec::new();
    // The date is omitted to keep the page reproducible.
    let man = clap_mangen::Man::new(command).date("");
    man.render(&mut text).expect("writing to a Vec cannot fail");
    Page {
        name,
        text: String::from_utf8_lossy(&text).into_owned(),
    }
}

fn write(dir: &Path, pages: &[Page]) -> Result<(), Problem> {
    for Page { name, text } in pages {
        let path = dir.join(format!("{name}.1"));
        std::fs::write(&path, text).map_err(|error| {
            Problem::failure(format!("{} cannot be written", path.display()))
                .because(error.to_string())
                .next("set --dir to an existing, writable directory")
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
