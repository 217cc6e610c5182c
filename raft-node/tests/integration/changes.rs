//! `Store::changes`, on an embedded node and through a client.

use std::time::Duration;

use raft_node::client::Client;
use raft_node::machine::Machine;
use raft_node::store::{Consistency, Request, Revision, Store};
use raft_node::{FailureCode, Node, NodeBuilder, Replicated, testing};

use crate::common::{Empty, client_config, solo, until};

// Runs the example's test, for which cargo would otherwise link another program.
#[path = "../../examples/timer.rs"]
#[expect(dead_code, reason = "its `main`")]
mod timer;

const LONG: Duration = Duration::from_mins(1);
const SHORT: Duration = Duration::from_millis(20);

fn client_of<'a>(nodes: impl IntoIterator<Item = &'a Replicated<Empty>>) -> Store {
    let endpoints = nodes.into_iter().map(|object| object.node().listens_on().to_string()).collect();
    Client::new(client_config(endpoints)).unwrap().store()
}

async fn until_watchers(node: &Node, count: usize) {
    let line = format!("\nraft_watchers {count}\n");
    until(async || node.metrics().await.contains(&line)).await;
}

#[tokio::test]
async fn a_revision_is_valid_on_every_node_and_a_wait_outlasts_its_node() {
    let mut nodes = testing::start(3, Empty::default).await.unwrap();
    let leader = nodes.leader().await.unwrap();
    let stopping = (leader + 1) % 3;
    nodes[leader].propose(&()).await.unwrap();
    let first = nodes[leader].store().changes(None, None, LONG).await.unwrap();
    nodes[leader].store().set("key", 1).await.unwrap();
    for store in nodes.iter().flat_map(|object| [object.store(), client_of([object])]) {
        assert_eq!(store.changes(Some("empty"), Some(first), SHORT).await, Ok(first));
        for after in [None, Some(Revision(first.0 - 1)), Some(Revision(u64::MAX))] {
            assert_eq!(store.changes(None, after, LONG).await, Ok(first));
        }
    }

    let client = client_of([&nodes[stopping], &nodes[leader]]);
    let change = async {
        until_watchers(nodes[stopping].node(), 1).await;
        nodes.stop(stopping).await;
        until_watchers(nodes[leader].node(), 1).await;
        nodes[leader].propose(&()).await.unwrap();
    };
    let (second, ()) = tokio::join!(client.changes(None, Some(first), LONG), change);
    assert!(second.clone().unwrap() > first);
    nodes.restart(stopping).await.unwrap();
    assert_eq!(nodes[stopping].store().changes(None, Some(first), LONG).await, second);

    nodes.stop(leader).await;
    nodes.stop((leader + 2) % 3).await;
    let isolated = nodes[stopping].with_timeout(SHORT).with_consistency(Consistency::Stale);
    assert!(isolated.store().changes(None, second.ok(), SHORT).await.unwrap_err().is_retryable());
}

#[tokio::test]
async fn a_wait_counts_as_a_watch_and_ends_with_its_caller_or_its_object() {
    let mut config = solo("a");
    config.limits.watchers = 1;
    let machine = Machine::from(Empty).and(Empty).named("second");
    let first: Replicated<Empty> = NodeBuilder::new(config).start_replicated(machine).unwrap();
    first.object_named::<Empty>("second").unwrap().propose(&()).await.unwrap();
    let store = first.store();
    let on = Some("second");
    let after = store.changes(on, None, LONG).await.ok();
    let code = async |on, wait| store.changes(on, after, wait).await.unwrap_err().code;
    assert_eq!(code(on, LONG + SHORT).await, FailureCode::BadRequest);
    assert_eq!(code(Some("third"), LONG).await, FailureCode::OtherStateMachine);

    let client = client_of([&first]);
    let while_waiting = async {
        until_watchers(first.node(), 1).await;
        first.propose(&()).await.unwrap();
        assert_eq!(code(on, LONG).await, FailureCode::Overloaded);
    };
    tokio::select! {
        ended = client.changes(on, after, LONG) => panic!("another object has ended the wait: {ended:?}"),
        () = while_waiting => {}
    }
    tokio::time::timeout(LONG / 2, until_watchers(first.node(), 0)).await.unwrap();

    let remove = async {
        until_watchers(first.node(), 1).await;
        store.request(Request::Delete { path: "/api/objects/second" }).await.unwrap();
    };
    assert_eq!(tokio::join!(code(on, LONG), remove).0, FailureCode::OtherStateMachine);
}

#[tokio::test]
async fn a_restore_counts_as_a_change() {
    let mut nodes = testing::start(1, Empty::default).await.unwrap();
    nodes[0].propose(&()).await.unwrap();
    let before = nodes[0].store().changes(None, None, LONG).await.unwrap();
    let snapshot = Request::Post { path: "/api/snapshot", json: "{}" };
    nodes[0].store().request(snapshot).await.unwrap();
    nodes.restart(0).await.unwrap();
    let restored = nodes[0].store().changes(None, Some(before), SHORT).await.unwrap();
    assert!(restored > before, "the snapshot does not say when the object last changed");
}
