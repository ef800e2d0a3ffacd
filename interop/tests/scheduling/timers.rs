//! Stands in for systemd, which repeats the commands of the shipped units, and for the node
//! exporter, which serves the check's metrics and the election's state.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use klamm_harness::{Cluster, Process, binary};

use crate::scale::{MINUTE, read_scaled};

/// Both timers. They stop on drop.
pub(crate) struct Timers {
    election: Arc<Unit>,
    exporter_port: u16,
    is_stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// What systemd knows about a unit.
#[derive(Default)]
struct Unit {
    /// A unit is not in this state while it runs.
    is_failed: AtomicBool,
    /// Whether each run has succeeded.
    runs: Mutex<Vec<bool>>,
}

impl Timers {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let (election, is_stopping) = (Arc::<Unit>::default(), Arc::<AtomicBool>::default());
        let units = [
            ("klamm-check", Arc::default()),
            ("klamm-elect", election.clone()),
        ];
        let threads = units.map(|(name, unit)| {
            let (mut command, is_stopping) = (exec_start(name, cluster), is_stopping.clone());
            thread::spawn(move || {
                while !is_stopping.load(Ordering::Relaxed) {
                    unit.run(name, &mut command);
                    thread::sleep(MINUTE);
                }
            })
        });

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let exporter_port = listener.local_addr().unwrap().port();
        let (textfile, exported) = (textfile(cluster), election.clone());
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                // Prometheus repeats a scrape that has failed.
                let _ = export(connection, &textfile, &exported);
            }
        });
        Self {
            election,
            exporter_port,
            is_stopping,
            threads: threads.into(),
        }
    }

    pub(crate) fn exporter_port(&self) -> u16 {
        self.exporter_port
    }

    /// Returns whether each election so far has succeeded.
    pub(crate) fn elections(&self) -> Vec<bool> {
        self.election.runs.lock().unwrap().clone()
    }
}

impl Drop for Timers {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Unit {
    fn run(&self, name: &str, command: &mut Command) {
        self.is_failed.store(false, Ordering::Relaxed);
        let output = command.output().unwrap();
        let is_ok = output.status.success();
        if !is_ok {
            let stderr = String::from_utf8_lossy(&output.stderr);
            println!("{name} failed:\n{stderr}");
        }
        self.is_failed.store(!is_ok, Ordering::Relaxed);
        self.runs.lock().unwrap().push(is_ok);
    }
}

/// Returns the command of a unit, with the unit's own environment.
fn exec_start(name: &str, cluster: &Cluster) -> Command {
    let unit = read_scaled(&format!("release/{name}.service"))
        .replace("\\\n", " ")
        .replace("$$", "$")
        .replace("/usr/local/bin/klamm", binary().to_str().unwrap())
        .replace("/var/lib/klamm-elect", cluster.dir().to_str().unwrap());
    let values = |key| unit.lines().filter_map(move |line| line.strip_prefix(key));
    let mut command = Process::command("sh");
    command
        .args(["-c", values("ExecStart=").next().unwrap()])
        .envs(values("Environment=").filter_map(|it| it.split_once('=')))
        .env("KLAMM_BOOTSTRAP_SERVER", cluster.bootstrap())
        .env("TEXTFILE", textfile(cluster));
    command
}

fn textfile(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("klamm.prom")
}

fn export(mut connection: TcpStream, textfile: &Path, election: &Unit) -> io::Result<()> {
    for line in BufReader::new(&connection).lines() {
        if line?.is_empty() {
            break;
        }
    }
    let check = fs::read_to_string(textfile).unwrap_or_default();
    let series = r#"node_systemd_unit_state{name="klamm-elect.service",state="failed"}"#;
    let is_failed = u8::from(election.is_failed.load(Ordering::Relaxed));
    let head = "HTTP/1.0 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n\r\n";
    connection.write_all(format!("{head}{check}{series} {is_failed}\n").as_bytes())
}
