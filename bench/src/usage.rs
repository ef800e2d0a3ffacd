//! The resource usage of a process or of the machine, from Linux's `/proc`.

use std::time::Duration;

use crate::Result;

/// Clock ticks per second in `/proc/PID/stat`; the same on every architecture.
const TICKS: u32 = 100;

/// The resident heap and stacks, in MiB. Mapped files do not count, because their share depends on
/// the size of the whole binary and on the page cache.
pub(crate) fn anonymous_mib(pid: u32) -> Result<f64> {
    let status = read(pid, "status")?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    Ok(kib.ok_or(format!("the status of process {pid} has no RssAnon"))? / 1024.0)
}

/// The user and system CPU time of all threads of a process.
pub(crate) fn cpu_time(pid: u32) -> Result<Duration> {
    /// The fields `utime` and `stime`, counted after the command's name.
    const USED: [usize; 2] = [11, 12];
    let stat = read(pid, "stat")?;
    // The command name is in parentheses and may itself contain parentheses.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let ticks = |at: usize| fields.get(at)?.parse::<u32>().ok();
    let ticks: Option<u32> = USED.iter().map(|at| ticks(*at)).sum();
    let ticks = ticks.ok_or(format!("the stat of process {pid} has no times"))?;
    Ok(Duration::from_secs(1) * ticks / TICKS)
}

/// The clock ticks of all cores since the machine started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineTicks {
    idle: u64,
    total: u64,
}

impl MachineTicks {
    pub(crate) fn read() -> Result<Self> {
        let stat = std::fs::read_to_string("/proc/stat")?;
        // The later fields are the time of guests, which the user time includes.
        let fields = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = fields.map_while(|it| it.parse().ok()).collect();
        let [_user, _nice, _system, idle, iowait, ..] = ticks[..] else {
            return Err("/proc/stat has no CPU times".into());
        };
        Ok(Self {
            idle: idle + iowait,
            total: ticks.iter().sum(),
        })
    }

    pub(crate) fn percent_busy_since(self, earlier: Self) -> f64 {
        let idle = self.idle.saturating_sub(earlier.idle) as f64;
        100.0 * (1.0 - idle / (self.total - earlier.total) as f64)
    }
}

fn read(pid: u32, file: &str) -> Result<String> {
    let path = format!("/proc/{pid}/{file}");
    Ok(std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_usage_of_this_process() {
        let pid = std::process::id();
        assert!(anonymous_mib(pid).is_ok_and(|mib| mib > 0.1));
        // Spins until at least one tick of CPU time is recorded.
        while cpu_time(pid).unwrap() == Duration::ZERO {}
        assert!(cpu_time(0).is_err());
    }
}
