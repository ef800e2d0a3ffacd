//! The klamm command: inspects and moves Kafka partition leadership, decodes the protocol, and
//! formats and runs nodes.

mod args;
mod argv;
mod commands;
mod connect;
mod engines;
mod ui;

use std::process::ExitCode;

use crate::args::Command;
use crate::engines::leadership::conclude;
use crate::ui::exit::Exit;
use crate::ui::logging;
use crate::ui::output::Output;

fn main() -> ExitCode {
    let cli = match argv::parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(error) => {
            // Help goes to standard output and errors to standard error. Either may be closed.
            let _ = error.print();
            return if error.exit_code() == 0 {
                Exit::Done
            } else {
                Exit::Misuse
            }
            .into();
        }
    };
    connect::apply_krb5_config();
    ui::command::set_topics(cli.topics);
    ui::command::set_policy_flags(cli.policy_flags);
    let mut out = Output::detect();
    if cli.defers_json {
        out.defer_json();
    }
    let result = match &cli.command {
        Command::Elect(args) => commands::elect::run(args, &out),
        Command::Leaders(args) => commands::leaders::run(args, &out),
        Command::Drain(args) => commands::drain::run(args, &out),
        Command::Restore(args) => commands::restore::run(args, &out),
        Command::Transfer(args) => commands::transfer::run(args, &out),
        Command::Balance(args) => commands::balance::run(args, &out),
        Command::Apply(args) => commands::apply::run(args, &out),
        Command::Reassignments(args) => commands::reassignments::run(args, &out),
        Command::Check(args) => commands::check::run(args, &out),
        Command::Roll(args) => commands::roll::run(args, &out),
        Command::Recover(args) => commands::recover::run(args, &out),
        Command::Guard(args) => commands::guard::run(args, &out),
        Command::Explain(args) => commands::explain::run(args, &out),
        Command::Format(args) => commands::storage::format(args, &out),
        Command::Info(args) => commands::storage::info(args, &out),
        Command::RandomUuid(args) => commands::storage::random_uuid(args, &out),
        Command::Controller(args) => commands::controller::run(args, &out),
        Command::Broker(args) => commands::broker::run(args, &out),
        Command::Server(args) => commands::server::run(args, &out),
        Command::Up(args) => commands::up::run(args, &out),
        Command::Drill(args) => commands::drill::run(args, &out),
        Command::History(args) => commands::history::run(args, &out),
        Command::Quorum(args) => commands::quorum::run(args, &out),
        Command::Completions(args) => commands::pages::completions(args, args::command(), &out),
        Command::Man(args) => commands::pages::man(args, args::command(), &out),
    };
    let written = out.finish_json(result == Ok(Exit::Done));
    let result = conclude(result, written, &out);
    logging::flush();
    match result {
        Ok(exit) => exit.into(),
        Err(problem) => {
            let exit = problem.exit();
            logging::print_before_exit(move || out.problem(&problem));
            exit.into()
        }
    }
}
