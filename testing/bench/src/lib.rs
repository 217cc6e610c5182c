//! Load generators for key-value stores. `raft-bench` speaks with raft-server, and with etcd's JSON gateway.
//! `raft-bench-grpc` speaks gRPC with either. Both have the same command line, send their requests at the
//! same moments, and print the same report.
//!
//! A load generator must use little CPU time, because it shares the host with the servers. So it has only one
//! thread that sends and receives.
#![forbid(unsafe_code)]

pub mod args;
mod http;
pub mod http_caller;
pub mod load;
mod pacing;
mod report;
pub mod requests;
pub mod values;
pub mod watch;

use std::iter::Skip;
use std::process::ExitCode;

use args::Args;
use mimalloc::MiMalloc;
use serde_json::Value;
use tokio::runtime::{Builder, LocalOptions};

/// TLS and the client of raft-node allocate several times for each message. The system's allocator needs more
/// CPU time for that, which the servers then lack.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Runs a load generator: parses the command line, and prints what `work` returns.
pub fn program(name: &str, work: impl AsyncFnOnce(Args) -> Result<Value, String>) -> ExitCode {
    run(name, args::HELP, Args::parse, work)
}

/// Runs a load generator that starts the nodes itself, in its own process.
pub fn program_with_nodes(name: &str, work: impl AsyncFnOnce(Args) -> Result<Value, String>) -> ExitCode {
    run(name, args::HELP_WITH_NODES, Args::parse_with_nodes, work)
}

fn run(
    name: &str,
    help: &str,
    parse: impl FnOnce(Skip<std::env::Args>) -> Result<Option<Args>, String>,
    work: impl AsyncFnOnce(Args) -> Result<Value, String>,
) -> ExitCode {
    let fail = |code: u8, message: &str| {
        eprintln!("{name}: {message}");
        ExitCode::from(code)
    };
    let args = match parse(std::env::args().skip(1)) {
        Ok(Some(args)) => args,
        Ok(None) => {
            println!("Usage: {name} {help}");
            return ExitCode::SUCCESS;
        }
        Err(message) => return fail(2, &message),
    };
    let runtime = match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
        Ok(runtime) => runtime,
        Err(error) => return fail(1, &format!("no runtime: {error}")),
    };
    match runtime.block_on(work(args)) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(message) => fail(1, &message),
    }
}
