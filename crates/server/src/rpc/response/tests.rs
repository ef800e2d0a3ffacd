use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket};

use super::*;

/// What comes of an attempt to send from the file.
#[derive(Clone, Copy, Debug)]
enum Attempt {
    /// So many bytes go, if the socket takes them.
    Sends(usize),
    Fails(io::ErrorKind),
    /// The file ends there.
    Ends,
}

/// Bytes that are sent as a script says. What comes after it goes well.
#[derive(Debug)]
struct Scripted {
    bytes: Bytes,
    attempts: Mutex<VecDeque<Attempt>>,
    can_be_read: bool,
}

impl Run for Scripted {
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
            Attempt::Ends => Ok(0),
        }
    }

    fn read(&self, from: usize, max: usize) -> io::Result<Bytes> {
        match self.can_be_read {
            true => Ok(self.bytes.slice(from..(from + max).min(self.len()))),
            false => Err(io::ErrorKind::Other.into()),
        }
    }
}

fn run(len: usize, attempts: &[Attempt]) -> Scripted {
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

/// An answer with runs, and its bytes. There is nothing before the second run.
fn answer(runs: Vec<Scripted>) -> (Answer, Vec<u8>) {
    let mut gaps = Vec::new();
    let mut whole = Vec::new();
    for (place, run) in runs.iter().enumerate() {
        let before: &[u8] = if place == 1 { b"" } else { b"before" };
        gaps.push((segments(before), run.len()));
        whole.extend_from_slice(before);
        whole.extend_from_slice(&run.bytes);
    }
    let last = segments(b"after");
    whole.extend_from_slice(b"after");
    let boxed = |run| Box::new(run) as Box<dyn Run>;
    let runs = runs.into_iter().map(boxed).collect();
    (Answer::filled(Gapped { gaps, last }, runs), whole)
}

/// Writes an answer to a socket, and what came out of it.
async fn written(answer: Answer) -> (Result<(), Unwritten>, Vec<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connecting = TcpStream::connect(listener.local_addr().unwrap());
    let (connected, accepted) = tokio::join!(connecting, listener.accept());
    let mut from = connected.unwrap();
    let (_read, to) = accepted.unwrap().0.into_split();
    let mut to = Patient::new(to, None);
    let write = async move {
        let written = answer.write(&mut to).await;
        drop(to);
        written
    };
    let mut got = Vec::new();
    let (written, read) = tokio::join!(write, from.read_to_end(&mut got));
    read.unwrap();
    (written, got)
}

#[tokio::test]
async fn runs_come_where_they_belong_however_they_are_sent() {
    use Attempt::{Fails, Sends};
    let long = 5 << 20;
    let scripts: [&[Attempt]; 4] = [
        &[],
        &[Sends(1), Sends(70_000), Fails(io::ErrorKind::Interrupted)],
        // What the system does not send is read.
        &[
            Fails(io::ErrorKind::InvalidInput),
            Sends(10),
            Fails(io::ErrorKind::Other),
        ],
        &[Fails(io::ErrorKind::Unsupported); 100],
    ];
    for attempts in scripts {
        let runs = vec![
            run(long, attempts),
            run(1, attempts),
            run(100_000, attempts),
        ];
        let (answer, whole) = answer(runs);
        let (written, got) = written(answer).await;
        written.unwrap();
        assert!(got == whole, "{attempts:?}");
    }
}

#[tokio::test]
async fn a_run_that_ends_early_ends_the_answer() {
    let sent = 1000;
    let cut = run(5000, &[Attempt::Sends(sent), Attempt::Ends]);
    let (answer, whole) = answer(vec![cut, run(10, &[])]);
    let (written, got) = written(answer).await;
    let Err(Unwritten::Unreadable(error)) = written else {
        panic!("{written:?}");
    };
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    assert_eq!(got, whole[..b"before".len() + sent]);
}

#[tokio::test]
async fn a_run_that_cannot_be_read_ends_the_answer() {
    let sent = 1000;
    let fails = Attempt::Fails(io::ErrorKind::Other);
    let mut lost = run(5000, &[Attempt::Sends(sent), fails]);
    lost.can_be_read = false;
    let (answer, whole) = answer(vec![run(10, &[]), lost]);
    let (written, got) = written(answer).await;
    assert!(
        matches!(written, Err(Unwritten::Unreadable(_))),
        "{written:?}"
    );
    assert_eq!(got, whole[..b"before".len() + 10 + sent]);
}

/// As each run is the system's to send, and as it is read first.
#[tokio::test(start_paused = true)]
async fn a_reader_that_takes_nothing_ends_the_answer() {
    let scripts: [&[Attempt]; 2] = [&[], &[Attempt::Fails(io::ErrorKind::Unsupported); 1000]];
    for attempts in scripts {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let reader = TcpSocket::new_v4().unwrap();
        reader.set_recv_buffer_size(64 * 1024).unwrap();
        let connecting = reader.connect(listener.local_addr().unwrap());
        let (connected, accepted) = tokio::join!(connecting, listener.accept());
        let _reader = connected.unwrap();
        let (_read, to) = accepted.unwrap().0.into_split();
        let mut to = Patient::new(to, Some(Duration::from_secs(600)));
        let mut long = run(0, attempts);
        long.bytes = vec![0; 16 << 20].into();
        let (answer, _) = answer(vec![long]);
        let written = answer.write(&mut to).await;
        assert!(matches!(written, Err(Unwritten::Idle)), "{written:?}");
    }
}

#[test]
#[should_panic(expected = "a gap is as long as what comes there")]
fn a_gap_takes_no_other_run() {
    let gaps = vec![(segments(b"before"), 11)];
    let last = segments(b"after");
    Answer::filled(Gapped { gaps, last }, vec![Box::new(run(10, &[]))]);
}

#[tokio::test]
async fn other_transports_do_not_use_sendfile() {
    let (answer, whole) = answer(vec![run(2 * READ_BYTES + 1, &[Attempt::Ends])]);
    let (mut client, server) = tokio::io::duplex(whole.len());
    let mut sink = Patient::new(tokio::io::split(server).1, None);
    answer.write(&mut sink).await.unwrap();
    drop(sink);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert!(received == whole);
}
