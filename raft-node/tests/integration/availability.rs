//! Tests the calls of a Rust program on a node that cannot have current data. `test_node_states.py` has the
//! same table for the other interfaces.

use std::time::Duration;

use raft_node::config::Storage;
use raft_node::node::{Change, Consistency};
use raft_node::store::prefix;
use raft_node::{App, Config, Failure, FailureCode, NodeBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::common::{TIMEOUT, free_port, until};

/// It expires in the calls that fail for lack of a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Responds with its value, so that copies with different values diverge at the first command.
#[derive(Serialize, Deserialize)]
struct Constant(bool);

impl App for Constant {
    const NAME: &'static str = "constant";
    type Command = ();
    type Answer = bool;
    type Question = ();
    type Reply = ();

    fn apply(&mut self, (): ()) -> bool {
        self.0
    }

    fn query(&self, (): ()) {}
}

fn outcome<T>(result: Result<T, Failure>) -> String {
    match result {
        Ok(_) => "ok".to_owned(),
        Err(Failure { code: FailureCode::NoLeader, .. }) => "no_leader".to_owned(),
        Err(Failure { code: FailureCode::Failed, .. }) => "failed".to_owned(),
        Err(other) => other.to_string(),
    }
}

fn configs(directory: &std::path::Path) -> [Config; 3] {
    let members = ["a", "b", "c"].map(|id| (id, free_port()));
    members.map(|(id, port)| {
        let mut config = Config::new(id.parse().unwrap(), port);
        config.peers = members.map(|(id, port)| (id.parse().unwrap(), format!("127.0.0.1:{port}"))).into();
        config.storage = Storage::Directory(directory.join(id));
        config.request_timeout = REQUEST_TIMEOUT;
        config
    })
}

/// Brings a node into the state for which it gives this reason, and checks the outcome of each call.
async fn check(reason: &str, error: &str, keep_alive: &str) {
    let directory = tempfile::tempdir().unwrap();
    let [a, b, mut node] = configs(directory.path()).map(|config| {
        let differs = reason == "diverged" && config.node_id.as_str() == "c";
        let mut builder = NodeBuilder::new(config);
        if reason == "diverged" {
            // From cluster version 6, only a corrupt store stops a node.
            builder.set("max_cluster_version", "5").unwrap();
        }
        builder.start(Constant(differs)).unwrap()
    });
    until(async || a.transfer(Some(a.config().node_id.clone()), None).await.is_ok()).await;
    let lease = a.store().with_timeout(TIMEOUT).grant_lease(TIMEOUT * 10).await.unwrap();
    node.ready(TIMEOUT).await.unwrap();
    let mut open = None;
    until(async || {
        open = node.store().watch(prefix("")).await.ok();
        open.is_some()
    })
    .await;
    match reason {
        "removed" => {
            let change = Change::Remove { id: node.config().node_id.clone(), force: true };
            a.change_members(change, Some(TIMEOUT)).await.unwrap();
        }
        "diverged" => drop(a.store().with_timeout(TIMEOUT).propose(None, "null".into()).await.unwrap()),
        "data_gone" => std::fs::rename(directory.path().join("c"), directory.path().join("moved")).unwrap(),
        _ => {
            open = None;
            b.stop().await;
            node.stop().await;
            until(async || a.leader().leader_id.is_none()).await;
            let mut config = node.config().clone();
            config.storage = Storage::Ephemeral;
            if reason == "not_added" {
                config.node_id = "d".parse().unwrap();
                (config.peers, config.join) = ([].into(), vec![a.config().advertised()]);
            }
            node = NodeBuilder::new(config).start(Constant(false)).unwrap();
        }
    }
    until(async || node.explain().await.reasons.iter().any(|found| found.code == reason)).await;
    // Calls see the new state at the end of the iteration that has reported it, so wait for the next one.
    node.explain().await;
    if let Some(mut open) = open {
        assert_eq!(
            outcome(timeout(TIMEOUT, open.next()).await.unwrap().unwrap()),
            error,
            "{reason}: open watch"
        );
    }
    let store = node.store();
    let read = async |consistency| store.with_consistency(consistency).get("k").await;
    let renewing = store.with_timeout(if keep_alive == "ok" { TIMEOUT } else { REQUEST_TIMEOUT });
    let (read, stale, watch, kept, ready) = tokio::join!(
        read(Consistency::Linearizable),
        read(Consistency::Stale),
        store.watch(prefix("")),
        renewing.renew_lease(lease),
        node.ready(REQUEST_TIMEOUT),
    );
    let found = [outcome(read), outcome(stale), outcome(watch), outcome(kept)];
    assert_eq!(found, [error, error, error, keep_alive], "{reason}");
    assert!(ready.is_err() && !node.explain().await.ok, "{reason}");
    tokio::join!(a.stop(), b.stop(), node.stop());
}

#[tokio::test]
async fn each_call_in_each_state() {
    for (reason, error, keep_alive) in [
        ("removed", "no_leader", "no_leader"),
        ("wiped", "no_leader", "no_leader"),
        ("not_added", "no_leader", "no_leader"),
        ("diverged", "failed", "failed"),
        ("data_gone", "no_leader", "ok"),
    ] {
        check(reason, error, keep_alive).await;
    }
}
