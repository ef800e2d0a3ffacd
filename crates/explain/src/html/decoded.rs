mod log;

use bytes::Bytes;
use klamm_protocol::ApiVersion;

use super::element::Html;
use super::message::{HexOptions, message};
use super::shell::{Section, Shell};
use super::table::table;
use super::tree::Rows;
use crate::capture::{self, Capture, Carries, Event};
use crate::decode::{self, Stream};
use crate::input::Form;
use crate::log::{IndexKind, producers};
use crate::text::{skipped_packets, title};
use crate::words::count;
use crate::{Contents, Direction, Options, Severity, Tree};

/// The maximum number of decoded messages shown on one HTML page.
const MAX_MESSAGES: usize = 200;
/// The maximum number of field table rows on one HTML page.
const MAX_ROWS: usize = 20_000;
/// The maximum number of input bytes shown on one HTML page.
const MAX_BYTES: usize = 64 << 10;
/// The maximum length of a list of connections, capture anomalies or decoding problems on an HTML
/// page.
const MAX_LINES: usize = 200;

/// Describes the input and how to decode it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ask {
    /// The input format. If `None`, it is detected from the content and `name`.
    pub form: Option<Form>,
    /// The format of the record keys and values in a log file. If `None`, a snapshot is decoded as
    /// KRaft metadata, and a segment's format is detected from its first records.
    pub contents: Option<Contents>,
    /// The input's file name, used to detect the format and an index file's base offset.
    pub name: Option<String>,
    /// The API and version to decode with. Responses and bare message bodies need this, because
    /// they have no request header. If `None`, frames are decoded as requests.
    pub api: Option<ApiVersion>,
    /// The direction of the message, if the input is a body without size prefix or header. Ignored
    /// unless `api` is set.
    pub body: Option<Direction>,
    /// Decoder options.
    pub options: Options,
}

/// The result of decoding input to HTML.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The rendered HTML.
    pub html: String,
    /// Whether the input decoded without errors.
    pub is_sound: bool,
}

/// Decodes input into an HTML fragment.
pub fn decoded(bytes: Bytes, ask: &Ask) -> Decoded {
    let mut shown = Renderer::new(ask.options);
    shown.decode(bytes, ask);
    Decoded {
        html: shown.html.into_string(),
        is_sound: shown.is_sound,
    }
}

/// Decodes input into a self-contained HTML page.
pub fn decoded_page(bytes: Bytes, ask: &Ask) -> Decoded {
    let mut shown = Renderer::new(ask.options);
    shown.html.leaf("h1", &[], "Decoded");
    shown.decode(bytes, ask);
    let title = "Decoded — Kafka protocol";
    Decoded {
        html: Shell::Alone.page(Section::Decode, title, &shown.html),
        is_sound: shown.is_sound,
    }
}

/// Renders decoded data as HTML, within the page's limits on messages, table rows and bytes.
struct Renderer {
    html: Html,
    options: Options,
    rows: Rows,
    bytes: usize,
    messages: usize,
    dropped: usize,
    is_sound: bool,
}

impl Renderer {
    fn new(options: Options) -> Self {
        Self {
            html: Html::new(),
            options,
            rows: Rows::new(MAX_ROWS),
            bytes: MAX_BYTES,
            messages: 0,
            dropped: 0,
            is_sound: true,
        }
    }

    fn decode(&mut self, bytes: Bytes, ask: &Ask) {
        let form = ask
            .form
            .unwrap_or_else(|| Form::tell(&bytes, ask.name.as_deref()));
        match form {
            Form::Frames => self.frames(bytes, ask),
            Form::Pcap | Form::Pcapng => self.capture(&bytes),
            Form::Log | Form::Snapshot => {
                let contents = ask.contents.or(match form {
                    Form::Snapshot => Some(Contents::Metadata),
                    _ => None,
                });
                self.log(&bytes, contents);
            }
            Form::OffsetIndex => self.index(IndexKind::Offset, bytes, ask),
            Form::TimeIndex => self.index(IndexKind::Time, bytes, ask),
            Form::TransactionIndex => self.index(IndexKind::Transaction, bytes, ask),
            Form::Producers => self.add(&producers(bytes, &self.options), None),
            Form::Text => self.text(&bytes),
        }
        if self.dropped > 0 {
            self.more(&count(self.dropped, "message"));
        }
    }

    fn frames(&mut self, bytes: Bytes, ask: &Ask) {
        if let (Some(direction), Some(api)) = (ask.body, ask.api) {
            let tree = decode::body(bytes, api, direction, &self.options);
            return self.add(&tree, None);
        }
        let mut stream = Stream::new(bytes, ask.api, &self.options);
        let is_single = stream.is_single();
        for (offset, tree) in stream.by_ref().take(MAX_MESSAGES) {
            let place = format!("At byte {offset}: ");
            self.add(&tree, (!is_single).then_some(&place));
        }
        self.dropped += stream.left();
    }

    fn capture(&mut self, bytes: &[u8]) {
        let mut capture = Capture::new(capture::Options {
            keeps_bytes: true,
            ..capture::Options::default()
        });
        let above = std::mem::take(&mut self.html);
        let mut findings = Vec::new();
        let mut sink = |event| match event {
            Event::Start(_) => {}
            // Render immediately, so that only one message is in memory.
            Event::Message(message) if self.messages < MAX_MESSAGES => {
                let place = format!("{} on connection {}: ", message.number, message.connection);
                if let Some(tree) = message.explain(&self.options) {
                    self.add(&tree, Some(&place));
                }
            }
            Event::Message(_) => self.dropped += 1,
            Event::Finding(finding) => {
                if findings.len() < MAX_LINES {
                    findings.push(finding);
                }
            }
        };
        let pushed = capture.push(bytes, &mut sink);
        let (summary, end) = capture.finish(pushed.is_ok(), &mut sink);
        let messages = std::mem::replace(&mut self.html, above);
        if let Err(error) = pushed.and(end) {
            self.line(Severity::Stopped, &error.to_string());
        }
        self.is_sound &= summary.is_sound();
        if summary.messages == 0 || summary.packets.too_many > 0 {
            let what = match summary.messages {
                0 => "the capture has no Kafka message",
                _ => "a part of the capture was not decoded",
            };
            let causes = skipped_packets(&summary.packets);
            self.line(Severity::Stopped, &format!("{what} ({causes})"));
        }
        self.connections(&summary);
        for finding in findings {
            let severity = if finding.is_bad() {
                Severity::Broken
            } else {
                Severity::Notice
            };
            let what = format!("connection {}: {finding}", finding.connection);
            self.line(severity, &what);
        }
        self.html.append(&messages);
    }

    fn connections(&mut self, summary: &capture::Summary) {
        let headings = ["Connection", "Client and server", "Protocol", "Client ids"];
        self.html.leaf("h2", &[], "Connections");
        table("list", "Connections", &headings, &mut self.html, |html| {
            for connection in summary.connections.iter().take(MAX_LINES) {
                html.element("tr", &[], |html| {
                    html.leaf("td", &[], &connection.number.to_string());
                    let ends = format!("{} → {}", connection.client, connection.server);
                    html.leaf("th", &[("scope", "row")], &ends);
                    let carries = match connection.carries {
                        Carries::Kafka => "Kafka protocol",
                        Carries::Tls => "TLS",
                        Carries::Other => "other protocol",
                        Carries::Unknown => "not enough data",
                    };
                    html.leaf("td", &[], carries);
                    let ids: Vec<&str> = connection.client_ids.iter().map(|id| &**id).collect();
                    html.leaf("td", &[("class", "long")], &ids.join(", "));
                });
            }
        });
    }

    /// Renders a message with its problems, bytes and fields.
    fn add(&mut self, tree: &Tree, place: Option<&String>) {
        self.messages += 1;
        self.is_sound &= tree.is_sound();
        let title = title(tree);
        let heading = format!("{}{title}", place.map_or("", String::as_str));
        self.html.leaf("h2", &[], &heading);
        if !tree.problems.is_empty() {
            self.html.element("ul", &[("class", "problems")], |html| {
                for problem in tree.problems.iter().take(MAX_LINES) {
                    line(problem.severity, &format!("{problem:#}"), "li", html);
                }
            });
        }
        let room = HexOptions {
            bytes: self.bytes,
            text: true,
        };
        self.bytes -= message(tree, &title, room, &mut self.rows, &mut self.html);
    }

    /// Renders a problem that concerns the input as a whole.
    fn line(&mut self, severity: Severity, what: &str) {
        self.is_sound &= severity == Severity::Notice;
        line(severity, what, "p", &mut self.html);
    }

    /// Renders a note about omitted content.
    fn more(&mut self, what: &str) {
        let more = format!("… and {what} more");
        self.html.leaf("p", &[("class", "more")], &more);
    }
}

fn line(severity: Severity, what: &str, tag: &'static str, html: &mut Html) {
    html.element(tag, &[("class", "problem")], |html| {
        let word = severity.name();
        html.leaf("b", &[("class", word)], word);
        html.text(" ");
        html.text(what);
    });
}
