//! The `raft-sim` command: runs seeds on all cores, and prints those that fail. It can also trace or minimise
//! them.
#![forbid(unsafe_code)]

mod election_report;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
#[cfg(feature = "planted-bugs")]
use planted::Bug;
use raft_sim::recorded_history::{HistoryReport, RecordedHistory};
use raft_sim::{Coverage, Fault, Options, RunResult, RunStats};
use raft_sim::{minimise, playground, run_forcing, run_with_coverage};

/// A deterministic simulator. Each seed runs a cluster of the production replica under random faults.
#[derive(Debug, Parser)]
#[command(name = "raft-sim", after_long_help = include_str!("recorded_history/format.txt"))]
struct Args {
    /// How many seeds to run.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Stop after this many seconds, even if seeds remain.
    #[arg(long, value_name = "SECONDS")]
    seconds: Option<u64>,
    /// Run only this seed.
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Print the event log of the run of --seed.
    #[arg(long, requires = "seed")]
    story: bool,
    /// Minimise a failing run: remove the faults and operations that the failure does not need.
    #[arg(long)]
    minimise: bool,
    /// Disable these faults.
    #[arg(long, value_delimiter = ',', value_name = "FAULT,…", value_parser = fault_named)]
    without: Vec<Fault>,
    /// Enable these faults in every seed, at their highest rate. For example: disk.gone-back,node.wipe
    #[arg(long, value_delimiter = ',', value_name = "FAULT,…", value_parser = fault_named)]
    force: Vec<Fault>,
    /// Limit the clients to this many operations.
    #[arg(long, value_name = "N")]
    operations: Option<u64>,
    /// Instead of simulating, check the linearizability of a history that real clients recorded in this file,
    /// one operation per line.
    #[arg(long, value_name = "FILE", exclusive = true)]
    history: Option<PathBuf>,
    /// Repeat the experiment of the paper's Figure 16: crash leaders, and show how long the cluster has none.
    #[arg(long, conflicts_with_all = ["seeds", "from", "seed"])]
    elections: bool,
    /// Write the time of each trial of --elections to this file.
    #[arg(long, value_name = "FILE", requires = "elections")]
    csv: Option<PathBuf>,
    /// The number of threads. Defaults to the number of cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Plant each deliberate bug in turn, and show which check catches it, after how many seeds.
    #[cfg(feature = "planted-bugs")]
    #[arg(long)]
    bugs: bool,
    /// Plant this deliberate bug.
    #[cfg(feature = "planted-bugs")]
    #[arg(long, value_name = "BUG")]
    bug: Option<String>,
    /// Show how often each fault fired.
    #[arg(long)]
    faults: bool,
}

impl Args {
    /// The name of the bug that is planted.
    fn planted(&self) -> Option<&str> {
        #[cfg(feature = "planted-bugs")]
        return self.bug.as_deref();
        #[cfg(not(feature = "planted-bugs"))]
        None
    }
}

fn fault_named(name: &str) -> Result<Fault, String> {
    Fault::named(name).ok_or_else(|| format!("there is no fault {name:?}; --faults shows all of them"))
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(path) = &args.history {
        return history(path);
    }
    if args.elections {
        return election_report::print(jobs(&args), args.csv.as_deref());
    }
    if let Some(fault) = args.force.iter().find(|fault| args.without.contains(fault)) {
        eprintln!("raft-sim: {} is in both --force and --without; remove it from one", fault.name());
        return ExitCode::from(2);
    }
    #[cfg(feature = "planted-bugs")]
    if let Some(name) = &args.bug {
        let Some(bug) = Bug::ALL.iter().find(|bug| bug.name() == name) else {
            eprintln!("raft-sim: there is no bug {name:?}; --bugs shows all of them");
            return ExitCode::from(2);
        };
        planted::plant(Some(*bug));
    } else if args.bugs {
        // Outside the patched copy that `plant.py` builds, this panics with advice, which the hook below
        // would hide.
        planted::plant(None);
    }
    // Failing seeds are reported below, so do not print their panics.
    std::panic::set_hook(Box::new(|_| {}));
    #[cfg(feature = "planted-bugs")]
    if args.bugs {
        return bugs(&args);
    }
    let options =
        Options { without: args.without.clone(), operations: args.operations, wants_story: args.story };
    match args.seed {
        Some(seed) => run_one_seed(seed, &options, &args),
        None => run_seeds(&options, &args),
    }
}

/// Checks a recorded history, and prints the result.
fn history(path: &Path) -> ExitCode {
    let began = Instant::now();
    let recorded = match RecordedHistory::read(path) {
        Ok(recorded) => recorded,
        Err(error) => {
            eprintln!("raft-sim: {error}");
            return ExitCode::from(2);
        }
    };
    let HistoryReport { operations, keys, longest, violations } = recorded.check();
    let seconds = began.elapsed().as_secs_f64();
    violations.iter().for_each(|violation| println!("{violation}"));
    let verdict = match violations.len() {
        0 => "linearizable, each write once".to_owned(),
        violations => format!("{violations} violations"),
    };
    let size = format!("{operations} operations on {keys} keys, at most {longest} on one");
    println!("{size}, checked in {seconds:.2} s: {verdict}");
    if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn jobs(args: &Args) -> usize {
    args.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, Into::into))
}

/// Prints each planted bug with the first seed and the check that caught it, as in `tests/bugs.txt`.
#[cfg(feature = "planted-bugs")]
fn bugs(args: &Args) -> ExitCode {
    let mut planted = 0;
    let mut missed = 0;
    for bug in Bug::simulated() {
        planted += 1;
        match raft_sim::bugs::find_failing_seed(bug, args.seeds, jobs(args)) {
            Some(caught) => println!("{:<32} {:>4}  {}", bug.name(), caught.seed, caught.failure.check),
            None => {
                missed += 1;
                println!("{:<32} missed in {} seeds", bug.name(), args.seeds);
            }
        }
    }
    eprintln!("{planted} bugs planted, {missed} missed");
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_one_seed(seed: u64, options: &Options, args: &Args) -> ExitCode {
    let began = Instant::now();
    let found = run_forcing(seed, options, &args.force);
    found.story.iter().for_each(|line| println!("{line}"));
    println!("{}", found.counts.to_text(began.elapsed().as_secs_f64()));
    if args.faults {
        print!("{}", found.counts.faults_to_text());
    }
    report(&found, options, args);
    if found.failure.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn report(found: &RunResult, options: &Options, args: &Args) {
    let Some(failure) = &found.failure else { return };
    println!("seed {} fails: {}", found.seed, failure.message);
    println!("  replay: {}", replay(found.seed, options, args));
    // The playground shows neither forced faults nor the second cluster of a seed.
    let print_link = |options: &Options| {
        if args.force.is_empty() && failure.check != "One History" {
            println!("  watch: {}", playground_hint(found.seed, options, args));
        }
    };
    print_link(options);
    if args.minimise
        && let Some((smallest, found)) = minimise::minimise_forcing(found.seed, options, &args.force)
    {
        let kinds = found.counts.fired.iter().filter(|fired| **fired > 0).count();
        println!("  smallest: {} ({kinds} kinds of faults)", replay(found.seed, &smallest, args));
        print_link(&smallest);
    }
}

/// Returns the link that opens a failing seed in the playground, and the command that serves it.
fn playground_hint(seed: u64, options: &Options, args: &Args) -> String {
    let link = playground::link_of_seed(seed, options, args.planted());
    let mut file = String::new();
    // Only this program has the planted bug, so it captures the run itself.
    if let Some(bug) = args.planted() {
        let name = format!("{bug}-{seed}-{}.json", options.without.len());
        let path = std::env::current_exe().unwrap_or_default().with_file_name(name);
        if let Err(error) = std::fs::write(&path, playground::save(seed, options, bug)) {
            return format!("cannot write {}: {error}", path.display());
        }
        file = format!(" {}", path.display());
    }
    format!("http://localhost:{}/#{link} after cargo run --release -- playground{file}", playground::PORT)
}

fn replay(seed: u64, options: &Options, args: &Args) -> String {
    let mut line = match args.planted() {
        Some(bug) => format!("testing/mutants/plant.py run -p raft-sim -- --bug {bug} --seed {seed} --story"),
        None => format!("cargo run --profile proof -p raft-sim -- --seed {seed} --story"),
    };
    for (flag, faults) in [("--force", &args.force), ("--without", &options.without)] {
        if !faults.is_empty() {
            let names: Vec<&str> = faults.iter().map(|fault| fault.name()).collect();
            line += &format!(" {flag} {}", names.join(","));
        }
    }
    if let Some(operations) = options.operations {
        line += &format!(" --operations {operations}");
    }
    line
}

fn run_seeds(options: &Options, args: &Args) -> ExitCode {
    let began = Instant::now();
    let end = args.from.saturating_add(args.seeds);
    println!("seeds {}..{end}", args.from);
    let shows_progress = std::io::stderr().is_terminal();
    let next = AtomicU64::new(args.from);
    let is_over = AtomicBool::new(false);
    let total = Mutex::new(RunStats::default());
    let total_coverage = Mutex::new(Coverage::default());
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..jobs(args).max(1) {
            scope.spawn(|| {
                let mut counts = RunStats::default();
                let mut coverage = Coverage::default();
                while !is_over.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        break;
                    }
                    let found = run_with_coverage(seed, options, &args.force, &mut coverage);
                    counts.add(&found.counts);
                    if shows_progress && seed.is_multiple_of(20) {
                        eprint!("{} of {} seeds\r", seed - args.from, args.seeds);
                    }
                    if found.failure.is_some() {
                        let mut failed = failed.lock().expect("nobody panics holding it");
                        failed.push(found);
                        is_over.fetch_or(failed.len() >= 10, Ordering::Relaxed);
                    }
                    let late = |limit| began.elapsed() >= Duration::from_secs(limit);
                    is_over.fetch_or(args.seconds.is_some_and(late), Ordering::Relaxed);
                }
                total.lock().expect("nobody panics holding it").add(&counts);
                total_coverage.lock().expect("nobody panics holding it").add(&coverage);
            });
        }
    });
    if shows_progress {
        eprint!("\x1b[K");
    }
    let counts = total.into_inner().expect("done");
    let failed = failed.into_inner().expect("done");
    println!("{}", total_coverage.into_inner().expect("done"));
    println!("{}", counts.to_text(began.elapsed().as_secs_f64()));
    if args.faults {
        print!("{}", counts.faults_to_text());
    }
    let never: Vec<&str> = counts.never_fired().map(Fault::name).collect();
    if !never.is_empty() {
        println!("never fired: {}", never.join(", "));
    }
    for found in &failed {
        report(found, options, args);
    }
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
