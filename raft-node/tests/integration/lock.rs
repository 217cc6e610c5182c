//! Tests the async locks and the blocking ones, through clients and nodes.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use raft_common::call::Requests as _;
use raft_node::FailureCode;
use raft_node::blocking::{Call, Client, Lock, Node, Request, Value};
use raft_node::client::{self, ClientConfig};
use raft_node::lock::{self, LockOptions};
use raft_node::store::{Range, prefix};
use raft_node::value::from_json;
use tokio::runtime::Runtime;

use crate::common::{TIMEOUT, client_config, solo, wait_until};
use raft_node::NodeBuilder;
use raft_node::machine::Machine;

const NO_VALUE: Value = Value::Json(Bytes::from_static(b"null"));
const CALL: Call<'_> = Call { timeout: Some(TIMEOUT), consistency: None, interrupted: None };

fn start() -> (Node, ClientConfig) {
    let node = NodeBuilder::new(solo("solo")).start_blocking(Machine::store(), Call::default()).unwrap();
    node.ready(CALL).unwrap();
    let endpoints = vec![node.inner().listens_on().to_string()];
    (node, client_config(endpoints))
}

/// No lease expires during a test.
fn options() -> LockOptions {
    LockOptions::default().ttl(20 * TIMEOUT).timeout(TIMEOUT).fail_fast()
}

fn once() -> LockOptions {
    options().timeout(Duration::ZERO)
}

fn post(node: &Node, path: &str, json: &str) -> String {
    node.request(Request::Post { path, json }, CALL).unwrap()
}

fn keys(node: &Node, start: &str) -> Vec<Bytes> {
    let listed = node.store().range(Range::new(prefix(start)).keys_only()).unwrap();
    listed.items.into_iter().map(|item| item.key).collect()
}

fn wait_for_queue(node: &Node, length: usize) {
    wait_until(&format!("the queue has {length} keys"), || keys(node, "l/").len() == length);
}

#[test]
fn all_interfaces_exclude_each_other_and_release_on_drop() {
    let (node, config) = start();
    let runtime = Runtime::new().unwrap();
    let blocking = Client::new(config.clone()).unwrap();
    let client = client::Client::new(config).unwrap();
    type Held = (u64, Box<dyn Send>);
    let of_blocking = |lock: Lock| -> Held { (lock.token(), Box::new(lock)) };
    let of_async = |lock: lock::Lock| -> Held { (lock.token(), Box::new(lock)) };
    let acquire = |interface, options| match interface {
        0 => node.store().lock("l", options).map(of_blocking),
        1 => blocking.store().lock("l", options).map(of_blocking),
        2 => runtime.block_on(client.store().lock("l", options)).map(of_async),
        _ => runtime.block_on(node.inner().store().lock("l", options)).map(of_async),
    };
    for (first, second) in (0..16).map(|pair| (pair / 4, pair % 4)) {
        let (token, held) = acquire(first, options()).unwrap();
        assert_eq!(acquire(second, once()).err().unwrap().code, FailureCode::Conflict);
        wait_for_queue(&node, 1);
        thread::scope(|scope| {
            let waiter = scope.spawn(|| acquire(second, options()).unwrap().0);
            wait_for_queue(&node, 2);
            drop(held);
            assert!(waiter.join().unwrap() > token);
        });
    }
}

#[test]
fn a_deleted_key_is_reported_and_fences_the_holder() {
    let (node, config) = start();
    let client = Client::new(config).unwrap();
    let [watched, released, proclaimed] =
        ["a", "b", "c"].map(|name| client.store().lock(name, options()).unwrap());
    let guarded = format!(r#"{{"if":[{}]}}"#, watched.guard());
    assert!(post(&node, "/api/txn", &guarded).contains(r#""succeeded":true"#));
    assert_eq!(watched.wait_lost(Call { timeout: Some(Duration::ZERO), ..CALL }), Ok(false));
    for lock in [&watched, &released, &proclaimed] {
        node.store().delete(lock.key()).unwrap();
    }
    assert_eq!(released.release(CALL).unwrap_err().code, FailureCode::LeaseNotFound);
    assert_eq!(proclaimed.proclaim(NO_VALUE, CALL).unwrap_err().code, FailureCode::LeaseNotFound);
    assert_eq!((watched.wait_lost(CALL), watched.is_held()), (Ok(true), false));
    assert!(post(&node, "/api/txn", &guarded).contains(r#""succeeded":false"#));
}

#[test]
fn a_stopped_node_ends_its_waits_and_locks() {
    let (node, config) = start();
    let local = node.store().lock("l", options()).unwrap();
    let remote =
        Client::new(config).unwrap().store().lock("m", options().ttl(Duration::from_secs(2))).unwrap();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| node.store().lock("l", options().timeout(Duration::MAX)));
        wait_for_queue(&node, 2);
        node.stop(CALL).unwrap();
        assert_eq!(waiter.join().unwrap().unwrap_err().code, FailureCode::ShuttingDown);
    });
    assert_eq!((local.wait_lost(CALL), remote.wait_lost(CALL)), (Ok(true), Ok(true)));
    let released = remote.release(Call { timeout: Some(Duration::from_millis(1)), ..CALL });
    assert_eq!(released.unwrap_err().code, FailureCode::LeaseNotFound);
}

#[test]
fn a_stopped_client_leaves_the_queue_and_keeps_its_locks() {
    let (node, config) = start();
    let client = Client::new(config).unwrap();
    let held = client.store().lock("l", options()).unwrap();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| client.store().lock("l", options()));
        wait_for_queue(&node, 2);
        client.stop();
        assert_eq!(waiter.join().unwrap().unwrap_err().code, FailureCode::Interrupted);
    });
    drop(client);
    wait_for_queue(&node, 1);
    assert_eq!((held.release(CALL), held.release(CALL)), (Ok(()), Ok(())));
    assert_eq!(held.wait_lost(CALL).unwrap_err().code, FailureCode::Interrupted);
}

#[test]
fn a_dropped_future_leaves_the_queue() {
    let (node, config) = start();
    let runtime = Runtime::new().unwrap();
    let _held = node.store().lock("l", options()).unwrap();
    let client = client::Client::new(config).unwrap();
    let waiter = runtime.spawn(async move { client.store().lock("l", options()).await });
    wait_for_queue(&node, 2);
    waiter.abort();
    wait_for_queue(&node, 1);
}

#[test]
fn a_waiter_whose_key_is_deleted_queues_again() {
    let (node, _) = start();
    let _held = node.store().lock("l", options()).unwrap();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| node.store().lock("l", options()));
        wait_for_queue(&node, 2);
        post(&node, "/api/delete", r#"{"prefix":"l/"}"#);
        let lock = waiter.join().unwrap().unwrap();
        assert_eq!(keys(&node, "l/"), [lock.key()]);
    });
}

#[test]
fn a_leader_publishes_values_under_one_token() {
    let (node, config) = start();
    let client = Client::new(config).unwrap();
    let value = from_json(r#"{"port":1}"#).unwrap();
    let lock = node.store().campaign("l", value.clone(), options()).unwrap();
    let leader = client.store().election_leader("l").unwrap().unwrap();
    assert_eq!((leader.value, leader.token), (value, lock.token()));
    for value in [Value::Bytes(vec![255].into()), NO_VALUE] {
        lock.proclaim(value.clone(), CALL).unwrap();
        let leader = node.store().election_leader("l").unwrap().unwrap();
        assert_eq!((leader.value, leader.token), (value, lock.token()));
    }
    lock.release(CALL).unwrap();
    assert_eq!(client.store().election_leader("l"), Ok(None));
}

#[test]
fn bad_arguments_leave_no_key() {
    let (node, _) = start();
    assert_eq!(node.store().lock(&"l".repeat(4096), options()).unwrap_err().code, FailureCode::TooLarge);
    for refused in [
        node.store().lock("", options()),
        node.store().lock("l", options().ttl(Duration::ZERO)),
        node.store().lock("l", options().ttl(Duration::MAX)),
        node.store().campaign("l", Value::Json(r#"1,"previous":true"#.into()), options()),
    ] {
        assert_eq!(refused.unwrap_err().code, FailureCode::BadRequest);
    }
    assert!(keys(&node, "").is_empty());
}

#[test]
fn a_blocking_lease_ends_on_drop_and_on_release_all() {
    let (node, config) = start();
    for store in [node.store(), Client::new(config).unwrap().store()] {
        let watcher = store.watch("k").unwrap();
        let [dropped, held] = [(); 2].map(|()| store.lease(20 * TIMEOUT).unwrap());
        store.set_with("k", 1, raft_node::store::SetOptions::default().lease(dropped.id())).unwrap();
        drop(dropped);
        assert_eq!([(); 2].map(|()| watcher.next(CALL).unwrap().unwrap().changes[0].deleted), [false, true]);
        store.release_all().unwrap();
        assert_eq!((held.wait_lost(CALL), store.lease_info(held.id())), (Ok(true), Ok(None)));
    }
}

/// The waiters of one client share their knowledge of the queue. Others come between them, and some give up.
#[test]
fn many_waiters_of_several_clients_get_the_lock_in_order() {
    const WAITERS: usize = 90;
    let (node, config) = start();
    let runtime = Runtime::new().unwrap();
    let stores = [node.inner().store(), client::Client::new(config).unwrap().store()];
    let holder = node.store().lock("l", options()).unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut waiters = Vec::new();
    for n in 0..WAITERS {
        // The second client has a long run of waiters, and then every other one.
        let store = stores[usize::from((10..50).contains(&n) || n % 2 == 1)].clone();
        let order = Arc::clone(&order);
        waiters.push(runtime.spawn(async move {
            let lock = store.lock("l", options()).await.unwrap();
            assert_eq!(store.contenders("l").await.unwrap()[0].created.0, lock.token());
            order.lock().unwrap().push(n);
            lock.release().await.unwrap();
        }));
        wait_for_queue(&node, n + 2);
    }
    let stays = |n: &usize| !n.is_multiple_of(7);
    (0..WAITERS).filter(|n| !stays(n)).for_each(|n| waiters[n].abort());
    let expected: Vec<usize> = (0..WAITERS).filter(stays).collect();
    wait_for_queue(&node, expected.len() + 1);
    let refused = runtime.block_on(stores[1].lock("l", once())).unwrap_err();
    assert_eq!(refused.code, FailureCode::Conflict);
    assert!(refused.message.contains(&format!("held by {}:", holder.key())), "{refused}");
    drop(holder);
    for n in &expected {
        runtime.block_on(&mut waiters[*n]).unwrap();
    }
    assert_eq!(*order.lock().unwrap(), expected);
}
