//! Drains one of three Apache Kafka brokers, alternately with klamm and with Apache's two tools.
//!
//! Both are timed as whole processes. klamm's time includes planning, saving the plan, and waiting
//! until all brokers report the result. Apache's tools receive ready-made JSON files with the same
//! changes, and return when the controller has responded.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use klamm_harness::Spec;
use klamm_harness::java::Java;
use klamm_plan::Plan;
use serde_json::json;

use super::{Options, assignment};
use crate::{Report, Result, Samples, Target, Unit};

const TOPIC: &str = "drained";

pub(crate) fn compare(options: &Options, report: &mut Report) -> Result<()> {
    let cluster = Spec::combined(3).heap_mib(512).start();
    let replicas: Vec<&[i32]> = [&[1, 2, 3][..], &[1, 3, 2]]
        .into_iter()
        .cycle()
        .take(options.leaders.get())
        .collect();
    // The marker comes first: a broker sees no new topic while it creates the large topic's logs.
    cluster.create_topic("marker", &[&[1, 2, 3]], &[]);
    cluster.create_topic(TOPIC, &replicas, &[]);

    let run = |mut command: Command, arguments: &str| -> Result<Duration> {
        command
            .current_dir(cluster.dir())
            .args(arguments.split(' '));
        command.args(["--bootstrap-server", &cluster.bootstrap()]);
        let start = Instant::now();
        let output = command.output()?;
        if !output.status.success() {
            return Err(format!("{arguments}: {output:?}").into());
        }
        Ok(start.elapsed())
    };
    let binary = klamm_harness::binary().canonicalize()?;
    let klamm = |arguments: &str| run(Command::new(&binary), arguments);
    let apache = |class: &str, arguments: &str| {
        run(
            Java::prepared().command_with_script_options(
                &format!("org.apache.kafka.tools.{class}"),
                &["-Xmx256M"],
            ),
            arguments,
        )
    };
    // Brokers apply changes in order, so they are idle once they report a later change.
    let settle = |is_drained: bool| -> Result<()> {
        cluster.wait_for_topic(TOPIC, "the expected leaders", |partitions| {
            partitions
                .iter()
                .all(|p| p.is_preferred() && (p.replicas[0] != 1) == is_drained)
        });
        for leader in [2, 1] {
            klamm(&format!(
                "transfer --topic marker --partition 0 --to {leader} --wait 2m --timeout 2m"
            ))?;
            cluster.wait_for_topic("marker", "the marker", |p| {
                p[0].is_preferred() && p[0].replicas[0] == leader
            });
        }
        Ok(())
    };

    let path = |name| cluster.dir().join(name);
    let mut samples = Samples::default();
    for _ in 0..options.samples.get() {
        settle(false)?;
        samples.add_time(
            true,
            klamm(&format!("drain 1 --topic {TOPIC} --plan plan.json"))?,
        );
        settle(true)?;
        let applied = fs::read_to_string(path("plan.json"))?;
        klamm("restore plan.json")?;

        let plan = Plan::from_json(&applied)?;
        let entries: Vec<_> = plan
            .moves()
            .iter()
            .map(|m| assignment(TOPIC, m.partition, &m.target))
            .collect();
        fs::write(
            path("moves.json"),
            json!({ "version": 1, "partitions": entries }).to_string(),
        )?;
        settle(false)?;
        samples.add_time(
            false,
            apache(
                "reassign.ReassignPartitionsCommand",
                "--execute --reassignment-json-file moves.json",
            )? + apache(
                "LeaderElectionCommand",
                "--election-type preferred --path-to-json-file moves.json",
            )?,
        );
        settle(true)?;
        fs::write(path("plan.json"), applied)?;
        klamm("restore plan.json")?;
    }
    let name = format!("`klamm drain` of {} leaders", options.leaders);
    let row = samples.row(name, Unit::Milliseconds, Target::ratio(5.0));
    report.add(row.with_ratio_of_medians());
    Ok(())
}
