//! The command line.
//!
//! A seed determines a plan: the configuration, the workload and the faults. Process scheduling
//! still varies. A failed run keeps its directory, with the violations in `report.txt` and every
//! node's logs and data.
//!
//! - `--scenario NAME`: Selects the scenario; the default is `faults`.
//! - `--seeds N`, `--first-seed N`: Runs N plans, and exits with 1 if any fails.
//! - `--jobs N`: Runs N plans concurrently.
//! - `--seed N`, `--times N`: Runs or repeats one plan, and prints each step.
//! - `--cases N`: The number of schedules, states or histories in a plan; the default is 10.
//! - `--nodes NAME`: `klamm` or `apache`; for `stop` and `recover` also `zookeeper`, which is
//!   Apache Kafka 3.6.2.
//! - `--faults LIST`: `compare` runs this schedule instead of seeded ones. Give the option once for
//!   each schedule.
//! - `--tool PATH`: `stop` and `recover` test this binary's commands. The nodes still run `KLAMM`.

use crate::compare::Schedule;
use crate::toolkit::{Implementation, Options};

/// What to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Args {
    pub(crate) scenario: Scenario,
    /// The seed of each run.
    pub(crate) seeds: Vec<u64>,
    /// The number of concurrent runs.
    pub(crate) jobs: usize,
    /// Whether to print the plan and every step.
    pub(crate) is_verbose: bool,
    pub(crate) toolkit: Options,
    /// The schedules that replace the seeded ones of the compare scenario.
    pub(crate) schedules: Vec<Schedule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    Faults,
    Lifecycle,
    Compare,
    Stop,
    Recover,
}

impl Args {
    /// Parses the options that the module docs list.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let (mut seeds, mut first, mut one, mut times, mut jobs) = (10, 1, None, 1, 2);
        let mut scenario = Scenario::Faults;
        let (mut toolkit, mut schedules) = (Options::default(), Vec::new());
        let mut selects_plans = false;
        while let Some(flag) = args.next() {
            selects_plans |= ["--seed", "--seeds", "--first-seed", "--cases"].contains(&&*flag);
            let value = args.next().ok_or(format!("{flag} needs a value"))?;
            let number = value.parse::<u64>();
            let number = number.map_err(|_| format!("{flag} must be a number, not {value}"));
            match (flag.as_str(), value.as_str()) {
                ("--scenario", "faults") => scenario = Scenario::Faults,
                ("--scenario", "lifecycle") => scenario = Scenario::Lifecycle,
                ("--scenario", "compare") => scenario = Scenario::Compare,
                ("--scenario", "stop") => scenario = Scenario::Stop,
                ("--scenario", "recover") => scenario = Scenario::Recover,
                ("--scenario", _) => {
                    return Err(format!(
                        "{flag} must be faults, lifecycle, compare, stop or recover"
                    ));
                }
                ("--nodes", "klamm") => toolkit.nodes = Implementation::Klamm,
                ("--nodes", "apache") => toolkit.nodes = Implementation::Apache,
                ("--nodes", "zookeeper") => toolkit.nodes = Implementation::ZooKeeper,
                ("--nodes", _) => return Err(format!("{flag} must be klamm, apache or zookeeper")),
                ("--cases", _) => toolkit.cases = number?,
                ("--faults", faults) => schedules.push(faults.parse()?),
                ("--tool", path) => toolkit.tool = Some(path.into()),
                ("--seeds", _) => seeds = number?,
                ("--first-seed", _) => first = number?,
                ("--seed", _) => one = Some(number?),
                ("--times", _) => times = number?,
                ("--jobs", _) => jobs = number?,
                _ => {
                    return Err(format!(
                        "unknown option {flag}; see the list in interop/safety/src/args.rs"
                    ));
                }
            }
        }
        if !schedules.is_empty() {
            if scenario != Scenario::Compare || selects_plans {
                return Err("--faults needs --scenario compare, and no seeds or --cases".into());
            }
            one = Some(first);
        }
        let seeds: Vec<u64> = match one {
            Some(seed) => (0..times).map(|_| seed).collect(),
            None => (first..first.saturating_add(seeds)).collect(),
        };
        if seeds.is_empty() || jobs == 0 || toolkit.cases == 0 {
            return Err("--seeds, --times, --jobs and --cases must be at least 1".to_owned());
        }
        match scenario {
            Scenario::Faults | Scenario::Lifecycle | Scenario::Compare
                if toolkit.tool.is_some() =>
            {
                return Err("--tool needs --scenario stop or recover".into());
            }
            Scenario::Faults | Scenario::Lifecycle if toolkit != Options::default() => {
                return Err("--nodes and --cases need --scenario compare, stop or recover".into());
            }
            Scenario::Compare if toolkit.nodes == Implementation::ZooKeeper => {
                return Err("--nodes zookeeper needs --scenario stop or recover".into());
            }
            _ => {}
        }
        Ok(Self {
            scenario,
            is_verbose: seeds.len() == 1,
            jobs: usize::try_from(jobs).unwrap_or(usize::MAX).min(seeds.len()),
            seeds,
            toolkit,
            schedules,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(args: &str) -> Result<Args, String> {
        Args::parse(args.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn options_are_parsed_and_validated() {
        let args = |seeds: &[u64], jobs, is_verbose| {
            Ok(Args {
                scenario: Scenario::Faults,
                seeds: seeds.to_vec(),
                jobs,
                is_verbose,
                toolkit: Options::default(),
                schedules: Vec::new(),
            })
        };
        assert_eq!(parsed("--seeds 3"), args(&[1, 2, 3], 2, false));
        assert_eq!(
            parsed("--seeds 2 --first-seed 8 --jobs 1"),
            args(&[8, 9], 1, false)
        );
        assert_eq!(parsed("--seed 7"), args(&[7], 1, true));
        assert_eq!(parsed("--seed 7 --times 2"), args(&[7, 7], 2, false));
        let lifecycle = parsed("--scenario lifecycle").map(|args| args.scenario);
        assert_eq!(lifecycle, Ok(Scenario::Lifecycle));
        for wrong in [
            "--scenario x",
            "--seeds",
            "--seeds x",
            "--sedes 3",
            "--seeds 0",
            "--jobs 0",
            "--nodes apache",
            "--faults kill:1:0-1000",
            "--scenario compare --faults kill:1:0-1000 --seed 3",
            "--scenario compare --faults kill:1:0-1000 --seeds 10",
            "--scenario compare --faults kill:1:0-1000 --cases 10",
            "--scenario compare --tool klamm",
            "--scenario stop --cases 0",
            "--scenario compare --nodes zookeeper",
        ] {
            assert!(parsed(wrong).is_err(), "{wrong}");
        }
    }
}
