//! `raft-bench-grpc`: measures writes and linearizable reads of etcd over gRPC. It has the options of
//! `raft-bench`. With `--in-flight`, all requests share one HTTP/2 connection to each endpoint, as those of
//! etcd's own clients do.
#![forbid(unsafe_code)]

mod etcd;

use std::process::ExitCode;

use raft_bench::args::{Args, Operation, Route, Target};
use raft_bench::load::{self, Caller};
use raft_bench::program;
use raft_bench::requests::find_leader;
use raft_bench::values::{Source, key};
use serde_json::Value;
use tonic::transport::{Channel, Endpoint};

fn main() -> ExitCode {
    program("raft-bench-grpc", run)
}

async fn run(mut args: Args) -> Result<Value, String> {
    if !matches!(args.operation, Operation::Put | Operation::Get) || args.tls.is_some() {
        return Err("only put and get, without TLS".to_owned());
    }
    args.target = Target::Etcd;
    if args.route == Route::Leader {
        // etcd answers gRPC and JSON at the same port.
        args.endpoints = vec![find_leader(&args).await?];
    }
    let count = if args.in_flight.is_some() { args.endpoints.len() } else { args.connections as usize };
    let mut channels = Vec::new();
    for endpoint in args.endpoints.iter().cycle().take(count) {
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).map_err(|e| e.to_string())?;
        channels.push(endpoint.connect().await.map_err(|error| format!("connect: {error}"))?);
    }
    load::run(&args, |operation, n| GrpcCaller {
        channel: channels[n as usize % count].clone(),
        operation,
        values: Source::of_caller(&args, operation, n),
    })
    .await
}

struct GrpcCaller {
    channel: Channel,
    operation: Operation,
    values: Source,
}

impl Caller for GrpcCaller {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        let key = key(number).into_bytes();
        let answer = if self.operation == Operation::Put {
            self.values.renew();
            etcd::put(&self.channel, key, self.values.value().into()).await.map(|()| true)
        } else {
            let value = etcd::get(&self.channel, key).await;
            value.map(|value| value.is_some_and(|value| value.len() == self.values.value().len()))
        };
        match answer {
            Ok(true) => Ok(()),
            Ok(false) => Err("an answer without the value".to_owned()),
            Err(status) => Err(format!("{:?}", status.code())),
        }
    }
}
