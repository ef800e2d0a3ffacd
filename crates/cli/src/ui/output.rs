use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::sync::OnceLock;

use clap::ValueEnum;
use terminal_size::{Height, Width};

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::table::{Look, Style, printable, reflowed};

/// Size of the standard output buffer.
const BUFFER_BYTES: usize = 64 << 10;
/// The minimum terminal width for redrawing progress output in place.
const MIN_COLUMNS: u16 = 40;
/// The minimum terminal height for redrawing progress output in place.
const MIN_ROWS: u16 = 10;

/// Prints results to standard output and diagnostics to standard error.
#[derive(Debug)]
pub(crate) struct Output {
    /// Whether standard output is a terminal.
    pub(crate) stdout_is_terminal: bool,
    /// Whether standard error is a terminal.
    pub(crate) stderr_is_terminal: bool,
    colours: bool,
    is_dumb: bool,
    /// Holds the result between [`Self::defer_json`] and [`Self::finish_json`].
    deferred_json: Option<OnceLock<String>>,
}

/// Why a result could not be written.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WriteError {
    /// The reader closed the pipe, as `head` does. This is not reported.
    Closed,
    /// A write error other than a closed pipe, such as a full disk.
    Problem(Problem),
}

impl Output {
    /// Detects terminal capabilities from the environment and the standard streams.
    pub(crate) fn detect() -> Self {
        let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            stdout_is_terminal: io::stdout().is_terminal(),
            stderr_is_terminal: io::stderr().is_terminal(),
            colours: !set("NO_COLOR") && !dumb,
            is_dumb: dumb,
            deferred_json: None,
        }
    }

    /// Makes [`show`] keep the command's result, which must be one JSON object without `ok`.
    pub(crate) fn defer_json(&mut self) {
        self.deferred_json = Some(OnceLock::new());
    }

    /// Prints the deferred result, if there is one, with `ok` as its first key.
    pub(crate) fn finish_json(&mut self, ok: bool) -> Result<(), Problem> {
        match self.deferred_json.take().and_then(OnceLock::into_inner) {
            Some(json) => show(&json.replacen('{', &format!("{{\"ok\":{ok},"), 1), self),
            None => Ok(()),
        }
    }

    /// The current width and colour support of standard output.
    pub(crate) fn look(&self) -> Look {
        Look {
            colour: self.colours && self.stdout_is_terminal,
            width: self.size().map(|(width, _)| width),
        }
    }

    /// The current width and colour support of standard error.
    pub(crate) fn talk_look(&self) -> Look {
        let size =
            terminal_size::terminal_size_of(io::stderr()).filter(|_| self.stderr_is_terminal);
        Look {
            colour: self.colours && self.stderr_is_terminal,
            width: size.map(|(Width(width), _)| width.into()),
        }
    }

    /// Whether standard error supports redrawing in place.
    pub(crate) fn can_redraw(&self) -> bool {
        let size = terminal_size::terminal_size_of(io::stderr());
        let is_large = |(Width(width), Height(height))| width >= MIN_COLUMNS && height >= MIN_ROWS;
        self.stderr_is_terminal && !self.is_dumb && size.is_some_and(is_large)
    }

    /// The columns and rows of standard output, if it is a terminal.
    pub(crate) fn size(&self) -> Option<(usize, usize)> {
        if !self.stdout_is_terminal {
            return None;
        }
        let (Width(width), Height(height)) = terminal_size::terminal_size_of(io::stdout())?;
        Some((width.into(), height.into()))
    }

    /// Streams results to standard output.
    pub(crate) fn results(&self, text: &(impl Display + ?Sized)) -> Result<(), WriteError> {
        let mut stdout = BufWriter::with_capacity(BUFFER_BYTES, io::stdout().lock());
        match write!(stdout, "{text}").and_then(|()| stdout.flush()) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(WriteError::Closed),
            Err(error) => Err(WriteError::Problem(
                Problem::failure("results could not be written to standard output")
                    .because(error.to_string())
                    .next("check for a full disk"),
            )),
        }
    }

    /// Writes a line to standard error, ignoring write errors.
    pub(crate) fn talk(&self, text: &str) {
        let mut stderr = io::stderr().lock();
        let _ = stderr
            .write_all(text.as_bytes())
            .and_then(|()| stderr.write_all(b"\n"));
    }

    /// Writes raw text, including terminal control sequences, to standard error.
    pub(crate) fn draw(&self, text: &str) {
        let mut stderr = io::stderr().lock();
        let _ = stderr
            .write_all(text.as_bytes())
            .and_then(|()| stderr.flush());
    }

    /// Prints a warning.
    pub(crate) fn warn(&self, text: &str) {
        self.prose(&format!("warning: {}", printable(text)), Style::Warn);
    }

    /// Prints advice that needs no immediate action.
    pub(crate) fn note(&self, text: &str) {
        self.prose(&format!("note: {}", printable(text)), Style::Plain);
    }

    /// Prints an error.
    pub(crate) fn problem(&self, problem: &Problem) {
        self.prose(&problem.to_string(), Style::Bad);
        self.commands(&problem.commands);
    }

    /// Prints indented shell commands, ready to be pasted.
    pub(crate) fn commands(&self, commands: &[String]) {
        let width = self.talk_look().width;
        for line in commands {
            self.draw(&command::wrapped(line, "    ", width));
        }
    }

    /// Prints word-wrapped text, styling the label before the first colon.
    fn prose(&self, text: &str, style: Style) {
        let look = self.talk_look();
        let mut text = command::complete(text);
        if let Some(width) = look.width {
            text = reflowed(&text, width);
        }
        match text.split_once(':') {
            Some((word, rest)) => {
                self.talk(&format!("{}{rest}", style.paint(&format!("{word}:"), look)));
            }
            None => self.talk(&text),
        }
    }

    /// Names the cluster and prompts on standard error; only `y` and `yes` confirm. A separate thread
    /// reads the reply, so that signals are still handled.
    pub(crate) async fn confirm(&self, question: &str) -> bool {
        if let Some(servers) = command::servers() {
            self.talk(&format!("Cluster: {}", printable(&servers)));
        }
        let mut stderr = io::stderr().lock();
        let asked = write!(stderr, "{question} [y/N] ").and_then(|()| stderr.flush());
        drop(stderr);
        if asked.is_err() {
            return false;
        }
        let answer = tokio::task::spawn_blocking(|| {
            let mut answer = String::new();
            io::stdin().read_line(&mut answer).map(|_| answer)
        });
        answer.await.is_ok_and(|answer| {
            answer.is_ok_and(|answer| {
                matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
            })
        })
    }

    /// Whether the user can be prompted: standard input and standard error are both terminals.
    pub(crate) fn can_ask(&self) -> bool {
        self.stderr_is_terminal && io::stdin().is_terminal()
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns.
    #[default]
    #[value(alias = "text")]
    Table,
    /// One JSON object.
    Json,
    /// Lines of key=value fields, for grep and awk.
    Plain,
}

/// Prints results. A closed pipe is not an error.
pub(crate) fn show(text: &str, out: &Output) -> Result<(), Problem> {
    if let Some(deferred) = &out.deferred_json
        && deferred.set(text.to_owned()).is_ok()
    {
        return Ok(());
    }
    match out.results(text) {
        Ok(()) | Err(WriteError::Closed) => Ok(()),
        Err(WriteError::Problem(problem)) => Err(problem),
    }
}
