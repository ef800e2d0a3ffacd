//! Shares the terminal with commands that prompt for a password.

/// The terminal on standard input. Dropping it restores its settings, because a prompt that is
/// interrupted leaves echo off.
pub(super) struct Terminal {
    #[cfg(unix)]
    settings: rustix::termios::Termios,
}

#[cfg(unix)]
impl Terminal {
    pub(super) fn save() -> Option<Self> {
        let settings = rustix::termios::tcgetattr(std::io::stdin()).ok()?;
        Some(Self { settings }).filter(Self::is_foreground)
    }

    /// A background job that reads or configures the terminal is suspended.
    pub(super) fn is_foreground(&self) -> bool {
        rustix::termios::tcgetpgrp(std::io::stdin()) == Ok(rustix::process::getpgrp())
    }
}

#[cfg(unix)]
impl Drop for Terminal {
    fn drop(&mut self) {
        use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};
        let stdin = std::io::stdin();
        let has_changed =
            tcgetattr(&stdin).is_ok_and(|it| it.local_modes != self.settings.local_modes);
        if has_changed && self.is_foreground() {
            // The flush keeps a half-typed password from reaching the user's shell.
            let _ = tcsetattr(&stdin, OptionalActions::Flush, &self.settings);
        }
    }
}

#[cfg(not(unix))]
impl Terminal {
    pub(super) fn save() -> Option<Self> {
        std::io::IsTerminal::is_terminal(&std::io::stdin()).then_some(Self {})
    }

    pub(super) fn is_foreground(&self) -> bool {
        true
    }
}
