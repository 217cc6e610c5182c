//! `raft-bench-embedded`: measures writes and linearizable reads of three nodes of `raft-node` in this
//! process, without data on disk. The calls go to the leader, through its Rust API.
#![forbid(unsafe_code)]

mod nodes;

use std::process::ExitCode;

use raft_bench::args::{Args, Operation};
use raft_bench::load::{self, Caller};
use raft_bench::program_with_nodes;
use raft_bench::values::{ValueGenerator, key};
use raft_node::machine::Machine;
use raft_node::store::{Store, Value};
use raft_node::{Config, NodeBuilder};

fn main() -> ExitCode {
    program_with_nodes("raft-bench-embedded", run)
}

async fn run(args: Args) -> Result<serde_json::Value, String> {
    let start = |mut config: Config| {
        config.record_mib = args.record_mib;
        NodeBuilder::new(config).start(Machine::store())
    };
    let nodes = nodes::start(start).await.map_err(|error| error.to_string())?;
    let leader = nodes::leader(&nodes).await;
    load::run(&args, |operation, n| NodeCaller {
        leader: leader.store(),
        operation,
        values: ValueGenerator::of_caller(&args, operation, n),
    })
    .await
}

/// One of the callers of the leader.
struct NodeCaller {
    leader: Store,
    operation: Operation,
    values: ValueGenerator,
}

impl Caller for NodeCaller {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        let key = key(number);
        if self.operation == Operation::Put {
            self.values.renew();
            let value = Value::Bytes(self.values.value().to_owned().into());
            let written = self.leader.set(&key, value).await;
            return written.map(drop).map_err(|error| error.to_string());
        }
        let item = self.leader.get(&key).await.map_err(|error| error.to_string())?;
        match item.map(|item| item.value) {
            Some(Value::Bytes(value)) if value.len() == self.values.value().len() => Ok(()),
            _ => Err("an answer without the value".to_owned()),
        }
    }
}
