use super::connections::Ends;
use super::conversation::{Carries, Conversation};
use super::packet::Segment;
use super::shared::Shared;
use super::summary::ConnectionSummary;
use super::tcp::{Flow, Missing, Receive, Side};
use super::{Event, Finding, Time};

/// The maximum number of anomalies listed in a connection's summary. Later ones are only counted.
const MAX_FINDINGS: usize = 20;

/// A TCP connection and its Kafka protocol state.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) ends: Ends,
    pub(super) packets: u64,
    sides: [SideState; 2],
    flow: Flow,
    conversation: Conversation,
    /// The number of captured bytes from each side.
    bytes: [u64; 2],
    first: Time,
    last: Time,
    findings: Vec<Finding>,
    more_findings: u64,
}

/// What the capture has shown of one side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SideState {
    /// A capture may have only one direction.
    Unseen,
    Open,
    Closed,
}

struct Receiver<'a> {
    conversation: &'a mut Conversation,
    bytes: &'a mut [u64; 2],
    shared: &'a mut Shared,
    sink: &'a mut dyn FnMut(Event),
}

impl Receive for Receiver<'_> {
    fn bytes(&mut self, from: Side, data: &[u8], time: Time) {
        self.bytes[from as usize] += data.len() as u64;
        self.conversation
            .bytes(from, data, time, self.shared, self.sink);
    }

    fn missing(&mut self, from: Side, len: u64, why: Missing, time: Time) {
        self.conversation
            .missing(from, len, why, time, self.shared, self.sink);
    }
}

impl Connection {
    pub(super) fn new(
        id: usize,
        ends: Ends,
        client: Option<Side>,
        is_whole: bool,
        time: Time,
    ) -> Self {
        Self {
            ends,
            packets: 0,
            sides: [SideState::Unseen; 2],
            flow: Flow::default(),
            conversation: Conversation::new(id, client, is_whole),
            bytes: [0; 2],
            first: time,
            last: time,
            findings: Vec::new(),
            more_findings: 0,
        }
    }

    pub(super) fn number(&self) -> usize {
        self.conversation.id
    }

    /// Whether the connection was reset, or each captured side has sent a FIN.
    pub(super) fn is_closed(&self) -> bool {
        !self.sides.contains(&SideState::Open)
    }

    pub(super) fn is_half_closed(&self) -> bool {
        self.sides.contains(&SideState::Closed) && !self.is_closed()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.flow.held_bytes()
    }

    pub(super) fn is_another(&self, from: Side, segment: &Segment<'_>) -> bool {
        self.flow.is_another(from, segment)
    }

    pub(super) fn segment(
        &mut self,
        from: Side,
        segment: &Segment<'_>,
        time: Time,
        room: usize,
        shared: &mut Shared,
        sink: &mut dyn FnMut(Event),
    ) {
        self.packets += 1;
        self.last = self.last.max(time);
        match &mut self.sides[from as usize] {
            _ if segment.reset => self.sides = [SideState::Closed; 2],
            side if segment.fin => *side = SideState::Closed,
            side @ SideState::Unseen => *side = SideState::Open,
            _ => {}
        }

        self.with(shared, sink, |flow, receiver| {
            flow.segment(from, segment, time, room, receiver);
        });
    }

    /// Processes the connection's remaining buffered segments, then reports incomplete frames and
    /// unanswered requests.
    pub(super) fn finish(
        mut self,
        time: Time,
        shared: &mut Shared,
        sink: &mut dyn FnMut(Event),
    ) -> ConnectionSummary {
        self.with(shared, sink, |flow, receiver| {
            flow.finish(time, receiver);
            receiver
                .conversation
                .finish(time, receiver.shared, receiver.sink);
        });
        self.into_summary()
    }

    fn with(
        &mut self,
        shared: &mut Shared,
        sink: &mut dyn FnMut(Event),
        act: impl FnOnce(&mut Flow, &mut Receiver<'_>),
    ) {
        let (findings, more) = (&mut self.findings, &mut self.more_findings);
        let mut sink = |event: Event| {
            if let Event::Finding(finding) = &event {
                if findings.len() < MAX_FINDINGS {
                    findings.push(finding.clone());
                } else {
                    *more += 1;
                    // Notices must not crowd out the first error, which `Summary::is_sound` needs.
                    if finding.is_bad() && !findings.iter().any(Finding::is_bad) {
                        findings[MAX_FINDINGS - 1] = finding.clone();
                    }
                }
            }
            sink(event);
        };
        let mut receiver = Receiver {
            conversation: &mut self.conversation,
            bytes: &mut self.bytes,
            shared,
            sink: &mut sink,
        };
        act(&mut self.flow, &mut receiver);
    }

    fn into_summary(self) -> ConnectionSummary {
        let conversation = self.conversation;
        // Without other evidence, assume that the higher port is the client's.
        let (a, b) = self.ends;
        let guess = if a.port() >= b.port() {
            Side::A
        } else {
            Side::B
        };
        let client = conversation.client.unwrap_or(guess);
        let [bytes_a, bytes_b] = self.bytes;
        let (client, server, client_bytes, server_bytes) = match client {
            Side::A => (a, b, bytes_a, bytes_b),
            Side::B => (b, a, bytes_b, bytes_a),
        };
        // A connection counts as Kafka only if a message was completed.
        let carries = match conversation.carries {
            Carries::Kafka if conversation.messages == 0 => Carries::Unknown,
            carries => carries,
        };
        ConnectionSummary {
            number: conversation.id,
            client,
            server,
            carries,
            client_bytes,
            server_bytes,
            first: self.first,
            last: self.last,
            client_ids: conversation.client_ids,
            software: conversation.software,
            counts: conversation.counts,
            totals: conversation.totals,
            repeated_segments: self.flow.repeated,
            stray_segments: self.flow.strays,
            findings: self.findings,
            more_findings: self.more_findings,
        }
    }
}
