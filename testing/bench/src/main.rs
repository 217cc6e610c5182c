//! `raft-bench`: measures writes, reads, transactions and watches of raft-server and etcd. See README.md.
#![forbid(unsafe_code)]

mod http2_caller;
mod raft_client;

use std::process::ExitCode;
use std::rc::Rc;

use http2_caller::Http2Caller;
use raft_bench::args::{Args, EndpointChoice, Operation, Protocol, TargetApi};
use raft_bench::http_caller::HttpCaller;
use raft_bench::requests::find_leader;
use raft_bench::{load, program, watch};
use raft_client::RaftCaller;
use serde_json::Value;

fn main() -> ExitCode {
    program("raft-bench", run)
}

async fn run(mut args: Args) -> Result<Value, String> {
    if args.watches.is_some() || args.leases > 0 {
        return Err("--watches and --leases are for raft-bench-grpc".to_owned());
    }
    if args.protocol == Protocol::Http2 && (args.in_flight.is_none() || args.tls.is_some()) {
        return Err("--protocol http2 is for --in-flight, without TLS".to_owned());
    }
    if args.in_flight.is_some() {
        if args.target != TargetApi::Raft || !matches!(args.operation, Operation::Put | Operation::Get) {
            return Err("--in-flight is for put and get of raft".to_owned());
        }
        if args.protocol == Protocol::Http2 {
            let callers = Http2Caller::sharing_a_connection(&args, find_leader(&args).await?).await?;
            return load::run(&args, callers).await;
        }
        // The client finds the leader itself.
        let callers = RaftCaller::sharing_a_client(&args)?;
        return load::run(&args, callers).await;
    }
    if args.route == EndpointChoice::Leader {
        args.endpoints = vec![find_leader(&args).await?];
    }
    let args = Rc::new(args);
    if args.operation == Operation::Watch {
        return watch::run(&args).await;
    }
    load::run(&args, HttpCaller::sharing_writers(&args)).await
}
