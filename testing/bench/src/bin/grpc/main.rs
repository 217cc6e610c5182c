//! `raft-bench-grpc`: puts load on etcd's API over gRPC, at etcd or at raft-server. It has the options of
//! `raft-bench`. With `--in-flight`, all requests share one HTTP/2 connection to each endpoint, as those of
//! etcd's own clients do.
#![forbid(unsafe_code)]

mod channel;
mod proto;
mod streams;

use std::process::ExitCode;

use channel::Channel;
use raft_bench::args::{Args, EndpointChoice, Operation, TargetApi};
use raft_bench::load::{self, Caller};
use raft_bench::program;
use raft_bench::requests::find_leader;
use raft_bench::values::{ValueGenerator, key};
use serde_json::Value;

fn main() -> ExitCode {
    program("raft-bench-grpc", run)
}

async fn run(mut args: Args) -> Result<Value, String> {
    if args.operation == Operation::Txn || args.tls.is_some() {
        return Err("only put, get and watch, without TLS".to_owned());
    }
    args.target = TargetApi::Etcd;
    if args.route == EndpointChoice::Leader {
        // gRPC and JSON have the same port.
        args.endpoints = vec![find_leader(&args).await?];
    }
    let count = if args.in_flight.is_some() { args.endpoints.len() } else { args.connections as usize };
    let mut channels = Vec::new();
    for endpoint in args.endpoints.iter().cycle().take(count) {
        channels.push(Channel::open(*endpoint).await.map_err(|error| format!("connect: {error}"))?);
    }
    if args.operation == Operation::Watch {
        return streams::run(&args, &channels).await;
    }
    load::run(&args, |operation, n| GrpcCaller {
        channel: channels[n as usize % count].clone(),
        operation,
        values: ValueGenerator::of_caller(&args, operation, n),
        request: Vec::new(),
    })
    .await
}

struct GrpcCaller {
    channel: Channel,
    operation: Operation,
    values: ValueGenerator,
    request: Vec<u8>,
}

impl Caller for GrpcCaller {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        self.request.clear();
        proto::push_bytes(&mut self.request, 1, key(number).as_bytes());
        if self.operation == Operation::Put {
            self.values.renew();
            proto::push_bytes(&mut self.request, 2, self.values.value().as_bytes());
            return self.channel.call("/etcdserverpb.KV/Put", &self.request, |_| ()).await;
        }
        // Without `serializable`, the read is linearizable.
        let length = |response: &[u8]| Some(proto::bytes(proto::bytes(response, 2)?, 5)?.len());
        match self.channel.call("/etcdserverpb.KV/Range", &self.request, length).await? {
            Some(length) if length == self.values.value().len() => Ok(()),
            _ => Err("an answer without the value".to_owned()),
        }
    }
}
