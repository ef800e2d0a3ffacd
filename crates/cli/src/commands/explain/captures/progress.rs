use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::ui::output::Output;

/// The minimum file size for a progress bar. Smaller files are read too quickly to need one.
const MIN_PROGRESS_BYTES: u64 = 256 << 20;

/// A progress bar for large files, hidden if results are streamed to the same terminal.
pub(super) struct Progress {
    bar: Option<ProgressBar>,
}

impl Progress {
    pub(super) fn new(out: &Output, bytes: Option<u64>, lists: bool) -> Self {
        let shows = out.stderr_is_terminal && !(lists && out.stdout_is_terminal);
        let bytes = bytes.filter(|bytes| shows && *bytes >= MIN_PROGRESS_BYTES);
        let bar = bytes.map(|bytes| {
            let bar = ProgressBar::with_draw_target(Some(bytes), ProgressDrawTarget::stderr());
            match ProgressStyle::with_template("{bar:20} {bytes} of {total_bytes}, {eta} left") {
                Ok(style) => bar.with_style(style),
                Err(_) => bar,
            }
        });
        Self { bar }
    }

    pub(super) fn advance(&self, bytes: usize) {
        if let Some(bar) = &self.bar {
            bar.inc(bytes as u64);
        }
    }

    pub(super) fn clear(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
