//! The `raft-server` command as a library, which the binary and the Python package share. It runs nodes,
//! local clusters, a dashboard, a client and demos. It only translates arguments and results: `raft-node`
//! contains the nodes and clients.
#![forbid(unsafe_code)]

mod arg_parsers;
mod args;
mod atomic_file;
mod backup;
mod certs;
mod client;
mod cluster;
mod dashboard;
mod demo;
mod etcd;
mod failure;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod import;
mod invocation;
mod logging;
mod node;
mod path_expansion;
#[cfg(feature = "playground")]
mod playground;
mod progress;
mod quota;
mod recover;
mod replay;
mod restore;
mod settings;
mod signals;
mod start_advice;
mod text_table;

use std::ffi::OsString;
use std::io::Write;

use args::{Cli, Command};
use failure::Failure;
pub use invocation::Program;
use raft_common::system::threads::outlive_the_file_size_limit;

/// Runs the command and returns its exit code. `arguments` does not contain the program's name. Call this
/// only once, at the end of a process, because it takes over signals and logging.
pub fn main_with(program: Program, arguments: impl IntoIterator<Item = OsString>) -> u8 {
    let arguments = program.implied_command().into_iter().chain(arguments);
    invocation::remember(program);
    // This applies to all files that the command writes: a node's data, a backup, or a log in a file.
    outlive_the_file_size_limit();
    raft_platform::process::enable_terminal_escapes();
    let code = match args::parse(arguments).and_then(run) {
        Ok(()) => 0,
        Err(failure) if cluster::is_child() => cluster::report_to_parent(&failure),
        Err(failure) => failure.report(),
    };
    // Only Rust programs flush stdout automatically when they end.
    let _ = std::io::stdout().flush();
    code
}

fn run(cli: Cli) -> Result<(), Failure> {
    // A node has a log of its own.
    if !matches!(cli.command, None | Some(Command::Etcd(_))) {
        logging::print_platform_warnings();
    }
    match cli.command {
        None => node::run(cli.node),
        Some(Command::Completions { shell }) => Ok(std::io::stdout().write_all(&args::completions(shell))?),
        Some(Command::Cluster(args)) => cluster::run(&args),
        Some(Command::Dashboard(args)) => dashboard::run(&args),
        #[cfg(feature = "playground")]
        Some(Command::Playground(args)) => playground::run(&args),
        Some(Command::Client(args)) => client::run(args),
        Some(Command::Demo(args)) => demo::run(&args),
        Some(Command::Replay(args)) => replay::run(&args),
        Some(Command::Recover(args)) => recover::run(&args),
        Some(Command::Backup(args)) => backup::run(args),
        Some(Command::Restore(args)) => restore::run(&args),
        Some(Command::Etcd(args)) => etcd::run(&args),
        Some(Command::Import(args)) => import::run(args),
        Some(Command::Certs(args)) => certs::run(&args),
    }
}

/// Creates the runtime that waits for signals, child processes and responses. Nodes use their own threads.
///
/// # Errors
/// When the operating system refuses.
fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::usage(format!("cannot start: {error}")))
}

/// Runs the command's work, but does not wait for leftover blocking tasks: if a DNS server is down, a lookup
/// may block for seconds.
fn run_to_completion<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = runtime()?;
    let done = runtime.block_on(work);
    runtime.shutdown_background();
    done
}
