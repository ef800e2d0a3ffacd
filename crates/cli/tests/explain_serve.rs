//! `klamm explain --serve` as a process.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::support::{Signal, finish, signal, start};

/// Incomplete request headers and unfinished uploads must not delay shutdown.
#[tokio::test]
async fn explain_http_server_exits_on_a_signal_while_slow_clients_are_connected() {
    for (name, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let mut child = start("explain --serve");
        let mut lines =
            BufReader::new(child.stdout.take().expect("stdout should be piped")).lines();
        let url = lines
            .next_line()
            .await
            .expect("failed to read klamm's stdout")
            .expect("explain --serve should print its URL");
        let address = url
            .strip_prefix("http://")
            .and_then(|url| url.strip_suffix('/'))
            .expect("URL should have the form http://ADDRESS/");
        let mut clients = Vec::new();
        for said in [
            String::new(),
            "GET / HT".to_owned(),
            format!("POST /decode.html HTTP/1.1\r\nhost: {address}\r\ncontent-length: 9\r\n\r\n00"),
        ] {
            let mut client = TcpStream::connect(address)
                .await
                .expect("failed to connect to the HTTP server");
            client
                .write_all(said.as_bytes())
                .await
                .expect("failed to send the partial HTTP request");
            clients.push(client);
        }
        // A response on this connection proves that the earlier ones were accepted.
        let mut client = TcpStream::connect(address)
            .await
            .expect("failed to connect to the HTTP server");
        let get = format!("GET / HTTP/1.1\r\nhost: {address}\r\n\r\n");
        client
            .write_all(get.as_bytes())
            .await
            .expect("failed to send the HTTP request");
        let mut answer = [0; 12];
        client
            .read_exact(&mut answer)
            .await
            .expect("failed to read the HTTP status line");
        assert_eq!(&answer, b"HTTP/1.1 200");
        signal(&child, name);
        let finished = finish(child).await;
        assert_eq!(finished.code, Some(code), "{finished}");
        assert_eq!(finished.stderr, "", "{finished}");
        drop(clients);
    }
}
