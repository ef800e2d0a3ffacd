//! Gives the benchmark its own loopback interface and its own tmpfs.
//!
//! With the usual loopback MTU, one packet can fill Kafka's 64 KB receive buffers, which stalls a
//! connection for 200 ms. With logs on tmpfs, the emulated delay is the whole cost of an fsync.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;

use klamm_harness::java::Java;

use crate::Result;

const MARKER: &str = "KLAMM_BENCH_NAMESPACE";
const NETWORK: &str = "ip link set lo up mtu 1500";
const TMPFS: &str = "export TMPDIR=/dev/shm; mount -t tmpfs tmpfs $TMPDIR";

/// Restarts this program in new network and mount namespaces, unless it is already in them.
pub(super) fn enter(real_disk: bool) -> Result<()> {
    if env::var_os(MARKER).is_some() {
        return Ok(());
    }
    // Nothing can be downloaded from inside.
    Java::prepared();
    klamm_harness::python();
    let disk = if real_disk { "" } else { TMPFS };
    let error = Command::new("unshare")
        .args(["--map-root-user", "--net", "--mount", "sh", "-ec"])
        .arg(format!("{NETWORK}\n{disk}\nexec \"$0\" \"$@\""))
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .env("KLAMM", klamm_harness::binary())
        .env(MARKER, "1")
        .exec();
    Err(format!("failed to run unshare: {error}").into())
}
