//! The Prometheus text exposition format, version 0.0.4.

use std::fmt::{Display, Write};

use super::window::{QUANTILES, Summary};

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A current value, which can rise and fall.
    Gauge,
    /// A counter since startup.
    Counter,
    /// Recent quantiles, with a count and a sum since startup.
    Summary,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Gauge => "gauge",
            Self::Counter => "counter",
            Self::Summary => "summary",
        }
    }
}

/// The name, type and help text of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Descriptor {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's type.
    pub kind: Kind,
    /// The label names, separated by commas, or empty for a metric with one sample.
    pub label: &'static str,
    /// One sentence that describes the metric.
    pub help: &'static str,
}

/// Writes the samples of one metric.
#[derive(Debug)]
pub struct Samples<'a> {
    descriptor: Descriptor,
    text: &'a mut String,
}

impl<'a> Samples<'a> {
    /// Writes the HELP and TYPE lines.
    pub fn begin(descriptor: Descriptor, text: &'a mut String) -> Self {
        let Descriptor { name, help, .. } = descriptor;
        let help = help.replace('\\', "\\\\").replace('\n', "\\n");
        let kind = descriptor.kind.name();
        write_to(
            text,
            format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"),
        );
        Self { descriptor, text }
    }

    /// Writes an unlabelled sample.
    pub fn value(&mut self, value: impl Display) {
        self.write("", &[], value);
    }

    /// Writes a labelled sample: `name{label="<of>"} <value>`.
    pub fn labelled(&mut self, of: impl Display, value: impl Display) {
        self.write("", &[&of], value);
    }

    /// Writes a sample with one value for each of the descriptor's labels.
    pub fn with_labels(&mut self, labels: &[&dyn Display], value: impl Display) {
        self.write("", labels, value);
    }

    pub(crate) fn summary(&mut self, summary: &Summary) {
        self.summary_with_labels(&[], summary);
    }

    /// Writes a summary. `labels` has a value for each label but the last, which is `quantile`.
    pub(crate) fn summary_with_labels(&mut self, labels: &[&dyn Display], summary: &Summary) {
        for ((quantile, _), value) in QUANTILES.iter().zip(summary.quantiles_ms) {
            self.write("", &[labels, &[quantile]].concat(), value);
        }
        self.write("_sum", labels, summary.sum_ms);
        self.write("_count", labels, summary.count);
    }

    fn write(&mut self, suffix: &str, labels: &[&dyn Display], value: impl Display) {
        let Descriptor { name, label, .. } = self.descriptor;
        let pairs = label.split(',').zip(labels);
        let pairs = pairs.map(|(label, of)| format!("{label}=\"{}\"", escaped(&of.to_string())));
        let pairs = Vec::from_iter(pairs).join(",");
        let (open, close) = if labels.is_empty() {
            ("", "")
        } else {
            ("{", "}")
        };
        write_to(
            self.text,
            format_args!("{name}{suffix}{open}{pairs}{close} {value}\n"),
        );
    }
}

fn escaped(value: &str) -> String {
    let value = value.replace('\\', "\\\\").replace('"', "\\\"");
    value.replace('\n', "\\n")
}

fn write_to(text: &mut String, what: std::fmt::Arguments<'_>) {
    text.write_fmt(what)
        .expect("writing to a String cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn metrics_output_follows_the_prometheus_text_format() {
        let descriptor = |name, kind, label, help| Descriptor {
            name,
            kind,
            label,
            help,
        };
        let mut text = String::new();
        let counter = descriptor("a_total", Kind::Counter, "", "As \\ and\nso.");
        Samples::begin(counter, &mut text).value(7_u64);
        let gauge = descriptor("b", Kind::Gauge, "name", "B.");
        let mut samples = Samples::begin(gauge, &mut text);
        samples.labelled("a \"b\" \\ \n", -1);
        samples.labelled(5, f64::NAN);
        samples.labelled(6, 0.000_001);
        let summary = Summary {
            count: 3,
            sum_ms: 4.5,
            quantiles_ms: [1.0, 2.0, 3.0, 4.0, 5.0, 6.5],
            mean_ms: 1.0,
            max_ms: 7.0,
        };
        let descriptor = descriptor("c", Kind::Summary, "quantile", "C.");
        Samples::begin(descriptor, &mut text).summary(&summary);
        expect![[r##"
            # HELP a_total As \\ and\nso.
            # TYPE a_total counter
            a_total 7
            # HELP b B.
            # TYPE b gauge
            b{name="a \"b\" \\ \n"} -1
            b{name="5"} NaN
            b{name="6"} 0.000001
            # HELP c C.
            # TYPE c summary
            c{quantile="0.50"} 1
            c{quantile="0.75"} 2
            c{quantile="0.95"} 3
            c{quantile="0.98"} 4
            c{quantile="0.99"} 5
            c{quantile="0.999"} 6.5
            c_sum 4.5
            c_count 3
        "##]]
        .assert_eq(&text);
    }
}
