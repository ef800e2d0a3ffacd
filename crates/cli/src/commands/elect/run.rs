use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use klamm_client::leadership::{Event, Poller, read_cluster};
use klamm_client::{Admin, ClientError, TopicPartition, TopicSelection};

use crate::connect::cluster::Cluster;
use crate::connect::metadata::{Elr, cluster};
use crate::connect::{Target, client_problem, read_problem};
use crate::engines::leadership::Journal;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::input;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::{Format, Output, WriteError};
use crate::ui::progress::Progress;

use super::args::{ElectArgs, ElectionType};
use super::election::Election;
use super::file;
use super::plan::{count_lagging, resolve};
use super::render;
use super::report::{Report, dry_run, report};
use super::request::{Request, Scope};

/// Runs `klamm elect`.
pub(crate) fn run(args: &ElectArgs, out: &Output) -> Result<Exit, Problem> {
    let mut request = Request::new(args)?;
    let target = Target::new(&args.connection, out)?;
    if target.is_controllers() {
        request.check_for_controllers()?;
    }
    if let Scope::File(path) = &request.scope {
        request.scope = Scope::Listed(read_list(path.as_deref())?);
    }
    crate::connect::block_on(elect(args, &request, &target, out))
}

fn read_list(path: Option<&Path>) -> Result<Vec<TopicPartition>, Problem> {
    let (name, bytes) = match path {
        Some(path) => (
            path.display().to_string(),
            input::file(path, file::MAX_BYTES),
        ),
        None => (
            "standard input".to_owned(),
            input::limited(std::io::stdin(), file::MAX_BYTES),
        ),
    };
    let text = bytes.and_then(input::text).map_err(|error| {
        Problem::misuse(format!("{name} cannot be read"))
            .because(error.to_string())
            .next("check what is given with --path-to-json-file")
    })?;
    file::parse(&name, &text)
}

/// Prints the predicted result of an unclean election and prompts the user for confirmation.
async fn confirm(
    request: &Request,
    forecast: Option<Report>,
    interrupt: &mut Interrupt,
    out: &Output,
) -> Result<(), Problem> {
    match forecast {
        Some(forecast) => out.talk(&render::preview(forecast, out.talk_look())),
        None => out.talk("No forecast is available: controllers do not serve topic metadata."),
    }
    if request.uses_null_list() {
        out.talk(
            "The election covers every partition that is leaderless when it runs, including \
                  those of topics that this user cannot describe.",
        );
    }
    match interrupt
        .race(out.confirm("Run the unclean election?"))
        .await
    {
        Ok(true) => Ok(()),
        Ok(false) => {
            Err(Problem::failure("nothing was elected").because("the election was not confirmed"))
        }
        Err(by) => {
            // End the prompt's line before the error is printed.
            out.talk("");
            Err(Problem::interrupted(by, "nothing was elected"))
        }
    }
}

async fn elect(
    args: &ElectArgs,
    request: &Request,
    target: &Target,
    out: &Output,
) -> Result<Exit, Problem> {
    let format = args.execution.output;
    let risks_data = request.election == ElectionType::Unclean && !request.dry_run;
    if risks_data {
        out.warn(
            "an unclean election may lose records permanently: the new leader may lack \
             acknowledged records, and the other replicas truncate their logs to match it. Only \
             leaderless partitions are affected.",
        );
    }
    // As with Apache Kafka's tool, scripts are not prompted.
    let prompts = risks_data && !args.execution.yes && out.can_ask();
    let mut interrupt = Interrupt::new();
    let interrupted = |by| Problem::interrupted(by, "nothing was elected");
    let admin = interrupt
        .race(target.connect())
        .await
        .map_err(interrupted)??;
    if let Some(timeout) = request.wait.filter(|_| !request.dry_run) {
        interrupt
            .race(wait_for_preferred(&admin, request, timeout, out))
            .await
            .map_err(interrupted)??;
    }
    let before = if target.is_controllers() {
        None
    } else {
        let described = interrupt
            .race(describe_before(
                &admin,
                &request.scope,
                request.dry_run || prompts,
            ))
            .await
            .map_err(interrupted)?;
        Some(described.map_err(|error| client_problem("failed to fetch metadata", &error))?)
    };
    let planned = resolve(request, before.as_ref())?;
    if let Some(path) = &request.plan_file {
        interrupt
            .race(save_plan(&admin, &planned, path))
            .await
            .map_err(interrupted)??;
    }
    if let (true, Some(before)) = (request.dry_run, &before) {
        show(&dry_run(request, &planned, before), format, out)?;
        let waves = request
            .batch_size
            .map_or(1, |size| planned.len().div_ceil(size.get()));
        if waves > 1 {
            out.talk(&format!("It would take {waves} waves."));
        }
        return Ok(Exit::Done);
    }
    if prompts {
        let forecast = before
            .as_ref()
            .map(|before| dry_run(request, &planned, before));
        confirm(request, forecast, &mut interrupt, out).await?;
    }
    let mut election = Election::new(target, &admin, request, out);
    election.execute(&planned, &mut interrupt).await;
    election.mark_unrequested(&planned);
    if election.results.is_empty() {
        if let Some(by) = election.interrupted {
            return Err(Problem::interrupted(
                by,
                "the election request got no response: leaders may have changed",
            ));
        }
        if let Some(problem) = election.problem {
            return Err(problem);
        }
    }
    let after = match &before {
        Some(before) => election.describe_after(before, &mut interrupt).await,
        None => None,
    };
    let report = report(
        request,
        election.results,
        before.as_ref(),
        after.as_ref(),
        election.interrupted.is_some(),
    );
    let shown = show(&report, format, out);
    if let Some(problem) = &election.problem {
        out.problem(problem);
    }
    shown?;
    Ok(match election.interrupted {
        Some(Interrupted(signal)) => Exit::Interrupted(signal),
        None if election.problem.is_some() || report.counts().failed > 0 => Exit::Failed,
        None => Exit::Done,
    })
}

/// Polls until the preferred replicas are in sync or the timeout expires.
async fn wait_for_preferred(
    admin: &Admin,
    request: &Request,
    timeout: Duration,
    out: &Output,
) -> Result<(), Problem> {
    let (mut poller, mut progress) = (Poller::new(timeout), Progress::new(out));
    loop {
        let cluster = describe(admin, &request.scope, Elr::NotWanted)
            .await
            .map_err(|error| client_problem("failed to fetch metadata", &error))?;
        let lagging = count_lagging(&resolve(request, Some(&cluster))?, &cluster);
        if lagging == 0 || !poller.tick().await {
            return Ok(());
        }
        progress.update(Event::Waiting(lagging));
    }
}

/// Saves the election as a plan file for `klamm apply`. The election's progress is not recorded in
/// the file: an election does not reorder replicas, so `klamm restore` has nothing to undo.
async fn save_plan(admin: &Admin, planned: &[TopicPartition], path: &Path) -> Result<(), Problem> {
    let mut journal = Journal::open(path)?;
    let cluster = read_cluster(admin).await.map_err(read_problem)?;
    let mut plan = klamm_plan::elect(
        &cluster,
        planned.iter().map(|tp| (&*tp.topic, tp.partition.0)),
    )
    .map_err(plan_problem)?;
    journal.admit(&mut plan, &cluster)?;
    journal.save(&plan)
}

/// Fetches cluster metadata before the election. Eligible leader replicas (ELR) need the slower,
/// paginated DescribeTopicPartitions API. They are fetched only if `forecast` is true and some
/// partition has an empty ISR. `forecast` means that the caller will predict the election's result.
async fn describe_before(
    admin: &Admin,
    scope: &Scope,
    forecast: bool,
) -> Result<Cluster, ClientError> {
    let cluster = describe(admin, scope, Elr::NotWanted).await?;
    if forecast
        && cluster
            .partitions
            .values()
            .any(|partition| partition.isr.is_empty())
    {
        return describe(admin, scope, Elr::Wanted).await;
    }
    Ok(cluster)
}

/// Fetches the metadata of the topics in `scope`.
pub(super) async fn describe(
    admin: &Admin,
    scope: &Scope,
    elr: Elr,
) -> Result<Cluster, ClientError> {
    let topics = match scope {
        Scope::Listed(partitions) => {
            let names: BTreeSet<_> = partitions.iter().map(|tp| tp.topic.clone()).collect();
            TopicSelection::named(names)
        }
        Scope::All | Scope::Selected(_) | Scope::File(_) => TopicSelection::All,
    };
    let mut cluster = cluster(admin, &topics, elr).await?;
    if let Scope::Selected(selection) = scope {
        cluster
            .partitions
            .retain(|tp, _| selection.names(&tp.topic));
    }
    Ok(cluster)
}

/// Prints the report. For machine-readable formats, advice and the summary go to standard error.
fn show(report: &Report, format: Format, out: &Output) -> Result<(), Problem> {
    let shown = match out.results(&render::results(report, format, out.look())) {
        Ok(()) | Err(WriteError::Closed) => Ok(()),
        Err(WriteError::Problem(problem)) => Err(problem),
    };
    // If standard output fails, the summary must still reach the user.
    if format != Format::Table || shown.is_err() {
        let look = out.talk_look();
        let advice = render::failures(report, look);
        out.talk(format!("{advice}{}", render::summary(report, look)).trim_end());
    }
    if report.visible_only {
        out.talk("Waves and dry runs cover only the topics that this user may describe.");
    }
    if report.brokers.is_none() && format == Format::Table {
        out.talk("Controllers serve no metadata: leaders before and after are not known.");
    }
    shown
}
