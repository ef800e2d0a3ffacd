use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use pty_process::{Command, OwnedReadPty, OwnedWritePty, Size};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;
use tokio::time::timeout;

/// The timeout for expected output. Only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

/// The input bytes of key presses.
pub(crate) const CTRL_C: &str = "\x03";
pub(crate) const ENTER: &str = "\r";

/// A klamm process whose stdin, stdout and stderr are a pseudo-terminal.
pub(crate) struct Terminal {
    child: Child,
    screen: OwnedReadPty,
    keys: OwnedWritePty,
    /// All output so far.
    shown: Vec<u8>,
    /// The position in `shown` after the last match.
    looked_at: usize,
}

impl Terminal {
    /// Starts klamm on a terminal whose size is (columns, rows).
    pub(crate) fn start(words: &str, size: (u16, u16)) -> Self {
        Self::start_as(words, size, "xterm-256color")
    }

    /// Like [`Self::start`], with `TERM` set to `term`.
    pub(crate) fn start_as(words: &str, size: (u16, u16), term: &str) -> Self {
        let klamm = Self::command(env!("CARGO_BIN_EXE_klamm"), term);
        Self::spawn(klamm.args(words.split_whitespace()), size)
    }

    /// Prepares a program for [`Self::spawn`], without the variables that could affect klamm.
    pub(crate) fn command(program: &str, term: &str) -> Command {
        Command::new(program)
            .env_clear()
            .envs(super::process::inherited_variables())
            .env("TERM", term)
    }

    pub(crate) fn spawn(command: Command, (columns, rows): (u16, u16)) -> Self {
        let (pty, pts) = pty_process::open().expect("pseudo-terminal should open");
        pty.resize(Size::new(rows, columns))
            .expect("pseudo-terminal should resize");
        let child = command
            .kill_on_drop(true)
            .spawn(pts)
            .expect("failed to start klamm");
        let (screen, keys) = pty.into_split();
        Self {
            child,
            screen,
            keys,
            shown: Vec::new(),
            looked_at: 0,
        }
    }

    /// Waits for `text` to appear after the previous match.
    pub(crate) async fn expect(&mut self, text: &str) {
        let found = timeout(PATIENCE, self.find(text)).await;
        assert_eq!(
            found,
            Ok(true),
            "expected {text:?} in the terminal output: {:?}",
            self.text()
        );
    }

    async fn find(&mut self, text: &str) -> bool {
        loop {
            let rest = &self.shown[self.looked_at..];
            let mut parts = rest.windows(text.len());
            if let Some(at) = parts.position(|part| part == text.as_bytes()) {
                self.looked_at += at + text.len();
                return true;
            }
            if !self.read().await {
                return false;
            }
        }
    }

    /// Presses keys.
    pub(crate) async fn press(&mut self, keys: &str) {
        self.keys
            .write_all(keys.as_bytes())
            .await
            .expect("terminal should accept input");
    }

    /// Waits for klamm to exit, and returns its exit status and all output.
    pub(crate) async fn end(mut self) -> (ExitStatus, String) {
        let ended = timeout(PATIENCE, async {
            while self.read().await {}
            self.child.wait().await
        });
        let ended = ended.await;
        let Ok(Ok(status)) = ended else {
            panic!("klamm did not exit: {ended:?}, output: {:?}", self.text());
        };
        (status, self.text())
    }

    /// Reads more output. Returns false once klamm has exited.
    async fn read(&mut self) -> bool {
        let mut bytes = [0; 4096];
        // On Linux, reading a pseudo-terminal fails once its other end is closed.
        let count = self.screen.read(&mut bytes).await.unwrap_or(0);
        self.shown.extend_from_slice(&bytes[..count]);
        count > 0
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.shown).into_owned()
    }
}

/// Returns the exit status as a shell reports it: 128 plus the signal number for a killed process.
pub(crate) fn shell_status(status: ExitStatus) -> i32 {
    let by_signal = status.signal().map(|signal| 128 + signal);
    status
        .code()
        .or(by_signal)
        .expect("process should have an exit code or a signal")
}

/// Emulates a terminal of this width, and returns its screen after writing `text`.
pub(crate) fn on_screen(text: &str, columns: usize) -> String {
    let mut rows: Vec<Vec<char>> = vec![Vec::new()];
    let (mut row, mut column) = (0, 0);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\r' => column = 0,
            '\n' => row += 1,
            '\u{1b}' => {
                let mut number = String::new();
                let order = loop {
                    match chars.next() {
                        Some(c) if c.is_ascii_alphabetic() => break c,
                        Some(c) => number.extend(c.is_ascii_digit().then_some(c)),
                        None => break ' ',
                    }
                };
                let number = number.parse().unwrap_or(0);
                match (order, number) {
                    ('A', lines) => row = usize::saturating_sub(row, lines.max(1)),
                    ('B', lines) => row += lines.max(1),
                    ('K', 2) => rows[row].clear(),
                    ('K', _) => rows[row].truncate(column),
                    ('J', _) => {
                        rows[row].truncate(column);
                        rows.truncate(row + 1);
                    }
                    _ => {}
                }
            }
            c => {
                // Wrap only when a character is written past the last column.
                if column == columns {
                    (row, column) = (row + 1, 0);
                }
                rows.resize_with(rows.len().max(row + 1), Vec::new);
                let line = &mut rows[row];
                line.resize(line.len().max(column + 1), ' ');
                line[column] = c;
                column += 1;
            }
        }
        rows.resize_with(rows.len().max(row + 1), Vec::new);
    }
    let lines: Vec<String> = rows
        .into_iter()
        .map(|row| row.into_iter().collect())
        .collect();
    lines.join("\n")
}
