use std::fmt::Display;

use klamm_explain::capture::{Event, Filter, Finding, Message, Summary, Time, What};
use klamm_explain::{json, text};

use crate::commands::explain::args::Format;
use crate::commands::explain::run::{EarlyExit, Explain};
use crate::ui::table::plural;

/// Output is flushed at this size, and after each input chunk.
const FLUSH_BYTES: usize = 64 << 10;

/// Prints capture events as they occur.
pub(super) struct Printer<'a> {
    explain: &'a Explain<'a>,
    filter: Filter,
    content: Content,
    /// The timestamp of the first packet.
    start: Time,
    text: String,
    count: u64,
    is_sound: bool,
    /// The first error in writing to standard output. Nothing more is written after it.
    end: Option<EarlyExit>,
}

/// The level of detail to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    /// Per-connection statistics.
    Summary,
    /// One line per message.
    Lines,
    /// Every field of every message.
    Trees,
    /// Messages, anomalies such as unanswered requests, and statistics, as JSON.
    Json,
}

impl<'a> Printer<'a> {
    pub(super) fn new(explain: &'a Explain<'a>, filter: Filter) -> Self {
        let args = explain.args;
        let content = match args.output {
            _ if args.capture.summary => Content::Summary,
            Format::Json => Content::Json,
            Format::Text | Format::Html if args.tree => Content::Trees,
            Format::Text | Format::Html if args.capture.messages || filter != Filter::default() => {
                Content::Lines
            }
            Format::Text | Format::Html => Content::Summary,
        };
        Self {
            explain,
            filter,
            content,
            start: Time::default(),
            text: String::new(),
            count: 0,
            is_sound: true,
            end: None,
        }
    }

    /// Whether the output needs the raw bytes of each message.
    pub(super) fn needs_bytes(&self) -> bool {
        matches!(self.content, Content::Trees | Content::Json)
    }

    /// Whether output is streamed while the capture is being read.
    pub(super) fn lists(&self) -> bool {
        self.content != Content::Summary
    }

    pub(super) fn event(&mut self, event: Event) {
        match event {
            Event::Start(time) => self.start = time,
            Event::Message(message) => self.message(&message),
            Event::Finding(finding) => self.finding(&finding),
        }
        if self.text.len() >= FLUSH_BYTES {
            self.flush();
        }
    }

    fn message(&mut self, message: &Message) {
        self.count += 1;
        let explain = self.explain;
        let look = explain.look();
        let start = self.start;
        if matches!(self.content, Content::Lines | Content::Trees) && self.count == 1 {
            self.text.push_str(&text::message_headings(look));
        }
        match self.content {
            Content::Summary => {}
            Content::Lines => self
                .text
                .push_str(&text::message_line(message, start, look)),
            Content::Trees => {
                self.text
                    .push_str(&text::message_line(message, start, look));
                if let Some(tree) = message.explain(&explain.options()) {
                    self.is_sound &= tree.is_sound();
                    let decoded = text::decoded(&tree, look);
                    self.text.push_str(&format!("\n{decoded}\n"));
                }
            }
            Content::Json => {
                if let Some(tree) = message.explain(&explain.options()) {
                    self.is_sound &= tree.is_sound();
                    let shown = json::captured(message, &tree);
                    if tree.bytes.len() < FLUSH_BYTES {
                        self.text.push_str(&shown.to_string());
                    } else if self.flush() {
                        self.write(&shown);
                    }
                }
            }
        }
    }

    fn finding(&mut self, finding: &Finding) {
        if self
            .filter
            .connection
            .is_some_and(|connection| connection != finding.connection)
        {
            return;
        }
        let is_about_a_message = matches!(
            finding.what,
            What::Unmatched { .. } | What::Unanswered { .. }
        );
        let chooses = Filter {
            connection: None,
            ..self.filter.clone()
        } != Filter::default();
        match self.content {
            Content::Summary => {}
            _ if is_about_a_message && chooses => {}
            Content::Json => {
                self.text.push_str(&json::finding(finding));
                self.text.push('\n');
            }
            Content::Lines | Content::Trees => {
                let look = self.explain.look();
                self.text
                    .push_str(&text::finding_line(finding, self.start, look));
            }
        }
    }

    /// Writes the buffered output. Returns `false` after an output error.
    pub(super) fn flush(&mut self) -> bool {
        let text = std::mem::take(&mut self.text);
        if self.end.is_none() && !text.is_empty() {
            self.write(&text);
        }
        self.end.is_none()
    }

    fn write(&mut self, text: &impl Display) {
        if let Err(error) = self.explain.out.results(text) {
            self.end = Some(error.into());
        }
    }

    /// Prints the summary. Returns whether every message was decoded successfully.
    pub(super) fn finish(mut self, summary: &Summary) -> Result<bool, EarlyExit> {
        let look = self.explain.look();
        let is_json = self.explain.args.output == Format::Json;
        match self.content {
            _ if is_json => self.text.push_str(&json::summary(summary)),
            Content::Summary => self.text.push_str(&text::summary(summary, look)),
            _ => self.text.push_str(&format!(
                "{} of {}, {}\n",
                self.count,
                plural(
                    usize::try_from(summary.messages).unwrap_or(usize::MAX),
                    "message"
                ),
                plural(summary.connection_count(), "connection"),
            )),
        }
        self.flush();
        match self.end {
            Some(end) => Err(end),
            None => Ok(self.is_sound),
        }
    }
}
