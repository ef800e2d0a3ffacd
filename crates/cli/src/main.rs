//! The klamm command: inspects and moves Kafka partition leadership, decodes the protocol, and
//! formats and runs nodes.

mod area;
mod args;
mod argv;
mod broker;
mod check;
mod cluster;
mod connect;
mod controller;
mod drill;
mod duration;
mod elect;
mod errors;
mod escape;
mod execution;
mod exit;
mod explain;
mod history;
mod input;
mod interrupt;
mod leaders;
mod leadership;
mod logging;
mod metadata;
mod node;
mod number;
mod output;
mod pages;
mod patterns;
mod properties;
mod quorum;
mod server;
mod storage;
mod table;
mod up;

use std::future::Future;
use std::process::ExitCode;

use args::Command;
use errors::Problem;
use exit::Exit;
use output::Output;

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
    let out = Output::detect();
    let result = match &cli.command {
        Command::Elect(args) => elect::run(args, &out),
        Command::Leaders(args) => leaders::run(args, &out),
        Command::Drain(args) => leadership::drain(args, &out),
        Command::Restore(args) => leadership::restore(args, &out),
        Command::Transfer(args) => leadership::transfer(args, &out),
        Command::Balance(args) => leadership::balance(args, &out),
        Command::Apply(args) => leadership::apply(args, &out),
        Command::Check(args) => check::run(args, &out),
        Command::Explain(args) => explain::run(args, &out),
        Command::Format(args) => storage::format(args, &out),
        Command::Info(args) => storage::info(args, &out),
        Command::RandomUuid(args) => storage::random_uuid(args, &out),
        Command::Controller(args) => controller::run(args, &out),
        Command::Broker(args) => broker::run(args, &out),
        Command::Server(args) => server::run(args, &out),
        Command::Up(args) => up::run(args, &out),
        Command::Drill(args) => drill::run(args, &out),
        Command::History(args) => history::run(args, &out),
        Command::Quorum(args) => quorum::run(args, &out),
        Command::Completions(args) => pages::completions(args, &out),
        Command::Man(args) => pages::man(args, &out),
    };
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

/// Runs a client command on a single-threaded runtime, which starts fastest.
fn block_on<T>(work: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| {
        Problem::failure("failed to start the async runtime")
            .because(error.to_string())
            .next("check the open file limit (ulimit -n)")
    })?;
    let result = runtime.block_on(work);
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
    result
}
