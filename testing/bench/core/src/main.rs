//! Measures how many entries three replicas handle in a second of CPU time, next to another library.
//!
//! ```text
//! raft-core-bench                      measures everything
//! raft-core-bench CASE BATCH ENTRIES   runs one case once, for a profiler
//! ```
#![forbid(unsafe_code)]

use bytes::Bytes;
use cpu_time::ProcessTime;
use mimalloc::MiMalloc;
use raft_core_bench::raft_rs::{ProposalMode, RaftRs};
use raft_core_bench::replicas::ReplicaCluster;
use raft_core_bench::store::StoreAlone;
use raft_core_bench::{Cluster, KEYS, commands, sets};

/// The allocator of `raft-server`.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// How often each case is measured, in turns with the others.
const ROUNDS: usize = 9;

const CASES: [&str; 5] = ["core", "raft-rs-single", "raft-rs-together", "core-store", "store"];

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [] => measure_all(),
        [case, batch, entries] => {
            let batch = batch.parse().expect("a number");
            let entries = entries.parse().expect("a number");
            println!("{:.0} entries a second", run(case, batch, entries));
        }
        _ => eprintln!("usage: raft-core-bench [CASE BATCH ENTRIES]\ncases: {}", CASES.join(", ")),
    }
}

/// Runs a case once. Returns the entries in a second of CPU time. So other programs disturb it little.
fn run(case: &str, batch: usize, entries: usize) -> f64 {
    let (mut cluster, commands): (Box<dyn Cluster>, Vec<Bytes>) = match case {
        "core" => (Box::new(ReplicaCluster::idle()), commands(entries)),
        "raft-rs-single" => (Box::new(RaftRs::new(ProposalMode::Single)), commands(entries)),
        "raft-rs-together" => (Box::new(RaftRs::new(ProposalMode::Together)), commands(entries)),
        "core-store" => (Box::new(ReplicaCluster::with_store()), sets(entries, KEYS)),
        "store" => (Box::new(StoreAlone::default()), sets(entries, KEYS)),
        _ => panic!("no case is called {case}: {}", CASES.join(", ")),
    };
    let began = ProcessTime::now();
    cluster.commit(&commands, batch);
    entries as f64 / began.elapsed().as_secs_f64()
}

fn measure_all() {
    println!("{:>5}  {:<18} {:>11}  {:>12}", "batch", "", "entries/s", "core is");
    for (batch, entries) in [(1, 20_000), (64, 200_000), (1024, 200_000)] {
        let rounds: Vec<[f64; 5]> =
            (0..ROUNDS).map(|_| CASES.map(|case| run(case, batch, entries))).collect();
        for (at, case) in CASES.into_iter().enumerate() {
            let rate = median(rounds.iter().map(|round| round[at]).collect());
            let ratio = median(rounds.iter().map(|round| round[0] / round[at]).collect());
            println!("{batch:>5}  {case:<18} {rate:>11.0}  {ratio:>6.2} times");
        }
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
