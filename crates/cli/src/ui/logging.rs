//! Logging to standard error that can neither block nor kill a node.
//!
//! Threads that log only append to a bounded queue, and one thread writes it out. A line that does
//! not fit in the queue or cannot be written is dropped and counted.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::time::Duration;
use std::{mem, panic, thread};

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use crate::ui::errors::Problem;
use crate::ui::escape::printable;

/// The log queue's capacity: enough for the burst of leader changes when a large broker fails.
const QUEUE_BYTES: usize = 16 << 20;

/// How long an exiting process waits for standard error. The timeout applies once to flushing the
/// queued log lines, and again to printing the final error message.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

/// Starts logging. Must be called at most once.
pub(crate) fn init(level: LevelFilter) -> Result<(), Problem> {
    let queue = Arc::new(LogQueue::new(QUEUE_BYTES));
    let source = Arc::clone(&queue);
    let writer = thread::Builder::new().name("klamm-log".into());
    let writer = writer.spawn(move || {
        loop {
            source.write_batch(&mut io::stderr());
        }
    });
    writer.map_err(|error| {
        Problem::failure("failed to start the logging thread")
            .because(error.to_string())
            .next("check the process limit (ulimit -u)")
    })?;
    let queue = QUEUE.get_or_init(|| queue);
    tracing_subscriber::fmt()
        .with_max_level(level)
        .with_writer(Arc::clone(queue))
        .with_ansi(false)
        .init();
    // Release builds abort on a panic, which would lose the lines that explain it.
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if queue.wait_until_written(EXIT_TIMEOUT) {
            print_panic(info);
        }
    }));
    Ok(())
}

/// Waits a bounded time for the queued lines to be written.
pub(crate) fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.wait_until_written(EXIT_TIMEOUT);
    }
}

/// Runs `print`, which writes a command's final error. If logging was started, waits at most
/// `EXIT_TIMEOUT`, so that a failed node exits even if standard error is blocked.
pub(crate) fn print_before_exit(print: impl Fn() + Send + Sync + 'static) {
    if QUEUE.get().is_none() {
        return print();
    }
    let print = Arc::new(print);
    let print_in_background = Arc::clone(&print);
    let (done, printed) = mpsc::channel();
    let printer = thread::Builder::new().spawn(move || {
        print_in_background();
        done.send(())
    });
    match printer {
        Ok(_) => _ = printed.recv_timeout(EXIT_TIMEOUT),
        Err(_) => print(),
    }
}

struct LogQueue {
    max_bytes: usize,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<String>,
    bytes: usize,
    /// The number of lines dropped since the last warning about dropped lines.
    dropped: u64,
    is_writing: bool,
}

impl LogQueue {
    fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues an event as one line, or drops it if the queue is full. Control characters are
    /// escaped, so that text from a peer cannot forge log lines.
    fn push(&self, event: &str) {
        let line = [&printable(event.strip_suffix('\n').unwrap_or(event)), "\n"].concat();
        let mut state = self.lock();
        if state.bytes + line.len() > self.max_bytes {
            state.dropped += 1;
            return klamm_server::count_dropped_log_line();
        }
        state.bytes += line.len();
        state.lines.push(line);
        if state.lines.len() == 1 {
            self.changed.notify_all();
        }
    }

    /// Blocks until log lines are queued, then writes them to `sink`. Appends a warning if any
    /// lines were dropped.
    fn write_batch(&self, sink: &mut impl Write) {
        let state = self
            .changed
            .wait_while(self.lock(), |state| state.lines.is_empty());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        let State {
            lines, mut dropped, ..
        } = mem::take(&mut *state);
        state.is_writing = true;
        drop(state);
        // One write per line keeps lines whole when several processes share a pipe.
        for line in lines {
            if sink.write_all(line.as_bytes()).is_err() {
                dropped += 1;
                klamm_server::count_dropped_log_line();
            }
        }
        if dropped > 0 && sink.write_all(drop_report(dropped).as_bytes()).is_ok() {
            dropped = 0;
        }
        let mut state = self.lock();
        state.dropped += dropped;
        state.is_writing = false;
        self.changed.notify_all();
    }

    /// Returns whether the queue drained within the timeout.
    fn wait_until_written(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), timeout, is_busy);
        waited.is_ok_and(|(_state, wait)| !wait.timed_out())
    }
}

/// Queues each write as one log line. The `tracing` subscriber writes each event in a single call.
impl Write for &LogQueue {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.push(&String::from_utf8_lossy(event));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats the warning about dropped log lines. The warning does not go through `tracing`, because
/// a full log queue or the log level could drop it too.
fn drop_report(dropped: u64) -> String {
    let mut time = String::new();
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    format!(
        "{time}  WARN klamm::logging: dropped log lines because standard error was blocked or \
         not writable dropped={dropped}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_batch(queue: &LogQueue) -> String {
        let mut sink = Vec::new();
        queue.write_batch(&mut sink);
        String::from_utf8(sink).unwrap()
    }

    #[test]
    fn logger_drops_lines_when_its_queue_is_full_and_reports_the_count_once() {
        let queue = LogQueue::new(4);
        for line in ["a", "b", "c", "d", "e"] {
            queue.push(line);
        }
        assert!(!queue.wait_until_written(Duration::from_millis(1)));
        let log = next_batch(&queue);
        assert!(
            log.starts_with("a\nb\n") && log.ends_with(" dropped=3\n"),
            "{log}"
        );
        queue.push("f");
        assert_eq!(next_batch(&queue), "f\n");
        assert!(queue.wait_until_written(Duration::ZERO));
    }

    #[test]
    fn logger_reports_lines_lost_to_write_errors_after_the_next_successful_write() {
        let queue = LogQueue::new(100);
        for line in ["a", "b"] {
            queue.push(line);
            queue.write_batch(&mut [0_u8; 0].as_mut_slice());
        }
        queue.push("c");
        let log = next_batch(&queue);
        assert!(
            log.starts_with("c\n") && log.ends_with(" dropped=2\n"),
            "{log}"
        );
    }

    #[test]
    fn log_messages_and_fields_cannot_inject_log_lines() {
        let queue = Arc::new(LogQueue::new(1000));
        let subscriber = tracing_subscriber::fmt().with_writer(Arc::clone(&queue));
        let text = "\x1b[31m\x07\u{9b}\u{202e}\u{2066}\u{2028}\r\nFORGED\n";
        tracing::subscriber::with_default(subscriber.finish(), || {
            tracing::warn!(debug = text, display = %text, "{text}");
        });
        let log = next_batch(&queue);
        let line = log.strip_suffix('\n').unwrap();
        assert!(line.chars().all(|c| matches!(c, ' '..='~')), "{line:?}");
        assert_eq!(line.matches(r"\r\nFORGED\n").count(), 3, "{line}");
    }
}
