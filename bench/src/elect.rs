//! Runs `klamm elect` and Apache Kafka's tool alternately, on one cluster and the same elections.

mod cluster;
mod secured;

use std::num::NonZeroUsize;

use klamm_harness::Spec;

use crate::{Report, Result, Samples, Target, Unit, process};
use cluster::Topic;

/// The minimum speedup for one partition.
const MIN_RATIO: f64 = 100.0;
const MAX_MIB: f64 = 20.0;
/// The same two targets over SASL_SSL. The memory limit is 25 MB.
const SECURED_MIN_RATIO: f64 = 30.0;
const SECURED_MAX_MIB: f64 = 23.8;

const ONE_PARTITION: &str = "--topic one --partition 0";
/// Connections made before measuring, so that the broker has compiled its TLS code.
const SECURED_WARM_UP: usize = 200;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Runs of each tool for one partition; the large topic gets a third as many
    #[arg(long, default_value = "15")]
    samples: NonZeroUsize,
    /// Partitions of the large topic
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
}

/// One election, as both tools run it.
struct Case<'a> {
    name: String,
    scope: &'a str,
    samples: usize,
    before_each: &'a dyn Fn() -> Result<()>,
    time_target: Target,
    max_mib: f64,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let samples = options.samples.get();
    run_secured(samples, report)?;

    eprintln!("starting three Apache Kafka brokers");
    let cluster = Spec::combined(3).heap_mib(512).start();
    let one = Topic::create(&cluster, "one", 1)?;
    let probe = Topic::create(&cluster, "probe", 1)?;
    eprintln!("creating {} partitions", options.partitions);
    let many = Topic::create(&cluster, "many", options.partitions)?;

    // Brokers apply changes in order, so they are idle once they report the probe's later change.
    let prepare = |topic: &Topic, needs_election: bool| {
        if !needs_election {
            return Ok(());
        }
        topic.move_preferred_leaders()?;
        probe.move_preferred_leaders()
    };
    let (part, all) = (ONE_PARTITION, "--all-topic-partitions");
    let few = samples.div_ceil(3);
    let cases = [
        (
            &one,
            "one partition, nothing to elect",
            part,
            false,
            samples,
        ),
        (&one, "one partition, elected", part, true, samples),
        (&many, "all partitions, elected", all, true, few),
    ];
    for (topic, name, scope, needs_election, samples) in cases {
        let case = Case {
            name: format!("{name} ({})", topic.partitions()),
            scope,
            samples,
            before_each: &|| prepare(topic, needs_election),
            time_target: match topic.partitions() {
                1 => Target::ratio(MIN_RATIO),
                _ => Target::NONE,
            },
            max_mib: MAX_MIB,
        };
        case.compare(&["--bootstrap-server", &cluster.bootstrap()], report)?;
    }
    for (topic, name, _, needs_election, samples) in cases {
        let [mut responded, mut visible]: [Samples; 2] = Default::default();
        for _ in 0..samples {
            prepare(topic, needs_election)?;
            let times = topic.elect()?;
            responded.add_time(true, times.responded);
            visible.add_time(true, times.visible);
        }
        for (samples, span) in [
            (responded, "ElectLeaders on an open connection"),
            (visible, "from the response until the broker reports it"),
        ] {
            let name = format!("{name} ({}): {span}", topic.partitions());
            report.add(samples.row(name, Unit::Milliseconds, Target::NONE));
        }
    }
    Ok(())
}

fn run_secured(samples: usize, report: &mut Report) -> Result<()> {
    let (cluster, file) = secured::start()?;
    let server = cluster.sasl(1);
    let connection = ["--bootstrap-server", &server, "--command-config", &file];
    let case = Case {
        name: "SASL_SSL with SCRAM, nothing to elect (1)".to_owned(),
        scope: ONE_PARTITION,
        samples,
        before_each: &|| Ok(()),
        time_target: Target::ratio(SECURED_MIN_RATIO),
        max_mib: SECURED_MAX_MIB,
    };
    for _ in 0..SECURED_WARM_UP {
        process::sample(&process::klamm_tool(), &case.arguments(&connection))?;
    }
    case.compare(&connection, report)
}

impl Case<'_> {
    fn arguments<'a>(&'a self, connection: &[&'a str]) -> Vec<&'a str> {
        let mut arguments = [connection, &["--election-type", "preferred"]].concat();
        arguments.extend(self.scope.split(' '));
        arguments
    }

    /// Runs the tools alternately, and reports their time and peak memory.
    fn compare(&self, connection: &[&str], report: &mut Report) -> Result<()> {
        let run = |tool: Vec<String>| {
            (self.before_each)()?;
            process::sample(&tool, &self.arguments(connection))
        };
        let [mut time, mut tuned, mut memory]: [Samples; 3] = Default::default();
        for _ in 0..self.samples {
            let (klamm, apache) = (run(process::klamm_tool())?, run(process::apache_tool())?);
            for (is_klamm, sample) in [(true, klamm), (false, apache)] {
                time.add(is_klamm, sample.milliseconds);
                memory.add(is_klamm, sample.mebibytes);
            }
            tuned.add(true, klamm.milliseconds);
            tuned.add(false, run(process::tuned_apache_tool())?.milliseconds);
        }
        let time = time.row(&self.name, Unit::Milliseconds, self.time_target);
        report.add(time.with_ratio_of_medians());
        let name = format!("{} (peer: tuned)", self.name);
        let tuned = tuned.row(name, Unit::Milliseconds, Target::NONE);
        report.add(tuned.with_ratio_of_medians());
        let name = format!("{}: memory", self.name);
        report.add(memory.row(name, Unit::MiB, Target::most(self.max_mib)));
        Ok(())
    }
}
