//! `raft-bench-openraft`: measures writes and linearizable reads of three nodes of openraft in this process.
//! It has the options of `raft-bench-embedded`.
#![forbid(unsafe_code)]

mod cluster;
mod network;
mod storage;

use std::process::ExitCode;

use openraft::ReadPolicy;
use raft_bench::args::{Args, Operation};
use raft_bench::load::{self, Caller};
use raft_bench::program_with_nodes;
use raft_bench::values::{ValueGenerator, key};
use serde_json::Value;
use storage::{Map, Node, Write};
use tokio::runtime::Builder;

fn main() -> ExitCode {
    program_with_nodes("raft-bench-openraft", run)
}

async fn run(args: Args) -> Result<Value, String> {
    // The nodes have threads of their own, one for each core. The callers share another one.
    let runtime = Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("no runtime: {error}"))?;
    let (leader, map) = runtime.spawn(cluster::start()).await.map_err(|error| error.to_string())??;
    let report = load::run(&args, |operation, n| OpenraftCaller {
        leader: leader.clone(),
        map: map.clone(),
        operation,
        values: ValueGenerator::of_caller(&args, operation, n),
    });
    let report = report.await;
    runtime.shutdown_background();
    report
}

/// One of the callers of the leader.
struct OpenraftCaller {
    leader: Node,
    map: Map,
    operation: Operation,
    values: ValueGenerator,
}

impl Caller for OpenraftCaller {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        let key = key(number);
        if self.operation == Operation::Put {
            self.values.renew();
            let write = Write { key: key.into(), value: self.values.value().into() };
            return self.leader.client_write(write).await.map(drop).map_err(|error| error.to_string());
        }
        // A quorum confirms each read. `LeaseRead` would rely on clocks instead.
        self.leader.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(|error| error.to_string())?;
        match self.map.get(&key) {
            Some(value) if value.len() == self.values.value().len() => Ok(()),
            _ => Err("an answer without the value".to_owned()),
        }
    }
}
