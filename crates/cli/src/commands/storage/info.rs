use klamm_server::format::{inspect, problems};

use crate::engines::node::read_settings;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, show};

use super::args::InfoArgs;
use super::render;

/// Runs `klamm info`.
pub(crate) fn run(args: &InfoArgs, out: &Output) -> Result<Exit, Problem> {
    let node = read_settings(&args.config, out)?;
    let directories = inspect(&node);
    let problems = problems(&node, &directories);
    let text = render::info(&directories, &problems, args.output, out.look());
    show(&text, out)?;
    Ok(if problems.is_empty() {
        Exit::Done
    } else {
        Exit::Failed
    })
}
