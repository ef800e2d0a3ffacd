use std::cell::RefCell;

use tokio::sync::oneshot;

use super::*;

/// Requests that record their start and complete on a signal.
#[derive(Default)]
struct Requests {
    started: RefCell<Vec<usize>>,
}

impl Requests {
    async fn response(&self, number: usize, completion: oneshot::Receiver<()>) -> usize {
        self.started.borrow_mut().push(number);
        completion.await.unwrap();
        number
    }
}

#[tokio::test]
async fn responses_are_in_request_order() {
    let requests = Requests::default();
    let mut in_flight = InFlight::new();
    let mut completions = Vec::new();
    for number in 0..MAX_IN_FLIGHT {
        assert!(in_flight.admits(Pipelining::Overlapping));
        let (sender, completion) = oneshot::channel();
        completions.push(sender);
        in_flight
            .start(
                Pipelining::Overlapping,
                requests.response(number, completion),
            )
            .await;
    }
    assert!(
        !in_flight.admits(Pipelining::Overlapping),
        "there is a limit"
    );
    assert_eq!(*requests.started.borrow(), [0, 1, 2, 3, 4]);
    for completion in completions.drain(1..) {
        completion.send(()).unwrap();
    }
    let early = poll_fn(|context| {
        let oldest = std::pin::pin!(in_flight.oldest());
        Poll::Ready(oldest.poll(context).is_ready())
    });
    assert!(!early.await, "the first request is still pending");
    completions.remove(0).send(()).unwrap();
    for number in 0..MAX_IN_FLIGHT {
        assert_eq!(in_flight.oldest().await, number);
    }
    assert!(in_flight.is_empty());
}

#[tokio::test]
async fn exclusive_requests_never_overlap() {
    let requests = Requests::default();
    for (first, second) in [
        (Pipelining::Overlapping, Pipelining::Exclusive),
        (Pipelining::Exclusive, Pipelining::Overlapping),
        (Pipelining::Exclusive, Pipelining::Exclusive),
    ] {
        let mut in_flight = InFlight::new();
        let (sender, completion) = oneshot::channel();
        assert!(in_flight.admits(first));
        in_flight
            .start(first, requests.response(0, completion))
            .await;
        assert!(!in_flight.admits(second));
        sender.send(()).unwrap();
        in_flight.oldest().await;
        assert!(in_flight.admits(second));
    }
}

#[tokio::test]
async fn immediate_response_waits_for_earlier_ones() {
    let requests = Requests::default();
    let mut in_flight = InFlight::new();
    let (sender, completion) = oneshot::channel();
    in_flight
        .start(Pipelining::Overlapping, requests.response(0, completion))
        .await;
    let (now, at_once) = oneshot::channel();
    now.send(()).unwrap();
    in_flight
        .start(Pipelining::Overlapping, requests.response(1, at_once))
        .await;
    assert!(in_flight.admits(Pipelining::Overlapping));
    sender.send(()).unwrap();
    assert_eq!([in_flight.oldest().await, in_flight.oldest().await], [0, 1]);
}
