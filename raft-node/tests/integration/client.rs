//! Tests the client with running nodes, while connections and nodes fail.

mod callers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raft_node::client::Client;
use raft_node::config::Storage;
use raft_node::core::types::NodeId;
use raft_node::{Config, FailureCode, Node};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::{client_config, free_port, until};
use raft_node::NodeBuilder;
use raft_node::machine::Machine;

// Runs the example's test, for which cargo would otherwise link another program.
#[path = "../../examples/bank.rs"]
#[expect(dead_code, reason = "its `main`")]
mod bank;

/// Starts a cluster in this process. Returns each node with its address.
fn cluster(size: usize) -> Vec<(Node, String)> {
    let ports: Vec<_> = (0..size).map(|_| free_port()).collect();
    let id = |n: usize| NodeId::new(&format!("node_{n}")).unwrap();
    let peers: BTreeMap<_, _> = (0..size).map(|n| (id(n), format!("127.0.0.1:{}", ports[n]))).collect();
    (0..size)
        .map(|n| {
            let mut config = Config::new(id(n), ports[n]);
            config.peers.clone_from(&peers);
            config.storage = Storage::Ephemeral;
            (NodeBuilder::new(config).start(Machine::store()).unwrap(), peers[&id(n)].clone())
        })
        .collect()
}

/// Waits until all members have met. Before that, the cluster could not continue without one of them.
async fn formed(nodes: &[(Node, String)]) {
    for (node, _) in nodes {
        until(async || node.explain().await.ok).await;
    }
}

fn client(endpoints: Vec<String>) -> Client {
    Client::new(client_config(endpoints)).unwrap()
}

/// Forwards connections to `target`. Closes every third one instead of returning the answer, so the client
/// cannot know whether the request had an effect.
async fn losing_proxy(target: String) -> (String, Arc<AtomicUsize>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let results = Arc::new(AtomicUsize::new(0));
    let lost = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&lost);
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let target = target.clone();
            let results = Arc::clone(&results);
            let lost = Arc::clone(&counted);
            tokio::spawn(async move {
                let far = TcpStream::connect(target).await.unwrap();
                let (mut from_near, mut to_near) = near.into_split();
                let (mut from_far, mut to_far) = far.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut from_near, &mut to_far).await });
                let mut buffer = vec![0; 64 << 10];
                while let Ok(count @ 1..) = from_far.read(&mut buffer).await {
                    if results.fetch_add(1, Ordering::Relaxed) % 3 == 2 {
                        lost.fetch_add(1, Ordering::Relaxed);
                        return;
                    }
                    if to_near.write_all(&buffer[..count]).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    (address, lost)
}

#[tokio::test]
async fn writes_apply_once_although_responses_are_lost() {
    let nodes = cluster(1);
    let (proxy, lost) = losing_proxy(nodes[0].1.clone()).await;
    let client = client(vec![proxy]);
    for turn in 0..100 {
        let key = format!("k{turn}");
        client.store().set(&key, 1).await.unwrap();
        // If the deletion were applied twice, the second one would find no key.
        assert!(client.store().delete(&key).await.unwrap().deleted, "turn {turn}");
    }
    assert!(lost.load(Ordering::Relaxed) > 60, "{lost:?}");
    nodes[0].0.stop().await;
}

#[tokio::test]
async fn concurrent_writes_apply_once_although_responses_are_lost() {
    let nodes = cluster(1);
    let (proxy, _) = losing_proxy(nodes[0].1.clone()).await;
    let client = client(vec![proxy]);
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..8 {
        let client = client.clone();
        writers.spawn(async move {
            for turn in 0..25 {
                let key = format!("{writer}/{turn}");
                client.store().set(&key, b"x").await.unwrap();
                assert!(client.store().delete(&key).await.unwrap().deleted, "{key}");
            }
        });
    }
    writers.join_all().await;
    nodes[0].0.stop().await;
}

#[tokio::test]
async fn a_client_continues_after_the_leader_fails() {
    let nodes = cluster(3);
    let client = client(nodes.iter().map(|(_, address)| address.clone()).collect());
    formed(&nodes).await;
    for turn in 0..20 {
        client.store().set(&format!("k{turn}"), turn).await.unwrap();
    }
    let mut leader = None;
    until(async || {
        leader = client.status().await.unwrap().leader_id;
        leader.is_some()
    })
    .await;
    let (gone, left): (Vec<_>, Vec<_>) =
        nodes.into_iter().partition(|(node, _)| Some(node.config().node_id.as_str()) == leader.as_deref());
    gone[0].0.stop().await;
    for turn in 0..20 {
        let key = format!("k{turn}");
        let value = client.store().get(&key).await.unwrap().unwrap().value;
        assert_eq!(value, raft_node::client::Value::Json(turn.to_string().into()));
        assert!(client.store().delete(&key).await.unwrap().deleted, "{key}");
    }
    left[0].0.stop().await;
    let error = client.with_timeout(Duration::from_millis(700)).store().set("k", 1).await.unwrap_err();
    let expected =
        matches!(error.code, FailureCode::NoLeader | FailureCode::Timeout | FailureCode::OutcomeUnknown);
    assert!(expected, "one of three cannot lead: {error:?}");
    left[1].0.stop().await;
}
