use std::time::{SystemTime, UNIX_EPOCH};

use klamm_server::format::{FormatError, NewScramCredential, Plan, Request};

use crate::engines::node::read_settings;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, show};

use super::args::FormatArgs;
use super::render;

/// Runs `klamm format`.
pub(crate) fn run(args: &FormatArgs, out: &Output) -> Result<Exit, Problem> {
    let request = request(args)?;
    let node = read_settings(&args.config, out)?;
    let plan = Plan::new(&node, &request).map_err(|error| refused(&error))?;
    plan.carry_out(now_ms()).map_err(|error| refused(&error))?;
    show(&render::formatted(&plan, args.output, out.look()), out)?;
    Ok(Exit::Done)
}

fn request(args: &FormatArgs) -> Result<Request, Problem> {
    let scram = args.add_scram.iter().map(|text| {
        let user = text.parse::<NewScramCredential>();
        user.map_err(|error| Problem::misuse(format!("--add-scram: {error}")))
    });
    Ok(Request {
        scram: scram.collect::<Result<_, _>>()?,
        cluster_id: match &args.cluster_id {
            Some(id) => id.clone(),
            None => super::new_id()?,
        },
        release: args.release_version,
        features: args.feature.clone(),
        quorum: args.quorum(),
        ignore_formatted: args.ignore_formatted,
    })
}

/// Converts an error from formatting the log directories to a user-facing error. The original text
/// already names the directory or flag, the cause and the next step.
fn refused(error: &FormatError) -> Problem {
    let what = "failed to format the directories";
    let problem = if error.is_misuse() {
        Problem::misuse(what)
    } else {
        Problem::failure(what)
    };
    problem.because(error.to_string())
}

/// The Unix time in milliseconds, or 0 if the clock is before 1970.
fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    })
}
