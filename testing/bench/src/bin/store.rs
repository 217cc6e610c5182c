//! `raft-bench-store`: the program of the Rust rows in `breadth/`. With an address it is a client, and with a
//! port and a directory it embeds a node. It reads lines of an operation and a size, and responds to each
//! with a count.
#![forbid(unsafe_code)]

use std::error::Error;
use std::time::Duration;

use raft_node::client::{Client, ClientConfig};
use raft_node::config::Storage;
use raft_node::lock::LockOptions;
use raft_node::machine::Machine;
use raft_node::queue::{DEFAULT_KEEP, QueueOptions};
use raft_node::store::{Op, Store, Txn, prefix};
use raft_node::{Config, NodeBuilder};
use tokio::task::JoinSet;

const VALUE: &[u8] = &[b'v'; 100];
const PER_TXN: usize = 1000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let store = match &arguments[..] {
        [address] => {
            Client::new(ClientConfig { endpoints: vec![address.clone()], ..ClientConfig::default() })?.store()
        }
        [port, directory] => {
            let mut config = Config::single("solo".parse()?, port.parse()?);
            config.storage = Storage::Directory(directory.into());
            NodeBuilder::new(config).start(Machine::store())?.store()
        }
        _ => return Err("usage: raft-bench-store ADDRESS | PORT DIRECTORY".into()),
    };
    let store = store.with_timeout(Duration::from_mins(1));
    store.set("connect", "").await?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let (operation, size) = line.split_once(' ').ok_or("a line needs an operation and a size")?;
        let size = size.parse()?;
        let mut done = 0;
        while done < size {
            done += step(&store, operation, done, size).await?;
        }
        println!("{done}");
    }
    Ok(())
}

fn key(number: usize) -> String {
    format!("k/{number:08}")
}

/// Runs the next part of an operation, and returns by how much its count grows.
async fn step(store: &Store, operation: &str, done: usize, size: usize) -> Result<usize, Box<dyn Error>> {
    match operation {
        "set" => Ok(store.set(&key(done), VALUE).await.map(|_| 1)?),
        "get" => Ok(store.get(&key(done)).await?.map(|_| 1).ok_or("a key is missing")?),
        "txn" => {
            let numbers = done..size.min(done + PER_TXN);
            let sets = numbers.fold(Txn::new(), |txn, number| txn.then(Op::set(key(number), VALUE)));
            Ok(store.txn(sets).await?.results.len())
        }
        "list" => Ok(store.range(prefix("k/")).await?.items.len()),
        "watch" => {
            let start = store.entry("connect").await?.ok_or("the first key is missing")?.revision;
            let mut watch = store.watch_since(prefix("k/"), start).await?;
            let mut changes = 0;
            while changes < size {
                changes += watch.next().await.ok_or("the watch has ended")??.changes.len();
            }
            Ok(changes)
        }
        "lock" => {
            store.lock("lock", LockOptions::default()).await?.release().await?;
            Ok(1)
        }
        "waiters" => many_waiters(store, size).await,
        "job" | "result" => {
            let queue = store.queue("jobs", QueueOptions::default());
            let id = queue.put(VALUE).await?;
            let job = queue.claim(store.timeout()).await?.ok_or("the job is missing")?;
            if operation == "job" {
                return Ok(job.ack([]).await?.into());
            }
            job.ack_with([], VALUE, DEFAULT_KEEP).await?;
            Ok(queue.result(&id, store.timeout()).await.map(|_| 1)?)
        }
        _ => Err(format!("unknown operation {operation}").into()),
    }
}

/// Holds a lock until that many tasks wait for it. Each then takes it once.
async fn many_waiters(store: &Store, count: usize) -> Result<usize, Box<dyn Error>> {
    let options = || LockOptions::default().ttl(Duration::from_mins(1));
    let first = store.lock("lock", options()).await?;
    let mut turns = JoinSet::new();
    for _ in 0..count {
        let store = store.clone();
        turns.spawn(async move { store.lock("lock", options()).await?.release().await });
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    first.release().await?;
    Ok(turns.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.len())
}
