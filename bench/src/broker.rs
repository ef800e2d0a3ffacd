//! Checks the memory of `klamm up`: when idle, and with many partitions after a load.

use std::process::Stdio;
use std::time::Duration;

use klamm_harness::Up;
use klamm_harness::java::Java;
use tokio::time::sleep;

use crate::{Report, Result, Samples, Target, Unit, connect, topics, usage};

// Both limits are about twice the usual result.
const MAX_IDLE_MIB: f64 = 8.0;
const MAX_LOADED_MIB: f64 = 32.0;
/// The number of records and their size in bytes.
const LOADS: [(usize, usize); 2] = [(300_000, 100), (60_000, 1_000)];
const TOPIC: &str = "load";
const LOADED_PARTITIONS: usize = 6;
const IDLE_PARTITIONS: usize = 1_000;
/// The time for the brokers to open the new replicas and start fetching.
const SETTLE: Duration = Duration::from_secs(8);

pub(crate) fn run(report: &mut Report) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("data");
    let mut up = Up::start(klamm_harness::binary(), &["--dir", &data.to_string_lossy()]);
    let result = crate::runtime()?.block_on(measure(&up, report));
    // A graceful shutdown would flush thousands of logs that are about to be deleted.
    up.kill();
    result
}

async fn measure(up: &Up, report: &mut Report) -> Result<()> {
    let memory = || usage::anonymous_mib(up.process_id()).map(Samples::of_klamm);
    report.add(memory()?.row(
        "anonymous memory, idle",
        Unit::MiB,
        Target::most(MAX_IDLE_MIB),
    ));

    let client = connect(up.bootstrap.split(',').next().unwrap_or_default()).await?;
    for (records, bytes) in LOADS {
        topics::create(&client, TOPIC, LOADED_PARTITIONS).await?;
        let size = format!("--num-records {records} --record-size {bytes} --throughput -1");
        let output = run_tool(up, "ProducerPerformance", &size)?;
        if !output.contains(&format!("{records} records sent")) {
            return Err(format!("failed to produce {records} records: {output}").into());
        }
        let count = format!(
            "--partition 0 --offset earliest --max-messages {}",
            records / 10
        );
        run_tool(up, "consumer.ConsoleConsumer", &count)?;
        topics::delete(&client, TOPIC).await?;
    }
    topics::create(&client, "idle", IDLE_PARTITIONS).await?;
    sleep(SETTLE).await;
    let name = format!("anonymous memory with {IDLE_PARTITIONS} partitions, after the load");
    report.add(memory()?.row(name, Unit::MiB, Target::most(MAX_LOADED_MIB)));
    Ok(())
}

/// Runs one of Apache Kafka's tools on the topic, and returns its standard output.
fn run_tool(up: &Up, tool: &str, arguments: &str) -> Result<String> {
    let class = format!("org.apache.kafka.tools.{tool}");
    let output = Java::prepared()
        .command_with_script_options(&class, &["-Xmx512M"])
        .args(["--bootstrap-server", &up.bootstrap, "--topic", TOPIC])
        .args(arguments.split(' '))
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("{tool} failed with {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
