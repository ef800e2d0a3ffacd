use std::task::{Context, Waker};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

#[tokio::test]
async fn connector_rotates_through_the_ip_addresses_of_a_host_until_one_responds() {
    let (_cancelled, a) = listen().await;
    let (closing, b) = listen().await;
    let (_hanging, c) = listen().await;
    let (healthy, d) = listen().await;
    let connector = TcpConnector::default();
    let connect = || connector.connect_any(vec![a, b, c, d]);

    drop(
        Box::pin(connect())
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop())),
    );

    let mut client = connect().await.unwrap();
    assert_eq!(client.stream.peer_addr().unwrap(), b);
    drop(closing.accept().await.unwrap());
    assert!(client.read_u8().await.is_err());
    drop(client);

    assert_eq!(connect().await.unwrap().stream.peer_addr().unwrap(), c);

    for _ in 0..2 {
        let mut client = connect().await.unwrap();
        assert_eq!(client.stream.peer_addr().unwrap(), d);
        healthy.accept().await.unwrap().0.write_u8(7).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 7);
    }

    drop(healthy);
    assert_eq!(connect().await.unwrap().stream.peer_addr().unwrap(), a);
}

#[tokio::test]
async fn connections_use_keepalive_and_nodelay() {
    let (_listener, address) = listen().await;
    let stream = TcpConnector::default().connect_one(address).await.unwrap();
    assert!(SockRef::from(&stream).keepalive().unwrap());
    assert!(stream.nodelay().unwrap());
}
