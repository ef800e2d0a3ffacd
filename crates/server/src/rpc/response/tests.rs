use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket};

use super::*;

/// The result of a `sendfile` call.
#[derive(Clone, Copy, Debug)]
enum Attempt {
    /// Sends up to this many bytes.
    Sends(usize),
    Fails(io::ErrorKind),
    Eof,
}

/// A region whose `sendfile` calls follow a script and succeed afterwards.
#[derive(Debug)]
struct Scripted {
    bytes: Bytes,
    attempts: Mutex<VecDeque<Attempt>>,
    can_be_read: bool,
}

impl FileRegion for Scripted {
    fn len(&self) -> usize {
        self.bytes.len()
    }

    fn send(&self, socket: BorrowedFd<'_>, from: usize) -> io::Result<usize> {
        let attempt = self.attempts.lock().unwrap().pop_front();
        match attempt.unwrap_or(Attempt::Sends(usize::MAX)) {
            Attempt::Sends(max) => {
                let rest = &self.bytes[from..];
                Ok(rustix::io::write(socket, &rest[..rest.len().min(max)])?)
            }
            Attempt::Fails(kind) => Err(kind.into()),
            Attempt::Eof => Ok(0),
        }
    }

    fn read(&self, from: usize, max: usize) -> ChunkFuture {
        Box::pin(std::future::ready(match self.can_be_read {
            true => Ok(self.bytes.slice(from..(from + max).min(self.len()))),
            false => Err(io::ErrorKind::Other.into()),
        }))
    }
}

fn region(len: usize, attempts: &[Attempt]) -> Scripted {
    Scripted {
        bytes: (0..len).map(|at| (at / 3) as u8).collect(),
        attempts: Mutex::new(attempts.iter().copied().collect()),
        can_be_read: true,
    }
}

fn segments(bytes: &'static [u8]) -> Segments {
    let segments = Segments::write(|mut writer| {
        writer.raw(bytes);
        writer
    });
    segments.unwrap()
}

/// Returns a response and its expected bytes. The first two regions are adjacent.
fn response(regions: Vec<Scripted>) -> (Response, Vec<u8>) {
    let mut gaps = Vec::new();
    let mut whole = Vec::new();
    for (index, region) in regions.iter().enumerate() {
        let before: &[u8] = if index == 1 { b"" } else { b"before" };
        gaps.push((segments(before), region.len()));
        whole.extend_from_slice(before);
        whole.extend_from_slice(&region.bytes);
    }
    let last = segments(b"after");
    whole.extend_from_slice(b"after");
    let boxed = |region| Box::new(region) as Box<dyn FileRegion>;
    let regions = regions.into_iter().map(boxed).collect();
    (
        Response::with_regions(Gapped { gaps, last }, regions),
        whole,
    )
}

/// Writes a response to a socket and returns what the peer received.
async fn written(response: Response) -> (Result<(), WriteError>, Vec<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connecting = TcpStream::connect(listener.local_addr().unwrap());
    let (connected, accepted) = tokio::join!(connecting, listener.accept());
    let mut from = connected.unwrap();
    let (_read, to) = accepted.unwrap().0.into_split();
    let mut to = WriteTimeout::new(to, None);
    let write = async move {
        let written = response.write(&mut to).await;
        drop(to);
        written
    };
    let mut got = Vec::new();
    let (written, read) = tokio::join!(write, from.read_to_end(&mut got));
    read.unwrap();
    (written, got)
}

#[tokio::test]
async fn zero_copy_response_is_sent_intact_despite_partial_or_failed_sendfile_calls() {
    use Attempt::{Fails, Sends};
    let long = 5 << 20;
    let scripts: [&[Attempt]; 4] = [
        &[],
        &[Sends(1), Sends(70_000), Fails(io::ErrorKind::Interrupted)],
        // A failed `sendfile` falls back to reading.
        &[
            Fails(io::ErrorKind::InvalidInput),
            Sends(10),
            Fails(io::ErrorKind::Other),
        ],
        &[Fails(io::ErrorKind::Unsupported); 100],
    ];
    for attempts in scripts {
        let regions = vec![
            region(long, attempts),
            region(1, attempts),
            region(100_000, attempts),
        ];
        let (response, whole) = response(regions);
        let (written, got) = written(response).await;
        written.unwrap();
        assert!(
            got == whole,
            "wrong response bytes after sendfile results {attempts:?}"
        );
    }
}

#[tokio::test]
async fn zero_copy_response_is_aborted_if_its_file_is_truncated() {
    let sent = 1000;
    let cut = region(5000, &[Attempt::Sends(sent), Attempt::Eof]);
    let (response, whole) = response(vec![cut, region(10, &[])]);
    let (written, got) = written(response).await;
    let Err(WriteError::Unreadable(error)) = written else {
        panic!("expected a file read error, got {written:?}");
    };
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    assert_eq!(got, whole[..b"before".len() + sent]);
}

#[tokio::test]
async fn zero_copy_response_is_aborted_if_its_file_cannot_be_read() {
    let sent = 1000;
    let fails = Attempt::Fails(io::ErrorKind::Other);
    let mut lost = region(5000, &[Attempt::Sends(sent), fails]);
    lost.can_be_read = false;
    let (response, whole) = response(vec![region(10, &[]), lost]);
    let (written, got) = written(response).await;
    assert!(
        matches!(written, Err(WriteError::Unreadable(_))),
        "expected a file read error, got {written:?}"
    );
    assert_eq!(got, whole[..b"before".len() + 10 + sent]);
}

/// Covers both `sendfile` and the fallback.
#[tokio::test(start_paused = true)]
async fn response_write_times_out_when_the_client_stops_reading() {
    let scripts: [&[Attempt]; 2] = [&[], &[Attempt::Fails(io::ErrorKind::Unsupported); 1000]];
    for attempts in scripts {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let reader = TcpSocket::new_v4().unwrap();
        reader.set_recv_buffer_size(64 * 1024).unwrap();
        let connecting = reader.connect(listener.local_addr().unwrap());
        let (connected, accepted) = tokio::join!(connecting, listener.accept());
        let _reader = connected.unwrap();
        let (_read, to) = accepted.unwrap().0.into_split();
        let mut to = WriteTimeout::new(to, Some(Duration::from_secs(600)));
        let mut long = region(0, attempts);
        long.bytes = vec![0; 16 << 20].into();
        let (response, _) = response(vec![long]);
        let written = response.write(&mut to).await;
        assert!(
            matches!(written, Err(WriteError::Idle)),
            "expected a write timeout, got {written:?}"
        );
    }
}

#[test]
#[should_panic(expected = "each region must match the length of its gap")]
fn building_a_zero_copy_response_panics_if_a_file_region_has_the_wrong_length() {
    let gaps = vec![(segments(b"before"), 11)];
    let last = segments(b"after");
    Response::with_regions(Gapped { gaps, last }, vec![Box::new(region(10, &[]))]);
}

#[tokio::test]
async fn non_tcp_transport_does_not_use_sendfile() {
    let (response, whole) = response(vec![region(2 * CHUNK_BYTES + 1, &[Attempt::Eof])]);
    let (mut client, server) = tokio::io::duplex(whole.len());
    let mut sink = WriteTimeout::new(tokio::io::split(server).1, None);
    response.write(&mut sink).await.unwrap();
    drop(sink);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert!(received == whole);
}
