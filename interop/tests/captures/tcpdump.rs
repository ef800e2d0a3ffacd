use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use klamm_harness::poll;

use crate::pcap::Pcap;

/// Long enough for any machine.
const DEADLINE: Duration = Duration::from_secs(60);
/// The client id of a final marker request. Once it is in the file, so is all earlier traffic.
const LAST: &str = "end-of-the-session";

/// A running tcpdump. It is killed when this is dropped.
pub(crate) struct Tcpdump {
    child: Child,
    file: PathBuf,
    port: u16,
}

impl Tcpdump {
    /// Captures the traffic to and from a local port.
    pub(crate) fn start(file: &Path, port: u16) -> Self {
        let mut child = Command::new("tcpdump")
            // Write each packet immediately.
            .args(["-i", "lo", "-U", "--immediate-mode", "-Z", "root", "-w"])
            .arg(file)
            .args(["tcp", "port", &port.to_string()])
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| {
                panic!("failed to start tcpdump ({error}): install Debian's package tcpdump")
            });
        let mut lines = BufReader::new(child.stderr.take().unwrap());
        let mut stderr = String::new();
        while !stderr.contains("listening on") {
            let read = lines.read_line(&mut stderr).unwrap();
            assert!(
                read > 0,
                "tcpdump may not capture on lo: run this suite as root, or give tcpdump the \
                 capabilities CAP_NET_RAW and CAP_NET_ADMIN. Its output: {stderr}"
            );
        }
        // Keep draining its later output.
        std::thread::spawn(move || std::io::copy(&mut lines, &mut std::io::sink()));
        Self {
            child,
            file: file.to_owned(),
            port,
        }
    }

    /// Stops the capture once all traffic so far is in the file.
    pub(crate) fn stop(self) {
        // ApiVersions v0. The response is read so that the connection closes gracefully.
        let mut request = vec![0, 18, 0, 0, 0, 0, 0, 1];
        request.extend((LAST.len() as u16).to_be_bytes());
        request.extend(LAST.as_bytes());
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream
            .write_all(&(request.len() as u32).to_be_bytes())
            .unwrap();
        stream.write_all(&request).unwrap();
        let mut size = [0; 4];
        stream.read_exact(&mut size).unwrap();
        let mut response = vec![0; u32::from_be_bytes(size) as usize];
        stream.read_exact(&mut response).unwrap();
        // The response follows the request at once.
        let has_all = poll(DEADLINE).until_blocking("the last packet", || {
            let bytes = std::fs::read(&self.file).unwrap();
            bytes
                .windows(response.len())
                .any(|window| window == response)
                && bytes
                    .windows(LAST.len())
                    .any(|window| window == LAST.as_bytes())
        });
        assert!(
            has_all.is_ok(),
            "tcpdump has not written all packets after {DEADLINE:?}"
        );
        let file = self.file.clone();
        drop(self);
        let capture = Pcap::parse(&std::fs::read(&file).unwrap());
        let capture = capture.without_older_connections();
        std::fs::write(&file, capture.bytes()).unwrap();
    }
}

impl Drop for Tcpdump {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
