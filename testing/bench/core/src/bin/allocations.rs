//! Counts how often memory is allocated for each entry. A program of its own, because counting takes time.
#![forbid(unsafe_code)]

use std::alloc::System;

use raft_core_bench::raft_rs::{ProposalMode, RaftRs};
use raft_core_bench::replicas::ReplicaCluster;
use raft_core_bench::{Cluster, commands, sets};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const ENTRIES: usize = 65_536;

/// A name, and what creates the cluster.
type Case = (&'static str, fn() -> Box<dyn Cluster>);

fn main() {
    println!("allocations an entry in batches of {:>6} {:>6} {:>6}", 1, 64, 1024);
    let cases: [Case; 4] = [
        ("core", || Box::new(ReplicaCluster::idle())),
        ("core-store", || Box::new(ReplicaCluster::with_store())),
        ("raft-rs-single", || Box::new(RaftRs::new(ProposalMode::Single))),
        ("raft-rs-together", || Box::new(RaftRs::new(ProposalMode::Together))),
    ];
    for (name, cluster) in cases {
        let counts = [1, 64, 1024].map(|batch| {
            let mut cluster = cluster();
            let commands = if name == "core-store" { sets(ENTRIES, 1000) } else { commands(ENTRIES) };
            let region = Region::new(ALLOCATOR);
            cluster.commit(&commands, batch);
            let change = region.change();
            (change.allocations + change.reallocations) as f64 / ENTRIES as f64
        });
        println!("{name:<34} {:>6.2} {:>6.2} {:>6.2}", counts[0], counts[1], counts[2]);
    }
}
