use std::process::ExitCode;

/// The exit status. Scripts rely on these values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Success.
    Done,
    /// The command failed. For example, a partition's election or a connection failed, or the user
    /// declined the confirmation prompt.
    Failed,
    /// Invalid arguments or input files.
    Misuse,
    /// Stopped by a signal. The status is 128 plus the signal number.
    Interrupted(Signal),
}

/// A signal that stops a command gracefully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Ctrl-C, SIGINT.
    Interrupt,
    /// SIGTERM, as service managers and container runtimes send it.
    Terminate,
    /// SIGHUP, sent when the terminal closes.
    Hangup,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Done => 0,
            Exit::Failed => 1,
            Exit::Misuse => 2,
            Exit::Interrupted(Signal::Hangup) => 129,
            Exit::Interrupted(Signal::Interrupt) => 130,
            Exit::Interrupted(Signal::Terminate) => 143,
        })
    }
}
