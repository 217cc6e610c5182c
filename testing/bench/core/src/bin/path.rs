//! `path NAME BATCH ENTRIES` runs one path once, for `testing/bench/instructions.py` and profilers.
#![forbid(unsafe_code)]

use mimalloc::MiMalloc;
use raft_core_bench::replicas::ReplicaCluster;
use raft_core_bench::store::StoreAlone;
use raft_core_bench::{Cluster, KEYS, commands, sets};

/// The allocator of `raft-server`.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, batch, entries] = &arguments[..] else { panic!("usage: path NAME BATCH ENTRIES") };
    let batch = batch.parse().expect("a number");
    let entries = entries.parse().expect("a number");
    match &name[..] {
        "replicas" => ReplicaCluster::idle().commit(&commands(entries), batch),
        "replicated-store" => ReplicaCluster::with_store().commit(&sets(entries, KEYS), batch),
        "store" => StoreAlone::default().commit(&sets(entries, KEYS), batch),
        _ => panic!("no path is called {name}: replicas, replicated-store, store"),
    }
}
