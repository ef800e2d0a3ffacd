//! The in-flight requests of a connection.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

use super::Pipelining;

/// The maximum number of requests in progress on one connection. It matches the in-flight request
/// limit of an idempotent producer.
const MAX_IN_FLIGHT: usize = 5;

/// Responses that have not been written yet, in request order.
pub(super) struct InFlight<F: Future> {
    waiting: VecDeque<Entry<F>>,
    /// Whether the most recently started request may overlap with others.
    last: Pipelining,
}

enum Entry<F: Future> {
    Pending(Pin<Box<F>>),
    Ready(F::Output),
}

impl<F: Future> InFlight<F> {
    pub(super) fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            last: Pipelining::Exclusive,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether the next request may start now. A request can always start on an idle connection.
    /// Requests run concurrently only if all of them are `Pipelining::Overlapping`, and at most
    /// `MAX_IN_FLIGHT` run at once.
    pub(super) fn admits(&self, next: Pipelining) -> bool {
        let overlaps = self.last == Pipelining::Overlapping && next == Pipelining::Overlapping;
        self.is_empty() || overlaps && self.waiting.len() < MAX_IN_FLIGHT
    }

    /// Starts a request by polling it once.
    pub(super) async fn start(&mut self, pipelining: Pipelining, response: F) {
        let mut response = Box::pin(response);
        self.last = pipelining;
        let started = poll_fn(|context| Poll::Ready(response.as_mut().poll(context))).await;
        self.waiting.push_back(match started {
            Poll::Ready(output) => Entry::Ready(output),
            Poll::Pending => Entry::Pending(response),
        });
    }

    /// Waits for the oldest request's response. Cancel safe.
    ///
    /// Only the oldest request is polled. This does not stall later requests, because they wait for
    /// events that happen without polling, such as replication.
    pub(super) async fn oldest(&mut self) -> F::Output {
        if let Some(Entry::Pending(response)) = self.waiting.front_mut() {
            let output = response.as_mut().await;
            self.waiting.pop_front();
            return output;
        }
        match self.waiting.pop_front() {
            Some(Entry::Ready(output)) => output,
            // No request is in flight.
            _ => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests;
