//! Explores everything that can happen within bounds, and prints the result.
#![forbid(unsafe_code)]

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use raft_model::{Bounds, ResourceUsage, run};

/// Checks the real replica exhaustively within small bounds. Exits with 1 if a rule is broken, if the search
/// is incomplete, or if something that should be possible never happened.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    bounds: Bounds,
    /// Number of threads.
    #[arg(long, default_value_t = std::thread::available_parallelism().map_or(1, usize::from))]
    threads: usize,
    /// Stop after this many states, including repeated ones. Ten million take about 1.2 GiB of memory.
    #[arg(long, default_value_t = 40_000_000)]
    max_states: usize,
    /// Stop after this many seconds.
    #[arg(long, default_value_t = 1800)]
    seconds: u32,
    /// Plant this bug first, and stop at the first counterexample.
    #[cfg(feature = "planted-bugs")]
    #[arg(long)]
    bug: Option<String>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    #[allow(unused_mut)]
    let mut effort = ResourceUsage {
        threads: arguments.threads,
        max_states: arguments.max_states,
        timeout: Duration::from_secs(arguments.seconds.into()),
        until_broken: true,
    };
    #[cfg(feature = "planted-bugs")]
    if let Some(name) = &arguments.bug {
        use planted::{Bug, plant};
        let Some(bug) = Bug::ALL.iter().find(|bug| bug.name() == name) else {
            let names: Vec<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
            eprintln!("there is no bug {name}; there are {}", names.join(" "));
            return ExitCode::from(2);
        };
        plant(Some(*bug));
        // A single thread finds a shortest counterexample first.
        effort.threads = 1;
    }
    // Failed assertions of the replica are results, so do not print them.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if panic.location().is_some_and(|at| !at.file().contains("raft-core")) {
            print(panic);
        }
    }));
    let report = run(arguments.bounds, effort);
    print!("{report}");
    if let Some(peak) = peak_memory() {
        println!("peak memory: {peak}");
    }
    if report.complete && report.never_seen.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The peak memory, if the kernel reports it.
fn peak_memory() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(peak.trim().to_owned())
}
