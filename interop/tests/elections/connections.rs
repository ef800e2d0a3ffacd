//! The errors that a user sees when no cluster responds. These tests do not need Apache Kafka.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use expect_test::expect;

use crate::Context;
use crate::klamm::klamm;
use crate::wire::same;

/// The output of both commands against the server at an address.
fn shown(address: SocketAddr, timeout: &str) -> String {
    let commands = [
        "elect --election-type preferred --all-topic-partitions",
        "leaders",
    ];
    same(commands.map(|command| {
        klamm(&format!(
            "{command} --bootstrap-server {address} --timeout {timeout}"
        ))
        .shown()
    }))
}

/// The output of both commands against a server that handles every connection the same way.
fn against(timeout: &str, serve: impl Fn(TcpStream) + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let serve = serve.clone();
            thread::spawn(move || serve(stream));
        }
    });
    shown(address, timeout)
}

/// Reads all of one client write: closing with unread bytes resets a connection.
fn read_request(stream: &mut TcpStream) {
    let _ = stream.read(&mut [0; 4096]);
}

pub(crate) fn no_listener(_: &mut Context) {
    // A port that was free a moment ago.
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    expect![[r#"
        --- errors
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: connection refused; check the address, and that a Kafka server listens there
        --- exit status 1
    "#]].assert_eq(&shown(address, "2s"));
}

pub(crate) fn closes(_: &mut Context) {
    let text = against("2s", |mut stream| read_request(&mut stream));
    expect![[r#"
        --- errors
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: the server closed the connection while ApiVersions (18) version 0 was in flight; check the port, security.protocol and the server's log
        --- exit status 1
    "#]].assert_eq(&text);
}

pub(crate) fn garbage(_: &mut Context) {
    let responding_with = |bytes: &'static [u8]| {
        against("2s", move |mut stream| {
            read_request(&mut stream);
            let _ = stream.write_all(bytes);
            read_request(&mut stream);
        })
    };
    let http = responding_with(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
    expect![[r#"
        --- errors
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: this is an HTTP server, not a Kafka server; check the port
        --- exit status 1
    "#]]
    .assert_eq(&http);
    let oversized_length = responding_with(b"\x7f\xff\xff\xff\xde\xad\xbe\xef");
    expect![[r#"
        --- errors
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: the server sent a frame of 2147483647 bytes, over the limit of 104857600; it may not be a Kafka server: check the address
        --- exit status 1
    "#]].assert_eq(&oversized_length);
    let wrong_correlation_id = responding_with(b"\0\0\0\x0a\x11\x22\x33\x44\0\0\0\0\0\0");
    expect![[r#"
        --- errors
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: received correlation ID 287454020, expected 0; this may not be a Kafka server, or a proxy reorders responses: check the address
        --- exit status 1
    "#]].assert_eq(&wrong_correlation_id);
}

pub(crate) fn deadline(_: &mut Context) {
    let start = Instant::now();
    let text = against("1s", |mut stream| {
        // The server reads everything and never responds.
        let _ = stream.read_to_end(&mut Vec::new());
    });
    expect![[r#"
        --- errors
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: no response to ApiVersions (18) version 5 within TIME; the server may be overloaded, or not a Kafka server
        --- exit status 1
    "#]].assert_eq(&text);
    let took = start.elapsed();
    // Two commands take a second each, and a busy machine is slow to start them.
    assert!(
        took >= Duration::from_secs(2) && took < Duration::from_secs(12),
        "{took:?}"
    );
}
