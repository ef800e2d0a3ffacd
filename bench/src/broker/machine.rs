//! What a load finds on the machine, whatever ran before: nothing that is still to be written, and
//! memory that is full of files, as that of a server is that has run for long.
//!
//! A virtual machine gives memory that is free back to its host. Whoever uses it again pays for that:
//! with records of 1 KB as much as klamm's brokers need for all of their own work, and how much of it
//! is paid depends on what was there before. Memory that files are in is not given back.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;

use crate::Result;

const MEMINFO: &str = "/proc/meminfo";
/// Read at once.
const CHUNK: usize = 16 << 20;
/// Of all memory, how much may be free.
const FREE_SHARE: u64 = 8;
/// How much longer than the memory the file is: what is read next is not there yet.
const TIMES: u64 = 4;

/// The machine that all of it runs on.
#[derive(Debug)]
pub(crate) struct Machine {
    memory: u64,
    /// A file without a block on the disk, whose bytes take memory when they are read.
    hole: File,
    position: Cell<u64>,
}

impl Machine {
    pub(crate) fn new() -> Result<Self> {
        let memory = meminfo("MemTotal")?;
        let hole = tempfile::tempfile()?;
        hole.set_len(memory * TIMES)?;
        Ok(Self {
            memory,
            hole,
            position: Cell::new(0),
        })
    }

    /// Makes it ready for a load.
    pub(crate) fn make_ready(&self) -> Result<()> {
        sync()?;
        self.fill()
    }

    /// Reads until little memory is free. Where that does not come about, since files are kept
    /// elsewhere or not for long, it ends after as much as there is memory.
    fn fill(&self) -> Result<()> {
        let mut chunk = vec![0; CHUNK];
        let mut read = 0;
        while read < self.memory && meminfo("MemFree")? > self.memory / FREE_SHARE {
            let position = self.position.get();
            let count = self.hole.read_at(&mut chunk, position)? as u64;
            read += count;
            let is_end = count == 0;
            self.position.set(if is_end { 0 } else { position + count });
        }
        Ok(())
    }
}

/// Until all that was written is on the disk, so that a load does not pay for the one before.
pub(crate) fn sync() -> Result<()> {
    let status = Command::new("sync").status();
    match status.map_err(|error| format!("sync: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("sync: {status}").into()),
    }
}

/// A row of `/proc/meminfo`, in bytes.
fn meminfo(name: &str) -> Result<u64> {
    let all = std::fs::read_to_string(MEMINFO).map_err(|error| format!("{MEMINFO}: {error}"))?;
    let kib = all.lines().find_map(|line| {
        let rest = line.strip_prefix(name)?.strip_prefix(':')?;
        rest.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    });
    kib.map(|kib| kib * 1024)
        .ok_or_else(|| format!("{MEMINFO}: no {name}").into())
}
