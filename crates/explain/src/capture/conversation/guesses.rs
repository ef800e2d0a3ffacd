//! Finds the next response boundary when bytes are missing from the capture, or the capture starts
//! in the middle of a connection.
//!
//! A response starts with a size and the correlation ID of an in-flight request, but such small
//! numbers are common inside messages too. Every TCP segment that starts plausibly therefore
//! becomes a candidate. Candidates are scanned in parallel, and the first one that matches its
//! schema wins. No request is marked as answered before then.

use super::{Conversation, Frame};
use crate::Direction;
use crate::capture::head::ResponseHead;
use crate::capture::message::Kind;
use crate::capture::scan::{Progress, Scan};
use crate::capture::shared::Shared;
use crate::capture::tcp::Side;
use crate::capture::{Event, Time};

/// The maximum number of possible response starts tracked at once while resynchronising a stream.
const MAX_GUESSES: usize = 8;

/// A possible response, found while searching for a frame boundary after missing data.
#[derive(Debug)]
pub(super) struct Guess {
    frame: Frame,
    scan: Scan,
    /// The number of bytes that the search for a frame boundary skipped before it found this
    /// possible response.
    skipped: u64,
}

impl Conversation {
    /// Searches the server's data for a response while the frame boundary is unknown. Returns the
    /// number of bytes consumed, stopping at the end of a confirmed response.
    pub(super) fn guess(
        &mut self,
        from: Side,
        data: &[u8],
        time: Time,
        shared: &mut Shared,
        sink: &mut dyn FnMut(Event),
    ) -> usize {
        self.begin_guess(from, data, time, shared);
        let incoming = self.incoming(from);
        let mut guesses = std::mem::take(&mut incoming.guesses);
        // Check the candidate that ends first.
        guesses.sort_by_key(|guess| guess.frame.left);
        let mut response = None;
        for mut guess in guesses {
            if response.is_none() {
                let taken = guess.push(data, shared);
                if guess.is_response(taken == data.len()) {
                    response = Some((guess, taken));
                    continue;
                }
                if guess.frame.left > 0 && guess.scan.progress != Progress::Broken {
                    incoming.guesses.push(guess);
                    continue;
                }
            }
            shared.forget(guess.frame.kept);
        }
        if let Some((guess, taken)) = response {
            for other in std::mem::take(&mut incoming.guesses) {
                shared.forget(other.frame.kept);
            }
            self.adopt(from, guess, time, sink);
            self.complete(from, time, shared, sink);
            return taken;
        }
        if let Some(skipped) = &mut incoming.lost {
            *skipped += data.len() as u64;
        }
        data.len()
    }

    /// Tracks `data` as a candidate for the start of a response, if it begins with a plausible size
    /// and the correlation ID of an in-flight request.
    fn begin_guess(&mut self, from: Side, data: &[u8], time: Time, shared: &mut Shared) {
        let Some(head) = data.first_chunk().map(ResponseHead::parse) else {
            return;
        };
        let Some(index) = self.find_in_flight(head.correlation_id) else {
            return;
        };
        if !head.is_possible() {
            return;
        }
        self.incoming(from).head_time = time;
        let mut message = self.message(from, Kind::Message(Direction::Response), head.size);
        self.waiting[index].annotate_response(&mut message);
        let plan = message
            .api
            .and_then(|api| shared.plans.find(api, Direction::Response));
        let kept = shared.begin(&message);
        let incoming = self.incoming(from);
        let skipped = incoming.lost.unwrap_or(0);
        let frame = Frame {
            left: message.size,
            message,
            plan,
            kept,
        };
        incoming.guesses.push(Guess {
            frame,
            scan: Scan::default(),
            skipped,
        });
        if incoming.guesses.len() > MAX_GUESSES {
            // Evict the longest candidate, which is the least likely.
            let most = |(_, guess): &(usize, &Guess)| guess.frame.left;
            let found = incoming.guesses.iter().enumerate().max_by_key(most);
            if let Some((index, _)) = found {
                let guess = incoming.guesses.swap_remove(index);
                shared.forget(guess.frame.kept);
            }
        }
    }

    /// Handles `len` bytes that are missing from the capture while searching for the start of a
    /// response. A possible response that would end within the missing bytes is discarded. The
    /// others continue after the gap.
    pub(super) fn missing_in_guesses(&mut self, from: Side, len: u64, shared: &mut Shared) {
        let incoming = self.incoming(from);
        for mut guess in std::mem::take(&mut incoming.guesses) {
            if guess.frame.left > len {
                guess.frame.missing(len);
                guess.scan.missing(len);
                incoming.guesses.push(guess);
            } else {
                shared.forget(guess.frame.kept);
            }
        }
    }

    /// Ends the search for a response boundary when the connection ends. If unconfirmed candidate
    /// responses remain, accepts the one that starts earliest.
    pub(super) fn finish_guesses(
        &mut self,
        from: Side,
        time: Time,
        shared: &mut Shared,
        sink: &mut dyn FnMut(Event),
    ) {
        let mut guesses = std::mem::take(&mut self.incoming(from).guesses);
        guesses.sort_by_key(|guess| guess.skipped);

        let mut guesses = guesses.into_iter();
        if let Some(earliest) = guesses.next() {
            self.adopt(from, earliest, time, sink);
        }
        for other in guesses {
            shared.forget(other.frame.kept);
        }
    }

    /// Ends the search for a response boundary by making the candidate `guess` the current frame.
    fn adopt(&mut self, from: Side, guess: Guess, time: Time, sink: &mut dyn FnMut(Event)) {
        self.found(from, guess.skipped, time, sink);
        let id = guess.frame.message.correlation_id;
        if let Some(index) = id.and_then(|id| self.find_in_flight(id)) {
            self.unanswered(index, sink);
            self.waiting.pop_front();
        }
        let incoming = self.incoming(from);
        incoming.frame = Some(guess.frame);
        incoming.scan = guess.scan;
    }
}

impl Guess {
    /// Scans more bytes of this possible response, and returns the number consumed.
    fn push(&mut self, data: &[u8], shared: &mut Shared) -> usize {
        let taken = self.frame.left.min(data.len() as u64) as usize;
        let data = &data[..taken];
        let passed = self.frame.message.size - self.frame.message.missing - self.frame.left;
        self.frame.left -= taken as u64;
        shared.keep(&mut self.frame.kept, data);
        if let Some(plan) = self.frame.plan {
            // The scan plan does not include the size prefix.
            let body = if passed == 0 {
                &data[super::head::SIZE..]
            } else {
                data
            };
            self.scan.push(shared.plans.get(plan), body);
        }
        taken
    }

    /// Whether the bytes scanned for this guess form a complete and plausible response. Trailing
    /// bytes after the last field are allowed only if `ends_with_segment` is true, meaning that the
    /// frame ends at a TCP segment boundary.
    fn is_response(&self, ends_with_segment: bool) -> bool {
        if self.frame.left > 0 {
            return false;
        }
        match self.scan.progress {
            // Without a schema, only the size can be checked.
            _ if self.frame.plan.is_none() => true,
            Progress::Lost => true,
            Progress::Done { left_over } => left_over == 0 || ends_with_segment,
            Progress::Within => self.frame.message.missing > 0,
            Progress::Broken => false,
        }
    }
}
