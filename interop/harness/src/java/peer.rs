use std::collections::VecDeque;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::Java;

/// The timeout of one call. The slowest calls are tools that wait for a dead broker.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(180);
/// Lines of the child's standard error that are kept for an error message.
const STDERR_LINES: usize = 40;

/// A JVM that runs Apache Kafka's code on request. It exits when this value is dropped, and when
/// this process dies, which closes its standard input.
#[derive(Debug)]
pub struct Peer {
    child: Child,
    stdin: BufWriter<ChildStdin>,
    responses: Receiver<String>,
    stderr: Arc<Mutex<VecDeque<String>>>,
}

/// The error of a call to the peer.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// Apache Kafka's code threw an exception.
    #[error("Apache Kafka threw {message} (at {at})")]
    Refused {
        /// The exception.
        message: String,
        /// The top of its stack trace.
        at: String,
    },
    /// The JVM has exited, or its response is missing or malformed.
    #[error("the Java helper failed ({cause}); its standard error ends with:\n{stderr}")]
    Broken {
        /// The observed failure.
        cause: String,
        /// The last lines of the JVM's standard error.
        stderr: String,
    },
}

impl Peer {
    /// Starts a peer. Its first call takes a second or two.
    ///
    /// # Panics
    /// If no JVM can be started.
    pub fn start() -> Self {
        let mut child = Java::prepared()
            .command(
                "klamm.interop.Peer",
                512,
                &["-Dklamm.producer.log.level=WARN"],
            )
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|e| panic!("cannot start java: {e}"));
        let stdin = BufWriter::new(child.stdin.take().expect("stdin is piped"));
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let errors = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let (sender, responses) = channel();
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        let stderr = Arc::new(Mutex::new(VecDeque::new()));
        let kept = Arc::clone(&stderr);
        thread::spawn(move || {
            for line in errors.lines().map_while(Result::ok) {
                let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
                if kept.len() == STDERR_LINES {
                    kept.pop_front();
                }
                kept.push_back(line);
            }
        });
        Self {
            child,
            stdin,
            responses,
            stderr,
        }
    }

    /// Calls `op` with the fields of `args`, a JSON object.
    pub fn call(&mut self, op: &str, mut args: Value) -> Result<Value, PeerError> {
        args["op"] = op.into();
        if let Err(e) = writeln!(self.stdin, "{args}").and_then(|()| self.stdin.flush()) {
            return Err(self.broken(format!("{op} could not be sent: {e}")));
        }
        let line = match self.responses.recv_timeout(RESPONSE_TIMEOUT) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => {
                // A late response would be mistaken for the response to the next call.
                let _ = self.child.kill();
                return Err(self.broken(format!("no response to {op} in {RESPONSE_TIMEOUT:?}")));
            }
            Err(RecvTimeoutError::Disconnected) => {
                let status = self.child.wait();
                return Err(self.broken(format!("it exited during {op}: {status:?}")));
            }
        };
        let mut response: Value = serde_json::from_str(&line)
            .map_err(|e| self.broken(format!("invalid response to {op}: {line:?}: {e}")))?;
        if let Some(error) = response.get("error") {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            return Err(PeerError::Refused {
                message: text(error),
                at: text(&response["at"]),
            });
        }
        Ok(response["ok"].take())
    }

    /// Runs a class of `org.apache.kafka.tools` inside the peer. Returns its exit status and
    /// output.
    pub fn tool(&mut self, tool: &str, args: &[&str]) -> Result<(i64, String), PeerError> {
        let response = self.call("tool", json!({ "tool": tool, "args": args }))?;
        let text = |name: &str| response[name].as_str().unwrap_or_default().to_owned();
        Ok((
            response["status"].as_i64().unwrap_or(-1),
            text("stdout") + &text("stderr"),
        ))
    }

    /// The last lines of the JVM's standard error, which include its producers' retries.
    pub fn stderr_tail(&self) -> String {
        let lines = self.stderr.lock().unwrap_or_else(PoisonError::into_inner);
        lines.iter().map(|line| format!("  {line}\n")).collect()
    }

    fn broken(&self, cause: String) -> PeerError {
        let stderr = self.stderr_tail();
        PeerError::Broken { cause, stderr }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
