//! Campaigns in an election until its input ends, as a client or as the embedded node `node_2`.
//! `python-tests/bindings/test_lock_conformance.py` runs it, and describes its arguments.

use std::error::Error;
use std::future::pending;
use std::process::ExitCode;
use std::time::Duration;

use raft_node::client::{Client, ClientConfig};
use raft_node::lock::LockOptions;
use raft_node::machine::Machine;
use raft_node::store::{SetOptions, Store};
use raft_node::{Config, Failure, FailureCode, NodeBuilder};
use tokio::sync::watch;

/// Waits for the leadership, and holds it until it is lost or `cancel` is ready.
async fn lead(store: Store, name: &str, options: LockOptions, cancel: impl AsyncFn()) -> Result<(), Failure> {
    let lock = store.campaign_until(name, "v", options, cancel()).await?;
    println!("held, token {}", lock.token());
    tokio::select! {
        loss = lock.lost() => Err(loss),
        () = cancel() => lock.release().await,
    }
}

/// Holds a plain lease or a lock until `end` is ready. Only then asks whether it is still held.
async fn hold(
    store: Store,
    mode: &str,
    name: &str,
    ttl: Duration,
    end: impl Future<Output = ()>,
) -> Result<(), Failure> {
    if mode == "lock" {
        let lock = store.lock(name, LockOptions::default().ttl(ttl)).await?;
        println!("held, token {}", lock.token());
        end.await;
        return if lock.is_held() { lock.release().await } else { Err(lock.lost().await) };
    }
    let lease = store.lease(ttl).await?;
    store.set_with(name, "v", SetOptions::default().lease(lease.id())).await?;
    println!("held, token {}", lease.id());
    end.await;
    if lease.is_held() { lease.release().await } else { Err(lease.lost().await) }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).init();
    let [_, mode, port, peers, name, ttl_ms, timeout_ms] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: contender client|node|lease|lock PORT PEERS NAME TTL_MS TIMEOUT_MS".into());
    };
    let ttl = Duration::from_millis(ttl_ms.parse()?);
    let mut options = LockOptions::default().ttl(ttl);
    if timeout_ms != "0" {
        options = options.timeout(Duration::from_millis(timeout_ms.parse()?));
    }
    let (input, reader) = watch::channel(());
    std::thread::spawn(move || {
        std::io::stdin().lines().next();
        drop(reader);
    });
    let ended = if mode == "node" {
        let config = Config::new("node_2".parse()?, port.parse()?);
        let node = NodeBuilder::new(config).set("peers", peers)?.start(Machine::store())?;
        if timeout_ms != "0" {
            node.ready(Duration::from_secs(60)).await?;
        }
        let mut leading = Box::pin(lead(node.store(), name, options, pending));
        let ended = tokio::select! {
            ended = &mut leading => ended,
            () = input.closed() => Ok(()),
        };
        // This releases the lock, or leaves its queue.
        node.stop().await;
        ended
    } else {
        let config = ClientConfig { endpoints: vec![format!("127.0.0.1:{port}")], ..ClientConfig::default() };
        let store = Client::new(config)?.store();
        if mode == "client" {
            lead(store, name, options, || input.closed()).await
        } else {
            hold(store, mode, name, ttl, input.closed()).await
        }
    };
    match ended {
        Ok(()) | Err(Failure { code: FailureCode::Interrupted, .. }) => Ok(ExitCode::SUCCESS),
        Err(Failure { code: FailureCode::LeaseNotFound, .. }) => Ok(ExitCode::from(3)),
        Err(Failure { code: FailureCode::Conflict, .. }) => Ok(ExitCode::from(4)),
        Err(failure) => Err(failure.into()),
    }
}
