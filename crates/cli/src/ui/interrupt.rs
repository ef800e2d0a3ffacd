use std::fmt;
use std::future::Future;
use std::pin::Pin;

use crate::ui::errors::Problem;
use crate::ui::exit::Signal;

/// Cancels async work on SIGINT, SIGTERM or SIGHUP. The first [`Interrupt::race`] installs the
/// signal handlers.
///
/// SIGHUP stays ignored under `nohup`.
pub(crate) struct Interrupt {
    /// Completes when a signal arrives. It is kept across calls to `race`, so that a signal between
    /// two calls is not lost.
    signal: Pin<Box<dyn Future<Output = Signal>>>,
    received: Option<Signal>,
}

/// The command received a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Interrupted(pub(crate) Signal);

impl Interrupt {
    pub(crate) fn new() -> Self {
        let signal = async {
            tokio::select! {
                () = ctrl_c() => Signal::Interrupt,
                () = terminate() => Signal::Terminate,
                () = hangup() => Signal::Hangup,
            }
        };
        Self {
            signal: Box::pin(signal),
            received: None,
        }
    }

    /// Also treats the end of standard input as SIGHUP. The kernel closes a pipe when its writer
    /// exits, even after SIGKILL.
    pub(crate) fn or_end_of_input(self) -> Self {
        let Self { signal, received } = self;
        let signal = async {
            // A read error ends the input too.
            let drain = || std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            tokio::select! {
                signal = signal => signal,
                _ = tokio::task::spawn_blocking(drain) => Signal::Hangup,
            }
        };
        Self {
            signal: Box::pin(signal),
            received,
        }
    }

    /// Awaits `work` unless a signal arrives first. After a signal, every call fails immediately.
    pub(crate) async fn race<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, Interrupted> {
        if let Some(signal) = self.received {
            return Err(Interrupted(signal));
        }
        tokio::select! {
            biased;
            signal = &mut self.signal => {
                self.received = Some(signal);
                Err(Interrupted(signal))
            }
            done = work => Ok(done),
        }
    }

    /// Like [`Self::race`], for a step that can fail. `state` describes what a signal leaves behind.
    pub(crate) async fn run<T>(
        &mut self,
        state: &str,
        step: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let result = self.race(step).await;
        result.map_err(|by| Problem::interrupted(by, state))?
    }
}

// If a handler cannot be installed, the signal keeps its default action.

async fn ctrl_c() {
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(unix)]
async fn terminate() {
    use tokio::signal::unix::{SignalKind, signal};
    match signal(SignalKind::terminate()) {
        Ok(mut signals) => drop(signals.recv().await),
        Err(_) => std::future::pending().await,
    }
}

#[cfg(not(unix))]
async fn terminate() {
    std::future::pending().await
}

#[cfg(unix)]
async fn hangup() {
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::signal::unix::{SignalKind, signal};

    // A closing terminal can send SIGHUP twice. The second must not abort a graceful shutdown.
    static RECEIVED: AtomicBool = AtomicBool::new(false);
    if !RECEIVED.load(Ordering::Relaxed)
        && !hangup_is_ignored()
        && let Ok(mut signals) = signal(SignalKind::hangup())
    {
        signals.recv().await;
        RECEIVED.store(true, Ordering::Relaxed);
    } else {
        std::future::pending().await
    }
}

/// Whether SIGHUP is ignored, as under `nohup`. Reads procfs, because `sigaction` needs unsafe
/// code. Without procfs, assumes that SIGHUP is ignored unless standard error is a terminal.
#[cfg(unix)]
fn hangup_is_ignored() -> bool {
    use std::io::IsTerminal;

    const SIGHUP_BIT: u128 = 1;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()) {
        Some(mask) => mask & SIGHUP_BIT != 0,
        None => !std::io::stderr().is_terminal(),
    }
}

#[cfg(not(unix))]
async fn hangup() {
    std::future::pending().await
}

impl fmt::Debug for Interrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interrupt")
            .field("received", &self.received)
            .finish()
    }
}
