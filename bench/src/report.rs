//! The results of a benchmark, as a Markdown table or as JSON.

use std::fmt;
use std::fs;
use std::path::Path;

use serde::Serialize;

const HEADER: &str = "\
| | klamm | klamm's best | peer | ratio | notes |
| --- | ---: | ---: | ---: | ---: | --- |";

/// The rows of a benchmark. The table is printed row by row, as the results come in.
#[derive(Debug)]
pub(crate) struct Report {
    json: bool,
    rows: Vec<Row>,
    /// Whether only memory targets apply, because there are too few samples to judge times.
    pub(crate) checks_only_memory: bool,
}

/// One measured quantity.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    name: String,
    unit: Unit,
    klamm: Option<f64>,
    klamm_best: Option<f64>,
    peer: Option<f64>,
    /// How many times better klamm is than the peer.
    pub(crate) ratio: Option<f64>,
    samples: usize,
    target: Target,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) notes: String,
}

/// The samples of klamm and of its peer, in the order in which they were taken.
#[derive(Clone, Debug, Default)]
pub(crate) struct Samples {
    klamm: Vec<f64>,
    peer: Vec<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    Milliseconds,
    /// Resident memory.
    MiB,
    /// The share of one core, unless the row names the machine.
    Percent,
    Count,
    Megabytes,
    MegabytesPerSecond,
    /// A multiple of another quantity, which the row names.
    Factor,
}

/// The thresholds that `--check` enforces.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Target {
    /// The maximum of klamm's median, in the row's unit.
    pub(crate) most: Option<f64>,
    /// The minimum ratio. It does not apply if the peer was not measured.
    pub(crate) ratio: Option<f64>,
}

impl Report {
    pub(crate) fn new(json: bool) -> Self {
        Self {
            json,
            rows: Vec::new(),
            checks_only_memory: false,
        }
    }

    pub(crate) fn add(&mut self, row: Row) {
        if !self.json {
            if self.rows.is_empty() {
                println!("{HEADER}");
            }
            println!("{row}");
        }
        self.rows.push(row);
    }

    /// Writes every row to a JSON file.
    pub(crate) fn save(&self, path: &Path) -> crate::Result<()> {
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        let written = created.and_then(|()| fs::write(path, self.to_json()));
        Ok(written.map_err(|error| format!("failed to write {}: {error}", path.display()))?)
    }

    fn to_json(&self) -> String {
        serde_json::to_string_pretty(&self.rows).expect("rows are serializable")
    }

    /// Prints the JSON form and the missed targets. Returns whether all targets are met.
    pub(crate) fn finish(self) -> bool {
        if self.json {
            println!("{}", self.to_json());
        }
        let is_checked = |row: &&Row| !self.checks_only_memory || row.unit == Unit::MiB;
        let misses = self.rows.iter().filter(is_checked).filter_map(Row::miss);
        misses.inspect(|miss| eprintln!("target: {miss}")).count() == 0
    }
}

impl Extend<Row> for Report {
    fn extend<I: IntoIterator<Item = Row>>(&mut self, rows: I) {
        rows.into_iter().for_each(|row| self.add(row));
    }
}

impl Row {
    /// Replaces the ratio with that of the two medians, for samples that do not form pairs.
    pub(crate) fn with_ratio_of_medians(mut self) -> Self {
        let medians = self.klamm.zip(self.peer);
        self.ratio = medians.map(|(klamm, peer)| peer / klamm);
        self
    }

    /// Describes the threshold that the row misses, if any.
    fn miss(&self) -> Option<String> {
        let (name, Target { most, ratio }) = (&self.name, self.target);
        if let Some(most) = most.filter(|&most| !self.klamm.is_some_and(|klamm| klamm <= most)) {
            return Some(format!("{name}: missed at most {}", self.unit.format(most)));
        }
        let min_ratio =
            ratio.filter(|&min_ratio| !self.ratio.is_none_or(|ratio| ratio >= min_ratio))?;
        Some(format!("{name}: missed at least {min_ratio:.2}x"))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = [self.klamm, self.klamm_best, self.peer];
        let values = values.map(|value| value.map(|value| self.unit.format(value)));
        let ratio = self.ratio.filter(|ratio| ratio.is_finite());
        let ratio = ratio.map(|ratio| format!("{ratio:.2}x"));
        write!(f, "| {} |", self.name)?;
        for cell in values.iter().chain([&ratio]) {
            write!(f, " {} |", cell.as_deref().unwrap_or("-"))?;
        }
        write!(f, " {} |", self.notes)
    }
}

impl Samples {
    /// Returns a single sample of klamm.
    pub(crate) fn of_klamm(value: f64) -> Self {
        Self {
            klamm: vec![value],
            peer: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, is_klamm: bool, value: f64) {
        if is_klamm {
            self.klamm.push(value);
        } else {
            self.peer.push(value);
        }
    }

    /// Summarizes the samples. The ratio is the median over pairs of neighbouring samples, which
    /// ran under similar machine load.
    pub(crate) fn row(self, name: impl Into<String>, unit: Unit, target: Target) -> Row {
        let pairs = self.klamm.iter().zip(&self.peer);
        let ratios = pairs.map(|(&klamm, &peer)| peer / klamm);
        Row {
            name: name.into(),
            unit,
            ratio: median(ratios.collect()),
            samples: self.klamm.len(),
            klamm_best: self.klamm.iter().copied().reduce(f64::min),
            klamm: median(self.klamm),
            peer: median(self.peer),
            target,
            notes: String::new(),
        }
    }
}

impl Unit {
    pub(crate) fn format(self, value: f64) -> String {
        match self {
            Self::Milliseconds if value.is_infinite() => "no recovery".into(),
            Self::Milliseconds if value >= 1_000.0 => format!("{:.2} s", value / 1e3),
            Self::Milliseconds if value >= 100.0 => format!("{value:.0} ms"),
            Self::Milliseconds => format!("{value:.1} ms"),
            Self::MiB => format!("{value:.1} MiB"),
            Self::Percent => format!("{value:.1} %"),
            Self::Megabytes => format!("{value:.2} MB"),
            Self::MegabytesPerSecond => format!("{value:.2} MB/s"),
            Self::Factor => format!("{value:.1}x"),
            Self::Count => format!("{value:.0}"),
        }
    }
}

impl Target {
    pub(crate) const NONE: Self = Self {
        most: None,
        ratio: None,
    };

    pub(crate) const fn most(most: f64) -> Self {
        let most = Some(most);
        Self { most, ratio: None }
    }

    pub(crate) fn ratio(ratio: f64) -> Self {
        let ratio = Some(ratio);
        Self { most: None, ratio }
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = values.get(values.len() / 2)?;
    Some(upper.midpoint(values[(values.len() - 1) / 2]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_fails_on_each_kind_of_missed_target() {
        let passes = |unit, target, checks_only_memory| {
            let samples = Samples {
                klamm: vec![30.0, 10.0, 20.0],
                peer: vec![60.0, 20.0, 40.0],
            };
            let mut report = Report::new(false);
            report.checks_only_memory = checks_only_memory;
            report.add(samples.row("row", unit, target));
            report.finish()
        };
        assert!(passes(Unit::Milliseconds, Target::most(20.0), false));
        assert!(!passes(Unit::Milliseconds, Target::most(19.0), false));
        assert!(passes(Unit::Milliseconds, Target::ratio(2.0), false));
        assert!(!passes(Unit::Milliseconds, Target::ratio(2.1), false));
        assert!(passes(Unit::Milliseconds, Target::most(19.0), true));
        assert!(!passes(Unit::MiB, Target::most(19.0), true));
    }

    #[test]
    fn outage_without_recovery_is_shown_as_no_recovery_and_misses_its_target() {
        for target in [Target::most(1e9), Target::ratio(1.0)] {
            let samples = Samples {
                klamm: vec![f64::INFINITY],
                peer: vec![f64::INFINITY],
            };
            let row = samples.row("row", Unit::Milliseconds, target);
            let expected = "| row | no recovery | no recovery | no recovery | - |  |";
            assert_eq!(row.to_string(), expected);
            assert!(row.miss().is_some());
        }
    }
}
