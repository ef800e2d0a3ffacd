//! Puts the machine in the same state before each load: no dirty pages, and a full page cache, as
//! on a long-running server.
//!
//! A virtual machine returns free memory to its host, and the next process to use that memory pays
//! to fault it back in. With 1 KB records this costs as much as all the work of klamm's brokers,
//! and the amount depends on what ran before. Page cache memory is not returned.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;

use crate::Result;

const MEMINFO: &str = "/proc/meminfo";
/// Bytes per read.
const CHUNK: usize = 16 << 20;
/// At most `1 / FREE_SHARE` of the memory may remain free.
const FREE_SHARE: u64 = 8;
/// The file's size as a multiple of the memory size, so that the next read is never cached.
const TIMES: u64 = 4;

/// The machine that runs the benchmark.
#[derive(Debug)]
pub(crate) struct Machine {
    memory: u64,
    /// A sparse file with no disk blocks. Reading it fills the page cache.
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

    /// Flushes dirty pages and fills the page cache before a load.
    pub(crate) fn warm_up(&self) -> Result<()> {
        sync()?;
        self.fill()
    }

    /// Reads until little memory is free. If the file is cached elsewhere or evicted early, that
    /// never happens, so this stops after reading as many bytes as the machine has memory.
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

/// Flushes all dirty pages, so that a load does not pay for the previous one.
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
