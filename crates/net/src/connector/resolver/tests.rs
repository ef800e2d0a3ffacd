use std::sync::mpsc::{Sender, channel};

use super::*;
use crate::{Cause, Connection, ConnectionOptions, TcpConnector};

type Reply = io::Result<Vec<SocketAddr>>;

/// A fallback delay that never expires in a test.
const NEVER: Duration = Duration::from_secs(3_600);

/// A resolver whose lookups block until the test sends their results.
fn scripted(fallback_delay: Duration) -> (Arc<Resolver>, Sender<Reply>) {
    let (sender, replies) = channel::<Reply>();
    let replies = Mutex::new(replies);
    let lookup = move |_: &str| replies.lock().unwrap().recv().map_err(io::Error::other)?;
    (Resolver::new(fallback_delay, lookup), sender)
}

fn server() -> ServerAddress {
    ServerAddress::new("kafka", 9092)
}

fn at(host: u8, port: u16) -> Vec<SocketAddr> {
    vec![SocketAddr::from(([127, 0, 0, host], port))]
}

/// Waits until the latest lookup of the server has finished.
async fn finished(resolver: &Resolver) {
    let mut result = resolver.lock().hosts[server().host()].result.clone();
    result.wait_for(Option::is_some).await.unwrap();
}

#[tokio::test]
async fn result_of_a_slow_dns_lookup_is_cached_for_later_connection_attempts() {
    let (resolver, replies) = scripted(Duration::from_millis(1));
    for _ in 0..3 {
        let abandoned = timeout(Duration::ZERO, resolver.resolve(&server())).await;
        assert!(abandoned.is_err() && resolver.is_resolving(&server()));
    }
    assert_eq!(resolver.lock().threads, 1);
    for host in [1, 2] {
        replies.send(Ok(at(host, 0))).unwrap();
        finished(&resolver).await;
        // This attempt's own lookup hangs.
        assert_eq!(resolver.resolve(&server()).await.unwrap(), at(host, 9092));
        assert!(!resolver.is_resolving(&server()));
    }
}

#[tokio::test]
async fn dns_resolver_falls_back_to_cached_addresses_only_after_a_temporary_failure() {
    let (resolver, replies) = scripted(NEVER);
    let failure = || Err(io::Error::other("temporary failure"));
    for (reply, expected) in [
        (failure(), None),
        (Ok(at(1, 0)), Some(1)),
        (Ok(at(2, 0)), Some(2)),
        (failure(), Some(2)),
        (Err(io::ErrorKind::NotFound.into()), None),
        (failure(), None),
    ] {
        replies.send(reply).unwrap();
        let resolved = resolver.resolve(&server()).await.ok();
        assert_eq!(resolved, expected.map(|host| at(host, 9092)));
    }
}

#[tokio::test]
async fn prefetched_addresses_are_used_when_dns_hangs_later() {
    let (resolver, replies) = scripted(Duration::ZERO);
    replies.send(Ok(at(1, 0))).unwrap();
    resolver.prefetch(&server());
    finished(&resolver).await;
    assert_eq!(resolver.resolve(&server()).await.unwrap(), at(1, 9092));
}

#[tokio::test]
async fn resolver_threads_and_cached_hosts_are_bounded() {
    let (resolver, replies) = scripted(NEVER);
    let start = |number| resolver.start_lookup(&format!("host-{number}"));
    let hosts: Vec<Host> = (0..MAX_HOSTS)
        .map(|number| start(number).unwrap())
        .collect();
    assert_eq!(resolver.lock().threads, MAX_THREADS);
    assert!(start(MAX_HOSTS).is_err());
    // An IP address needs no lookup.
    let literal = ServerAddress::new("127.0.0.1", 1);
    assert_eq!(resolver.resolve(&literal).await.unwrap(), at(1, 1));

    drop(replies);
    for mut host in hosts {
        host.result.wait_for(Option::is_some).await.unwrap();
    }
    assert!(start(MAX_HOSTS).is_ok());
    assert_eq!(resolver.lock().hosts.len(), MAX_HOSTS);
    assert!(resolver.start_lookup(&"a".repeat(255)).is_err());
}

#[tokio::test(start_paused = true)]
async fn connect_timeout_during_name_resolution_is_reported_as_a_dns_timeout() {
    let server = ServerAddress::new("hung.invalid", 9092);
    let (_pending, result) = watch::channel(None);
    let host = Host {
        addresses: Vec::new(),
        result,
        started: Instant::now(),
        is_degraded: false,
    };
    RESOLVER.lock().hosts.insert(server.host().into(), host);
    let deadline = tokio::time::Instant::now() + Duration::from_secs(2);
    let (connector, options) = (TcpConnector::default(), ConnectionOptions::default());
    let opened = Connection::open(&connector, &server, options, deadline).await;
    let cause = opened.unwrap_err().cause;
    assert!(matches!(cause, Cause::ResolveTimeout { .. }) && cause.is_retriable());
    assert!(
        cause
            .to_string()
            .starts_with("DNS lookup timed out after 2 s")
    );
}
