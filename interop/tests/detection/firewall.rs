//! A loopback proxy that rejects probes and forwards all other connections. Every node has the same
//! IP address here, so it recognizes a probe by its client id.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use klamm_harness::Nodes;

static REJECTIONS: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn rejections() -> usize {
    REJECTIONS.load(Ordering::Relaxed)
}

/// Puts a firewall in front of every advertised listener of a broker, from its next start.
pub(crate) fn install(nodes: &Nodes, broker: u32) {
    let path = nodes.config_file(broker);
    let config = std::fs::read_to_string(path).unwrap();
    let advertised = config
        .lines()
        .find_map(|line| line.strip_prefix("advertised.listeners="));
    let guarded = advertised.unwrap().split(',').map(|listener| {
        let (prefix, port) = listener.rsplit_once(':').unwrap();
        format!("{prefix}:{}", start(port.parse().unwrap()))
    });
    nodes.set_property(
        broker,
        "advertised.listeners",
        &Vec::from_iter(guarded).join(","),
    );
}

fn start(target: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || filter(&client, target));
        }
    });
    port
}

fn filter(mut client: &TcpStream, target: u16) -> io::Result<()> {
    let mut len = [0; 4];
    client.read_exact(&mut len)?;
    let mut request = len.to_vec();
    client
        .take(u32::from_be_bytes(len).into())
        .read_to_end(&mut request)?;
    if request.ends_with(b"klamm-probe") {
        REJECTIONS.fetch_add(1, Ordering::Relaxed);
        return Ok(());
    }
    let mut server = &TcpStream::connect(("127.0.0.1", target))?;
    server.write_all(&request)?;
    thread::scope(|scope| {
        for (mut from, mut to) in [(client, server), (server, client)] {
            scope.spawn(move || {
                let _ = io::copy(&mut from, &mut to);
                to.shutdown(Shutdown::Both)
            });
        }
    });
    Ok(())
}
