use std::path::PathBuf;

use crate::Result;
use crate::scenario::Scenario;
use crate::testbed::Side;

pub(crate) const USAGE: &str = "\
Usage: bench-quorum --klamm FILE [--rows LIST] [--sides LIST] [--samples N] [--check]

  --klamm FILE   the klamm binary
  --rows LIST    any of elections, controller-freeze, controller-kill, controller-term,
                 controller-kill-100k, broker-freeze, broker-kill, both-kill (default: all)
  --sides LIST   any of klamm, apache, apache-tuned (default: all)
  --samples N    samples per row and side (default: 5)
  --check        exit with status 1 if a target is missed";

pub(crate) struct Options {
    pub(crate) klamm: PathBuf,
    pub(crate) scenarios: Vec<Scenario>,
    pub(crate) sides: Vec<Side>,
    pub(crate) samples: usize,
    pub(crate) check: bool,
}

impl Options {
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self {
            klamm: PathBuf::new(),
            scenarios: Scenario::ALL.into(),
            sides: Side::ALL.into(),
            samples: 5,
            check: false,
        };
        while let Some(flag) = args.next() {
            let mut value = || args.next().ok_or(format!("{flag} needs a value"));
            match flag.as_str() {
                "--klamm" => options.klamm = value()?.into(),
                "--rows" => options.scenarios = select(&Scenario::ALL, Scenario::name, &value()?)?,
                "--sides" => options.sides = select(&Side::ALL, Side::name, &value()?)?,
                "--samples" => {
                    let count = value()?.parse().ok().filter(|&count| count > 0);
                    options.samples = count.ok_or("--samples must be a positive integer")?;
                }
                "--check" => options.check = true,
                _ => return Err(format!("unknown argument {flag}").into()),
            }
        }
        if !options.klamm.is_file() {
            return Err("--klamm must be the path of the klamm binary".into());
        }
        Ok(options)
    }
}

/// Returns the items that the comma-separated `list` names, in the order of `all`.
fn select<T: Copy>(all: &[T], name: fn(T) -> &'static str, list: &str) -> Result<Vec<T>> {
    let names: Vec<_> = list.split(',').collect();
    match names
        .iter()
        .find(|&&given| all.iter().all(|&item| name(item) != given))
    {
        Some(unknown) => Err(format!("unknown row or side {unknown:?}").into()),
        None => Ok(all
            .iter()
            .copied()
            .filter(|&item| names.contains(&name(item)))
            .collect()),
    }
}
