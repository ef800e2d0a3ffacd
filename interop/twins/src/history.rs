//! Runs a history, which is a sequence of operations, and compares the outcome of each.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use fastrand::Rng;
use klamm_harness::poll;
use klamm_metadata::Image;
use serde_json::Value;

use crate::connection::Exchange;
use crate::kind::Kind;
use crate::known;
use crate::log::Entry;
use crate::operations::{PLACED, Step};
use crate::pair::Pair;
use crate::side::Side;

/// How long to retry a request whose response may be stale.
pub(crate) const BEHIND: Duration = Duration::from_secs(60);

/// A difference between the two controllers.
pub(crate) struct Difference {
    pub(crate) at: usize,
    pub(crate) kind: Kind,
    pub(crate) text: String,
}

/// One controller's response to an operation, and the records that it wrote.
pub(crate) struct Outcome {
    pub(crate) exchange: Exchange,
    pub(crate) response: Value,
    pub(crate) records: Vec<Value>,
}

/// Counts of what was compared.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) operations: usize,
    pub(crate) records: usize,
    pub(crate) known: BTreeMap<&'static str, usize>,
    /// By API: the number of requests, and the number of those that wrote records.
    pub(crate) apis: BTreeMap<&'static str, (usize, usize)>,
    /// The number of occurrences of each error code.
    pub(crate) errors: BTreeMap<i64, usize>,
}

impl Counts {
    /// Adds the counts of `other`.
    pub(crate) fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.records += other.records;
        for (row, times) in &other.known {
            *self.known.entry(row).or_default() += times;
        }
        for (api, (sent, changed)) in &other.apis {
            let own = self.apis.entry(api).or_default();
            *own = (own.0 + sent, own.1 + changed);
        }
        for (code, times) in &other.errors {
            *self.errors.entry(*code).or_default() += times;
        }
    }
}

/// Runs operations generated from a seed until the first difference, and appends them to `steps`.
pub(crate) fn random(
    pair: &mut Pair,
    seed: u64,
    count: usize,
    steps: &mut Vec<Step>,
    tally: &mut Counts,
) -> Option<Difference> {
    let mut rng = Rng::with_seed(seed);
    for at in 0..count {
        steps.push(Step::random(&mut rng, pair.apache.image()));
        let difference = compare(pair, at, &steps[at], tally);
        if difference.is_some() {
            return difference;
        }
    }
    images(pair, count)
}

/// Runs the given operations until the first difference.
pub(crate) fn replay(pair: &mut Pair, steps: &[&Step]) -> Option<Difference> {
    let mut tally = Counts::default();
    let mut each = steps.iter().enumerate();
    each.find_map(|(at, step)| compare(pair, at, step, &mut tally))
        .or_else(|| images(pair, steps.len()))
}

fn compare(pair: &mut Pair, at: usize, step: &Step, tally: &mut Counts) -> Option<Difference> {
    let before = pair.apache.image().clone();
    let mut apache = outcome(&mut pair.apache, step);
    let mut klamm = outcome(&mut pair.klamm, step);
    if step.operation.may_be_behind() && !is_same(&apache, &klamm) {
        // The comparison below reports a difference that remains.
        let _ = poll(BEHIND).until_blocking("the same outcome", || {
            apache = outcome(&mut pair.apache, step);
            is_same(&apache, &klamm)
        });
    }
    tally.operations += 1;
    tally.records += apache.records.len();
    let (sent, changed) = tally.apis.entry(apache.exchange.api).or_default();
    *sent += 1;
    *changed += usize::from(!apache.records.is_empty());
    errors(&apache.response, &mut tally.errors);
    let mut other_topics = Vec::new();
    if !is_same(&apache, &klamm) {
        let text = describe_difference(step, &before, &apache, &klamm);
        let recognized = known::recognize(&before, pair.klamm.image(), &mut apache, &mut klamm);
        if !is_same(&apache, &klamm) {
            let kind = Kind::of(&apache, &klamm);
            return Some(Difference { at, kind, text });
        }
        for known in recognized {
            *tally.known.entry(known.what).or_default() += 1;
            other_topics.extend(known.topic);
        }
    }
    if step.operation.spread().is_some() {
        other_topics.push(PLACED.to_owned());
    }
    pair.forget(&other_topics);
    pair.share();
    None
}

fn is_same(apache: &Outcome, klamm: &Outcome) -> bool {
    apache.response == klamm.response && apache.records == klamm.records
}

fn outcome(side: &mut Side, step: &Step) -> Outcome {
    let exchange = step.operation.send(side, step.options);
    let entries = side.fetch_new_records();
    let spread = step.operation.spread();
    let shown = |entry: &Entry| match spread {
        Some(spread) => spread.shown(entry, side.image().cluster()),
        None => entry.shown(),
    };
    let mut records: Vec<Value> = entries
        .iter()
        .map(|entry| side.named(shown(entry)))
        .collect();
    records.sort_by_cached_key(Value::to_string);
    side.wait_for_acls(&entries);
    side.repeat_heartbeats(&entries);
    Outcome {
        response: side.named(exchange.response.clone()),
        exchange,
        records,
    }
}

/// Counts the error codes in a response.
fn errors(response: &Value, counts: &mut BTreeMap<i64, usize>) {
    match response {
        Value::Object(fields) => {
            for (name, value) in fields {
                if let (true, Some(code)) = (name == "errorCode", value.as_i64()) {
                    *counts.entry(code).or_default() += 1;
                }
                errors(value, counts);
            }
        }
        Value::Array(list) => list.iter().for_each(|item| errors(item, counts)),
        _ => {}
    }
}

/// Compares the complete metadata images.
fn images(pair: &Pair, at: usize) -> Option<Difference> {
    let (apache, klamm) = (pair.apache.snapshot(), pair.klamm.snapshot());
    let only = |these: &[Value], those: &[Value]| {
        let only = these.iter().filter(|record| !those.contains(record));
        only.map(|record| format!("    {record}\n"))
            .collect::<String>()
    };
    (apache != klamm).then(|| {
        let (apache_only, klamm_only) = (only(&apache, &klamm), only(&klamm, &apache));
        let kind = Kind::of_images(&apache, &klamm);
        let text = format!("the metadata differs\n  apache:\n{apache_only}  klamm:\n{klamm_only}");
        Difference { at, kind, text }
    })
}

fn describe_difference(step: &Step, before: &Image, apache: &Outcome, klamm: &Outcome) -> String {
    let exchange = &apache.exchange;
    let principal = exchange.principal.unwrap_or("ANONYMOUS");
    let mut text = format!("{} v{} of {principal}\n", exchange.api, exchange.version);
    let mut line = |what: &str, value: &dyn std::fmt::Display| {
        writeln!(text, "  {what}: {value}").expect("writing to a String cannot fail");
    };
    line("means", &format_args!("{:?}", step.operation));
    line("before", &state(before));
    for (name, side) in [("apache", apache), ("klamm", klamm)] {
        line(name, &"");
        line("  request ", &side.exchange.request);
        line("  response", &side.response);
        for record in &side.records {
            line("  record  ", record);
        }
    }
    text
}

/// Summarizes the brokers, partitions and configurations.
fn state(image: &Image) -> String {
    let mut text = String::new();
    let mut line = |what: std::fmt::Arguments<'_>| {
        write!(text, "\n    {what}").expect("writing to a String cannot fail");
    };
    for broker in image.cluster().brokers() {
        let is = match (broker.fenced, broker.in_controlled_shutdown) {
            (true, _) => "fenced",
            (_, true) => "shutting down",
            _ => "active",
        };
        let (id, dirs, cordoned) = (broker.id, &broker.log_dirs, &broker.cordoned_log_dirs);
        line(format_args!(
            "broker {id} {is} dirs {dirs:?} cordoned {cordoned:?}"
        ));
    }
    for topic in image.topics().iter_by_name() {
        for (index, partition) in topic.partitions() {
            line(format_args!("{}-{index} {partition:?}", topic.name()));
        }
    }
    for resource in image.configs().resources() {
        let values: Vec<_> = image.configs().values(&resource).collect();
        line(format_args!("{resource:?} {values:?}"));
    }
    text
}
