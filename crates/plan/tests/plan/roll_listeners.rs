use klamm_plan::{BrokerId, Listener, ListenerBaseline, ListenerFault, Listeners};

/// A TLS listener with the properties that `words` lists, or no listener for `none`.
fn listeners(address: &str, words: &str) -> Listeners {
    let mut listener = Listener::default();
    listener.address = address.to_owned();
    let issuer = if words.contains("new-ca") {
        "new"
    } else {
        "old"
    };
    listener.issuer = (words != "refused" && words != "plain").then(|| issuer.to_owned());
    listener.protocol = if words == "plain" { "PLAINTEXT" } else { "SSL" }.to_owned();
    for (word, fault) in [
        ("refused", ListenerFault::Unreachable),
        ("host", ListenerFault::WrongHost),
        ("expired", ListenerFault::Expired),
        ("private", ListenerFault::Untrusted),
    ] {
        listener
            .faults
            .extend(words.contains(word).then(|| (fault, word.to_owned())));
    }
    Listeners::from_iter((words != "none").then(|| ("APP".to_owned(), listener)))
}

#[test]
fn only_a_new_listener_fault_stops_a_roll() {
    for (before, peer, now, expected) in [
        ("ok", "ok", "new-ca", "passes"),
        ("private", "private", "private", "passes"),
        ("expired", "expired", "ok", "passes"),
        ("ok", "refused", "refused", "stops"),
        ("ok", "ok", "private new-ca", "stops"),
        ("private", "private", "private host", "stops"),
        ("host", "host", "host expired", "stops"),
        ("host", "ok", "host", "stops"),
        ("none", "ok", "refused", "stops"),
        ("private", "private", "private new-ca", "unverified"),
        ("refused", "refused", "refused", "unverified"),
        ("refused", "refused", "private", "unverified"),
        ("none", "none", "host", "unverified"),
        ("plain", "plain", "ok", "passes"),
        ("ok", "ok", "none", "unverified"),
    ] {
        let mut baseline = ListenerBaseline::default();
        for (id, words) in [(1, before), (2, peer), (1, now)] {
            baseline.record(BrokerId(id), listeners(&id.to_string(), words));
        }
        let current = listeners("1", now);
        let compare = |is_checked| baseline.compare(BrokerId(1), &current, |_| is_checked);
        let verdict = match compare(true).as_deref() {
            Ok([]) => "passes",
            Ok(_) => "unverified",
            Err(_) => "stops",
        };
        assert_eq!(verdict, expected, "{before}, {peer}, {now}");
        assert_eq!(compare(false), Ok(Vec::new()));
    }
}

#[test]
fn listener_must_not_move_to_a_peers_address() {
    let at = |address| listeners(address, "ok");
    let mut baseline = ListenerBaseline::default();
    for (id, address) in [(1, "a"), (2, "b"), (3, "c"), (1, "moved")] {
        baseline.record(BrokerId(id), at(address));
    }
    let passes = |address| {
        baseline
            .compare(BrokerId(2), &at(address), |_| true)
            .is_ok()
    };
    assert_eq!(
        ["a", "b", "c", "moved"].map(passes),
        [true, true, false, false]
    );
}

#[test]
fn already_shared_address_is_unverified() {
    for before in ["ok", "none"] {
        let mut baseline = ListenerBaseline::default();
        baseline.record(BrokerId(1), listeners("a", "ok"));
        baseline.record(BrokerId(2), listeners("a", before));
        let doubts = baseline.compare(BrokerId(2), &listeners("a", "ok"), |_| true);
        assert!(doubts.unwrap()[0].reason.contains("the same address"));
    }
}

#[test]
fn new_protocol_of_a_voter_is_unverified() {
    let mut baseline = ListenerBaseline::default();
    baseline.record(BrokerId(1), listeners("a", "plain"));

    let compare = |words| baseline.compare_voter(BrokerId(1), &listeners("a", words), "APP");
    assert_eq!(compare("plain"), Ok(Vec::new()));
    assert_eq!(
        compare("ok").unwrap()[0].reason,
        "its protocol changed from PLAINTEXT to SSL"
    );
}
