//! `klamm check --gaps`: lists the replicas that lack records, and their directories.

use std::collections::BTreeSet;

use klamm_client::BrokerId;
use klamm_client::leadership::{GapList, ViewOptions, list_gaps, read_view};
use klamm_plan::{Gap, PartitionId, UnjudgedReplica, View};
use serde::Serialize;

use super::{CheckArgs, Format};
use crate::connect::{Target, block_on, broker_target, connect_problem, read_problem};
use crate::engines::leadership::{deletion, require_matches};
use crate::ui::command;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::escape::{json_line, word};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Output, show};
use crate::ui::patterns::{any_matches, none_matches};
use crate::ui::progress::reading;
use crate::ui::table::{Align, Look, Style, Table, closing, plural};
use crate::ui::unverified;

const NO_GAP: &str =
    "no log start shows a gap; records that a compaction has removed are not compared";

const UNJUDGED: &str = "the unjudged replicas start later than their leaders, and klamm cannot tell \
                        whether their retention explains that. Healthy replicas start later too. \
                        Copy them again only if their broker has had a shorter retention";

#[derive(Serialize)]
struct Report<'a> {
    ok: bool,
    gaps: Vec<Row<'a>>,
    unjudged: Vec<UnjudgedRow<'a>>,
    unverified: Vec<String>,
}

#[derive(Serialize)]
struct Row<'a> {
    broker: i32,
    topic: &'a str,
    partition: i32,
    directory: String,
    first_offset: i64,
    log_start: i64,
    age_seconds: Option<u64>,
    ends_in_seconds: Option<u64>,
    #[serde(skip)]
    gap: &'a Gap,
}

#[derive(Serialize)]
struct UnjudgedRow<'a> {
    broker: i32,
    topic: &'a str,
    partition: i32,
    directory: String,
    cause: &'static str,
}

pub(super) fn run(args: &CheckArgs, brokers: &[BrokerId], out: &Output) -> Result<Exit, Problem> {
    if args.output == Format::Prometheus {
        let problem = Problem::misuse("--output prometheus cannot be used with --gaps");
        return Err(problem.next("use --output json"));
    }

    let target = broker_target(&args.connection, out)?;
    let (view, list) = block_on(async {
        let result = Interrupt::new()
            .race(read(args, brokers, &target, out))
            .await;
        result.map_err(|by| Problem::interrupted(by, "the check has not passed"))?
    })?;

    let unjudged = list.unjudged.iter();
    let report = Report {
        ok: list.gaps.is_empty() && list.unverified.is_empty(),
        gaps: list.gaps.iter().map(|gap| Row::new(gap, &view)).collect(),
        unjudged: unjudged
            .map(|replica| UnjudgedRow::new(replica, &view))
            .collect(),
        unverified: list.unverified.iter().map(ToString::to_string).collect(),
    };
    let text = match args.output {
        Format::Json => json_line(&report),
        Format::Plain => report.plain(),
        Format::Table | Format::Prometheus => report.table(out.look()),
    };
    unverified::warn(&list.unverified, out);
    show(&text, out)?;

    if !list.unjudged.is_empty() {
        out.note(UNJUDGED);
    }
    if !list.gaps.is_empty() {
        out.talk(
            "next step: copy these replicas again, one broker at a time, as in \
             docs/guides/refused-broker.md. A raised retention leaves such gaps on healthy brokers \
             too, until their records expire",
        );
        for gaps in list.gaps.chunk_by(|a, b| a.broker == b.broker) {
            let broker = gaps[0].broker;
            if gaps.iter().any(|gap| is_preferred(gap, &view)) {
                out.commands(&[
                    format!(
                        "# drain broker {broker} first, because Kafka's rebalancer can elect it"
                    ),
                    command::planned(&format!("drain {broker}")),
                ]);
            }
            out.commands(&deletion(broker, gaps));
        }
    }
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

fn is_preferred(gap: &Gap, view: &View) -> bool {
    let (topic, index) = &gap.partition;
    let partition = view.cluster.partition(topic, *index);
    partition.is_some_and(|partition| partition.preferred_leader() == Some(gap.broker))
}

async fn read(
    args: &CheckArgs,
    named: &[BrokerId],
    target: &Target,
    out: &Output,
) -> Result<(View, GapList), Problem> {
    let admin = target.client().admin().await;
    let admin = admin.map_err(|error| connect_problem(&error))?;

    let mut options = ViewOptions::default();
    options.for_changes = false;
    options.topic_configs = false;
    let view = reading(&admin, out, read_view(&admin, options)).await;
    let view = view.map_err(read_problem)?;
    require_matches(&view, &args.topic)?;

    let mut brokers: BTreeSet<_> = named.iter().copied().collect();
    view.require_nodes(&brokers).map_err(plan_problem)?;
    if brokers.is_empty() {
        brokers = view.cluster.broker_ids();
    }

    let is_selected =
        |name: &str| any_matches(&args.topic, name) && none_matches(&args.exclude_topic, name);
    let list = reading(&admin, out, list_gaps(&admin, &view, &brokers, is_selected)).await;
    Ok((view, list))
}

impl Report<'_> {
    fn plain(&self) -> String {
        let gaps = self.gaps.iter().map(Row::plain);
        let unjudged = self.unjudged.iter().map(UnjudgedRow::plain);
        gaps.chain(unjudged).collect()
    }

    fn table(&self, look: Look) -> String {
        let mut sections = Vec::new();
        if !self.gaps.is_empty() {
            sections.push(self.table_of_gaps().render(look));
        }
        if !self.unjudged.is_empty() {
            sections.push(self.table_of_unjudged().render(look));
        }

        let style = if self.ok { Style::Good } else { Style::Bad };
        sections.push(closing(&self.result(), style, look));
        sections.join("\n")
    }

    fn result(&self) -> String {
        let mut result = if self.ok {
            NO_GAP.to_owned()
        } else {
            format!("{} with a gap", plural(self.gaps.len(), "replica"))
        };
        if !self.unverified.is_empty() {
            result += " found; others are not verified";
        }
        if let count @ 1.. = self.unjudged.len() {
            result += &format!("; klamm cannot judge {}", plural(count, "replica"));
        }
        result
    }

    fn table_of_gaps(&self) -> Table {
        // The directories come last, and the table keeps all its rows, because each must be moved.
        let mut table = Table::new(&[
            ("BROKER", Align::Right),
            ("RECORDS", Align::Right),
            ("OLDEST", Align::Right),
            ("ENDS IN", Align::Right),
            ("DIRECTORY", Align::Left),
        ]);
        for Row { gap, directory, .. } in &self.gaps {
            let age = (!gap.age.is_zero()).then_some(gap.age);
            table.row(vec![
                gap.broker.to_string().into(),
                gap.records().to_string().into(),
                age.map_or("-".to_owned(), Gap::approximate).into(),
                gap.ends_in
                    .map_or("never".to_owned(), Gap::approximate)
                    .into(),
                directory.as_str().into(),
            ]);
        }
        table
    }

    fn table_of_unjudged(&self) -> Table {
        let mut table = Table::new(&[
            ("BROKER", Align::Right),
            ("UNJUDGED", Align::Left),
            ("DIRECTORY", Align::Left),
        ]);
        for row in &self.unjudged {
            let directory = row.directory.as_str();
            table.row(vec![
                row.broker.to_string().into(),
                row.cause.into(),
                directory.into(),
            ]);
        }
        table
    }
}

impl<'a> Row<'a> {
    fn new(gap: &'a Gap, view: &View) -> Self {
        Self {
            broker: gap.broker.0,
            topic: &gap.partition.0,
            partition: gap.partition.1,
            directory: directory(view, gap.broker, &gap.partition),
            first_offset: gap.offsets.start,
            log_start: gap.offsets.end,
            age_seconds: (!gap.age.is_zero()).then_some(gap.age.as_secs()),
            ends_in_seconds: gap.ends_in.map(|time| time.as_secs()),
            gap,
        }
    }

    fn plain(&self) -> String {
        format!(
            "broker={} topic={} partition={} first_offset={} log_start={} directory={}\n",
            self.broker,
            word(self.topic),
            self.partition,
            self.first_offset,
            self.log_start,
            word(&self.directory),
        )
    }
}

impl<'a> UnjudgedRow<'a> {
    fn new(replica: &'a UnjudgedReplica, view: &View) -> Self {
        Self {
            broker: replica.broker.0,
            topic: &replica.partition.0,
            partition: replica.partition.1,
            directory: directory(view, replica.broker, &replica.partition),
            cause: replica.cause.name(),
        }
    }

    /// This line has no offsets, so that a script which gives up the records of gaps deletes none.
    fn plain(&self) -> String {
        format!(
            "broker={} topic={} partition={} unjudged={} directory={}\n",
            self.broker,
            word(self.topic),
            self.partition,
            self.cause,
            word(&self.directory),
        )
    }
}

/// Returns a replica's directory, or only its name if the broker's log directories were not read.
fn directory(view: &View, broker: BrokerId, partition: &PartitionId) -> String {
    let name = format!("{}-{}", partition.0, partition.1);
    let mut log_dirs = view.brokers[&broker].log_dirs.iter().flatten();
    match log_dirs.find(|dir| dir.replicas.contains_key(partition)) {
        Some(dir) => format!("{}/{name}", dir.path),
        None => name,
    }
}
