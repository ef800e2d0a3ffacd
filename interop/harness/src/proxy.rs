mod frames;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

use klamm_protocol::ApiKey;

use frames::FrameScanner;

/// A TCP proxy on 127.0.0.1 whose connections a test can close or stall.
///
/// Dropping it stops the proxy and closes its connections.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    target: u16,
    is_over: AtomicBool,
    connections: Mutex<Connections>,
    /// Notified when connections may resume or have been closed.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Connections {
    state: State,
    /// The total number of connections so far.
    count: usize,
    /// The total number of requests so far.
    requests: usize,
    open: BTreeMap<usize, [TcpStream; 2]>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    Stalled,
    StalledApi(ApiKey),
    Closed,
}

impl Proxy {
    /// Starts listening, and forwards each connection to the port `target` of 127.0.0.1.
    pub(crate) fn start(target: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let listener = listener.expect("127.0.0.1 has a free port");
        let address = listener.local_addr().expect("the listener is bound");
        let shared = Arc::new(Shared {
            target,
            is_over: AtomicBool::new(false),
            connections: Mutex::default(),
            changed: Condvar::new(),
        });
        let accepting = Arc::clone(&shared);
        thread::spawn(move || {
            for stream in listener.incoming() {
                if accepting.is_over.load(Ordering::Acquire) {
                    return;
                }
                if let Ok(stream) = stream {
                    // If the target is unreachable, the client sees its connection close.
                    let _ = accepting.connect(stream);
                }
            }
        });
        Self {
            port: address.port(),
            shared,
        }
    }

    /// Returns the port of 127.0.0.1 on which the proxy listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the number of open connections, and the total number so far.
    pub fn connections(&self) -> (usize, usize) {
        let connections = self.shared.connections();
        (connections.open.len(), connections.count)
    }

    /// Returns the total number of plaintext Kafka requests so far.
    pub fn requests(&self) -> usize {
        self.shared.connections().requests
    }

    /// Closes all current connections. New connections are still accepted.
    pub fn cut(&self) {
        self.shared.connections().cut();
        self.shared.changed.notify_all();
    }

    /// Closes all current connections, and closes each new one immediately.
    pub fn close(&self) {
        self.set(State::Closed);
        self.cut();
    }

    /// Stops forwarding data and disconnects in both directions. New connections are still
    /// accepted.
    pub fn stall(&self) {
        self.set(State::Stalled);
    }

    /// Stalls each connection at its next request of this API. Other connections are unaffected.
    pub fn stall_api(&self, api: ApiKey) {
        self.set(State::StalledApi(api));
    }

    /// Resumes forwarding, including the data that was stalled.
    pub fn open(&self) {
        self.set(State::Open);
    }

    fn set(&self, state: State) {
        self.shared.connections().state = state;
        self.shared.changed.notify_all();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Release);
        self.close();
        // Wakes the accept thread, which checks the flag after each connection.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

impl Connections {
    fn cut(&mut self) {
        for streams in std::mem::take(&mut self.open).into_values() {
            shut_down(&streams);
        }
    }
}

impl Shared {
    fn connect(self: &Arc<Self>, client: TcpStream) -> io::Result<()> {
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, self.target))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ways = [
            (
                client.try_clone()?,
                server.try_clone()?,
                Some(FrameScanner::default()),
            ),
            (server.try_clone()?, client.try_clone()?, None),
        ];
        let number = {
            let mut connections = self.connections();
            // Checked under the lock, so that no accepted connection survives `close`.
            if connections.state == State::Closed {
                return Ok(());
            }
            connections.count += 1;
            let number = connections.count;
            connections.open.insert(number, [client, server]);
            number
        };
        for (from, to, scanner) in ways {
            let shared = Arc::clone(self);
            thread::spawn(move || {
                let _ = shared.forward_data(number, &from, &to, scanner);
                // Kafka does not use half-closed connections.
                shut_down(&[from, to]);
                shared.connections().open.remove(&number);
                shared.changed.notify_all();
            });
        }
        Ok(())
    }

    /// Forwards data in one direction until the connection closes.
    fn forward_data(
        &self,
        number: usize,
        mut from: &TcpStream,
        mut to: &TcpStream,
        mut scanner: Option<FrameScanner>,
    ) -> io::Result<()> {
        let mut bytes = vec![0; 64 << 10];
        loop {
            let len = from.read(&mut bytes)?;
            let apis = scanner.as_mut().map(|it| it.scan(&bytes[..len]));
            let apis = apis.unwrap_or_default();
            self.connections().requests += apis.len();
            if !self.wait_until_open(number, &apis) || len == 0 {
                return Ok(());
            }
            to.write_all(&bytes[..len])?;
        }
    }

    /// Waits while the proxy is stalled. Returns false if this connection was closed.
    fn wait_until_open(&self, number: usize, apis: &[ApiKey]) -> bool {
        let waits = |connections: &mut Connections| {
            let is_stalled = match connections.state {
                State::Open | State::Closed => false,
                State::Stalled => true,
                State::StalledApi(api) => apis.contains(&api),
            };
            is_stalled && connections.open.contains_key(&number)
        };
        let connections = self.changed.wait_while(self.connections(), waits);
        let connections = connections.unwrap_or_else(PoisonError::into_inner);
        connections.open.contains_key(&number)
    }

    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn shut_down(streams: &[TcpStream; 2]) {
    for stream in streams {
        let _ = stream.shutdown(Shutdown::Both);
    }
}

#[cfg(test)]
mod tests;
