//! `klamm history`: leader and ISR changes and their causes, reconstructed from the metadata log.

mod args;
mod axis;
mod events;
mod outages;
mod page;
mod report;
mod scope;
mod summary;
mod timeline;

pub(crate) use args::HistoryArgs;

use crate::connect::Target;
use crate::engines::history::{directory, live};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, show};

pub(crate) fn run(args: &HistoryArgs, out: &Output) -> Result<Exit, Problem> {
    let filter = &args.filter;
    args.require_source()?;
    filter.validate()?;
    let page_file = args.html.as_deref().map(page::open).transpose()?;
    let (history, read_error) = match &args.dir {
        Some(dir) => directory::read(dir, filter, out)?,
        None => {
            let target = Target::new(&args.connection, out)?;
            (
                crate::connect::block_on(live::read(&target, filter, out))?,
                None,
            )
        }
    };
    if let Err(problem) = scope::check(&history, filter) {
        // The unreadable part of the log may cover the range.
        return Err(read_error.unwrap_or(problem));
    }

    show(
        &report::render(&history, filter, args.output, out.look()),
        out,
    )?;
    for warning in scope::warnings(&history, filter) {
        out.warn(&warning);
    }
    if let Some(file) = page_file {
        file.write(&page::render(&history, filter))?;
    }
    read_error.map_or(Ok(Exit::Done), Err)
}
