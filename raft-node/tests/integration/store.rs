//! Tests that the typed store behaves the same through a client and an embedded node.

#[expect(dead_code, reason = "its `main` needs the default ports")]
#[path = "../../../raft-client/examples/store.rs"]
mod example;

use std::assert_matches;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use raft_node::FailureCode::{
    BadRequest, ConditionFailed, Conflict, Interrupted, LeaseNotFound, ShuttingDown, TooLarge,
};
use raft_node::client::Client;
use raft_node::lock::LockOptions;
use raft_node::store::{
    Compare, Comparison, IntoValue as _, Json, KeyValueExt as _, LeaseId, Op, OperationResult, Range,
    Request, SetOptions, Store, Ttl, Txn, Value, WatchRequest, prefix,
};
use raft_node::{Failure, Node, testing};
use tokio::time::timeout;

use crate::common::{Empty, TIMEOUT, client_config, solo, until};
use raft_node::NodeBuilder;
use raft_node::machine::Machine;

/// No lease with this TTL expires during a test.
const TTL: Duration = Duration::from_mins(10);

fn local(node: &Node) -> Store {
    node.store().with_timeout(TIMEOUT)
}

fn remote(node: &Node) -> Store {
    let endpoints = vec![node.listens_on().to_string()];
    Client::new(client_config(endpoints)).unwrap().store()
}

fn options() -> LockOptions {
    LockOptions::default().ttl(TTL).timeout(TIMEOUT)
}

async fn on_both(test: impl AsyncFn(Store, &Node) -> Result<(), Failure>) {
    for connect in [local, remote] {
        let node = NodeBuilder::new(solo("solo")).start(Machine::store()).unwrap();
        test(connect(&node), &node).await.unwrap();
        node.stop().await;
    }
}

async fn count(store: &Store, start: &str) -> u64 {
    store.range(Range::new(prefix(start)).count_only()).await.unwrap().count
}

#[tokio::test]
async fn the_example_of_the_manual_runs() {
    on_both(async |store, _| {
        for store in [store.clone(), store.with_timeout(Duration::MAX)] {
            tokio::spawn(async move { example::tour(&store).await }).await.unwrap()?;
        }
        assert_eq!(store.get_json("user_count").await?, Some(1));
        assert_eq!((count(&store, "workers/").await, count(&store, "report").await), (0, 1));
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn the_leader_of_the_manual_campaigns_again_after_a_loss() {
    let node = NodeBuilder::new(solo("solo")).start(Machine::store()).unwrap();
    let store = local(&node);
    let mut rounds = store.watch("rounds").await.unwrap();
    let depose = async {
        rounds.next().await.unwrap().unwrap();
        assert_eq!(store.delete_range(prefix("leaders/")).await.unwrap(), 1);
        rounds.next().await.unwrap().unwrap();
        assert!(store.election_leader("leaders/mail").await.unwrap().is_some());
    };
    tokio::select! {
        ended = example::campaign(&store) => panic!("{ended:?}"),
        deposed = timeout(TIMEOUT, depose) => deposed.unwrap(),
    }
    node.stop().await;
}

#[tokio::test]
async fn conditions_compare_each_property() {
    on_both(async |store, _| {
        let created = store.set_with("k", 4, SetOptions::default().if_absent()).await?.revision;
        let changed = store.set_with("k", 5, SetOptions::default().if_value(4).ttl(TTL)).await?.revision;
        let entry = store.entry("k").await?.unwrap();
        let ambiguous = SetOptions::default().lease(entry.lease.unwrap()).ttl(TTL);
        assert!(store.set_with("k", 6, ambiguous).await.unwrap_err().message.contains("ttl and lease"));
        assert!(store.set("k", f64::NAN).await.unwrap_err().message.contains("NaN"));
        let refused = store.set_with("k", 6, SetOptions::default().if_revision(created)).await.unwrap_err();
        assert_eq!((refused.code, refused.current_entry()), (ConditionFailed, Some(entry.clone())));
        for (condition, holds) in [
            (Compare::exists("k").and(Compare::absent(prefix("x"))), true),
            (Compare::exists("k").and(Compare::absent("a".."z")), false),
            (Compare::value("k", Comparison::Less, 10), true),
            (Compare::value("k", Comparison::Equal, serde_json::json!({ "less": 10 })), false),
            (Compare::revision("k", Comparison::Greater, created), true),
            (Compare::created("k", Comparison::Equal, changed), false),
            (Compare::version("k", Comparison::Not, 2), false),
            (Compare::lease("k", entry.lease.unwrap()), true),
        ] {
            assert_eq!(
                store.txn(Txn::new().when(condition.clone())).await?.succeeded,
                holds,
                "{condition:?}"
            );
        }
        assert_eq!((store.increment("k", -7).await?, store.delete_range(prefix("")).await?), (-2, 1));
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_ttl_changes_without_the_value() {
    on_both(async |store, _| {
        let is_about =
            |ttl, set: Duration| matches!(ttl, Ttl::Remaining(left) if set / 2 < left && left <= set);
        assert_eq!((store.ttl("n").await?, store.set_ttl("n", Some(TTL)).await?), (Ttl::Missing, false));
        assert_eq!(store.increment_with_ttl("n", -2, TTL).await?, -2);
        assert_eq!(store.increment_with_ttl("n", 5, 4 * TTL).await?, 3);
        assert!(is_about(store.ttl("n").await?, TTL));
        assert!(store.set_ttl("n", Some(4 * TTL)).await? && is_about(store.ttl("n").await?, 4 * TTL));
        for invalid in [Duration::ZERO, Duration::MAX] {
            assert_eq!(store.set_ttl("n", Some(invalid)).await.unwrap_err().code, BadRequest);
            assert_eq!(store.increment_with_ttl("n", 1, invalid).await.unwrap_err().code, BadRequest);
        }
        assert!(store.set_ttl("n", None).await?);
        assert_eq!((store.ttl("n").await?, store.get_json("n").await?), (Ttl::Unlimited, Some(3)));
        assert_eq!(store.list_leases().await?, []);
        let send = |json| store.request(Request::Post { path: "/api/txn", json });
        assert_eq!(send(r#"{"then":[{"set_ttl":{"key":"m"}}]}"#).await.unwrap_err().code, Conflict);
        send(r#"{"then":[{"set_ttl":{"key":"n","ttl_ms":1}}]}"#).await?;
        until(async || store.ttl("n").await.unwrap() == Ttl::Missing).await;
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_read_that_does_not_fit_into_the_result_fails_the_transaction() {
    on_both(async |store, _| {
        let keys: Vec<_> = (0..9).map(|n| format!("big/{n}")).collect();
        for key in &keys {
            store.txn(Txn::new().then(Op::set(key, Value::Bytes(vec![0; 1 << 20].into())))).await?;
        }
        let reads = keys.iter().map(|key| Op::get(key.as_str())).fold(Txn::new(), Txn::then);
        assert_eq!(store.txn(reads.clone()).await.unwrap_err().code, TooLarge);

        let applied = store.txn(reads.then(Op::increment("n", 1))).await.unwrap_err();
        assert!(applied.maybe_happened() && applied.message.contains("was applied"), "{applied}");
        assert_eq!(store.get_json("n").await?, Some(1));

        let page = store.txn(Txn::new().then(Op::get(prefix("big/")))).await?.results;
        assert_matches!(&page[..], [OperationResult::Got(page)] if page.more && page.count == 8);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn transactions_keep_exact_values_and_binary_keys() {
    on_both(async |store, _| {
        let key = &b"\xff\0"[..];
        let values = ["null", "1e400", "[1,\n 2.50]"].map(|text| Value::Json(text.into()));
        for value in values.into_iter().chain([Value::Bytes("text".into())]) {
            let before = store.entry(key).await?;
            let txn = Txn::new().then(Op::set(key, value.clone()).with_previous()).then(Op::get(key));
            let response = store.txn(txn).await?;
            let [OperationResult::Set { previous, .. }, OperationResult::Got(page)] = &response.results[..]
            else {
                panic!("{response:?}")
            };
            assert_eq!((previous, &page.items[0].value), (&before, &Some(value)));
            assert_eq!(page.items[0].revision, response.revision);
        }
        let previous = store.range(key).await?.items;
        let (deleted, _) = store.write_if(Vec::new(), Op::delete(key).with_previous()).await?;
        assert_eq!(deleted, OperationResult::Deleted { count: 1, previous });
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_range_spans_pages_at_one_revision() {
    on_both(async |store, _| {
        for key in 'a'..='k' {
            store.set(&format!("a&b/{key}"), "x".repeat(1_000_000)).await?;
        }
        let all = Range::new(prefix("a&b/"));
        let revision = store.range(all.clone().count_only()).await?.revision;
        store.delete("a&b/k").await?;
        for (range, keys, more) in [
            (all.clone().at_revision(revision).descending().limit(10), "kjihgfedcb", true),
            (all.clone().keys_only().after("a&b/g"), "hij", false),
            (all.keys_only().descending().after("a&b/c"), "ba", false),
            (Range::new("a&b/b".."a&b/d").keys_only(), "bc", false),
        ] {
            let found = store.range(range).await?;
            let letters: String = found.items.iter().map(|item| char::from(item.key[4])).collect();
            assert_eq!((&*letters, found.count, found.more), (keys, keys.len() as u64, more));
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn bad_input_changes_nothing() {
    on_both(async |store, _| {
        for (operation, code) in [
            (Op::set("", 1), BadRequest),
            (Op::set("k".repeat(4097), 1), TooLarge),
            (Op::set("k", Value::Json(r#"1,"ttl_ms":5"#.into())), BadRequest),
            (Op::set("k", Json(std::collections::BTreeMap::from([((1, 2), 3)]))), BadRequest),
            (Op::set_with_ttl("k", 1, Duration::from_micros(10)), BadRequest),
            (Op::set_with_lease("k", 1, LeaseId(0)), BadRequest),
            (Op::set_with_lease("k", 1, LeaseId(7)), LeaseNotFound),
            (raft_node::kv::Operation::Transact(1).into(), BadRequest),
        ] {
            let failure = store.txn(Txn::new().then(Op::set("other", 1)).then(operation)).await.unwrap_err();
            assert_eq!(failure.code, code, "{failure}");
        }
        assert_eq!(store.range(Range::new("k").limit(0)).await.unwrap_err().code, BadRequest);
        assert_eq!(store.lease(Duration::MAX).await.unwrap_err().code, BadRequest);
        assert_eq!(count(&store, "").await, 0);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_watch_streams_the_changes_of_a_lease() {
    on_both(async |store, _| {
        let watch = store.watch("k").await?;
        let lease = store.grant_lease(TTL).await?;
        assert_eq!(store.grant_lease_with_id(lease, TTL).await.unwrap_err().code, Conflict);
        let attach = |key| Op::set_with_lease([key], 1, lease);
        store.txn(Txn::new().then(attach(b'k')).then(attach(255))).await?;
        assert_eq!(store.lease_info(lease).await?.unwrap().keys, [&b"k"[..], b"\xff"]);
        assert_eq!((store.renew_lease(lease).await?, store.revoke_lease(lease).await?), (TTL, 2));
        assert_eq!(store.lease_info(lease).await?, None);
        let values = watch.take(2).map(|event| event.unwrap().changes[0].now.decode().ok());
        assert_eq!(values.collect::<Vec<_>>().await, [Some(1), None]);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_deletion_event_has_the_revision_of_the_deletion() {
    on_both(async |store, _| {
        let written = store.set_with("k", 1, SetOptions::default().ttl(TTL)).await?.revision;
        let request = WatchRequest { keys: prefix("k"), since: Some(written), previous: true };
        let deleted = store.delete("k").await?.revision;
        let change = store.watch_with(request.clone()).await?.next().await.unwrap()?.changes.remove(0);
        assert_eq!((change.now.revision, change.now.version, change.now.lease), (deleted, 0, None));
        assert_eq!(change.previous.unwrap().revision, written);
        assert_eq!(store.watch_raw(request).await?.next().await.unwrap()?.changes[0].now.revision, written);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_lost_lock_differs_from_a_failed_compare_and_swap() {
    on_both(async |store, _| {
        let (first, second) = (store.lock("a", options()).await?, store.lock("b", options()).await?);
        let fences = first.fence().and(second.fence());
        let create = || store.set_with("k", 1, SetOptions::default().when(fences.clone()).if_absent());
        let txn = Txn::new().when(Compare::absent("k")).when(fences.clone()).otherwise(Op::get("k"));
        create().await?;
        assert_eq!(create().await.unwrap_err().current_entry().unwrap().key, "k");
        for (code, lock_lost) in [(ConditionFailed, false), (LeaseNotFound, true)] {
            assert_eq!(create().await.unwrap_err().code, code);
            let response = store.txn(txn.clone()).await?;
            assert_eq!((response.succeeded, response.lock_lost), (false, lock_lost));
            assert_matches!(&response.results[..], [OperationResult::Got(page)] if page.count == 1);
            // This detaches the key from its lease.
            store.set(second.key(), 0).await?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn neither_branch_of_a_fenced_transaction_writes_without_all_its_locks() {
    on_both(async |store, _| {
        for (count, lost) in [(1, 0), (2, 0), (2, 1), (3, 1)] {
            let key = format!("jobs/{count}/{lost}");
            let names: Vec<_> = (0..count).map(|n| format!("locks/{count}/{lost}/{n}")).collect();
            let mut locks = try_join_all(names.iter().map(|name| store.lock(name, options()))).await?;
            let fenced = |condition| {
                let txn = Txn::new().when(condition).then(Op::increment(&key, 1));
                let txn = txn.otherwise(Op::increment(&key, 10)).otherwise(Op::get(&key));
                locks.iter().fold(txn, |txn, lock| txn.when(lock.fence()))
            };
            let [first_branch, second_branch] = [Compare::absent("k"), Compare::exists("k")].map(fenced);

            let response = store.txn(first_branch.clone()).await?;
            assert_eq!((response.succeeded, response.lock_lost), (true, false));
            assert_matches!(response.results[..], [OperationResult::Incremented { value: 1, .. }]);
            let response = store.txn(second_branch.clone()).await?;
            assert_eq!((response.succeeded, response.lock_lost), (false, false));
            let [OperationResult::Incremented { value: 11, .. }, OperationResult::Got(written)] =
                &response.results[..]
            else {
                panic!("{response:?}")
            };

            locks.remove(lost).release().await?;
            let _successor = store.lock(&names[lost], options()).await?;
            for txn in [first_branch, second_branch] {
                assert_eq!(store.txn(txn).await.unwrap_err().code, LeaseNotFound);
            }
            assert_eq!(store.range(&key).await?.items, written.items);
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn errors_name_a_ttl_that_is_too_short() {
    on_both(async |store, _| {
        for ttl in [Duration::from_micros(500), Duration::from_millis(1)] {
            let lock = async { Err::<(), _>(store.lock("l", options().ttl(ttl)).await?.lost().await) };
            let lease = async { Err(store.lease(ttl).await?.lost().await) };
            for Failure { message, .. } in [lock.await, lease.await].map(Result::unwrap_err) {
                assert!(message.contains("TTL") && message.contains(&format!("{ttl:?}")), "{message}");
            }
        }
        Ok(())
    })
    .await;
}

#[test]
fn json_refuses_floats_that_would_become_null() {
    let refused = Json([(1, None), (2, Some(f32::INFINITY))]).into_value().unwrap_err();
    assert!(refused.code == BadRequest && refused.message.contains("[1][1] is infinite"), "{refused}");
    assert_eq!(Json((Some(()), 0.5)).into_value(), Ok(Value::Json("[null,0.5]".into())));
}

#[tokio::test]
async fn leases_are_renewed_together_and_lost_separately() {
    on_both(async |store, node| {
        let ttls = (0..50).map(|n| Duration::from_millis(9000 + 10 * n));
        let mut leases = try_join_all(ttls.map(|ttl| store.lease(ttl))).await?;
        let before = node.status().await.commit_index.0;
        // Only a renewal notices a revocation, so this waits for two rounds.
        for revoked in leases.drain(..2) {
            store.revoke_lease(revoked.id()).await?;
            assert_eq!(revoked.lost().await.code, LeaseNotFound);
        }
        let entries = node.status().await.commit_index.0 - before;
        assert!(entries < 30 && leases.iter().all(|lease| lease.is_held()), "{entries}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn release_all_ends_holders_waiters_and_cancelled_waits() {
    on_both(async |store, node| {
        let other = remote(node).lock("l/other", options()).await?;
        let held = store.lock("l/held", options()).await?;
        assert!(format!("{held:?}").len() < 200);
        let (waited, released) = tokio::join!(store.lock("l/other", options()), async {
            until(async || count(&store, "l/").await == 3).await;
            tokio::select! {
                _ = store.lock("l/held", options()) => unreachable!(),
                () = until(async || count(&store, "l/").await == 4) => store.release_all().await,
            }
        });
        assert_eq!((waited.unwrap_err().code, released, held.is_held()), (Interrupted, Ok(()), false));
        let fenced = store.set_with("k", 1, SetOptions::default().when(held.fence())).await;
        assert_eq!(fenced.unwrap_err().code, LeaseNotFound);
        other.release().await?;
        assert_eq!(
            store.request(Request::Get { path: "/api/leases" }).await?,
            r#"{"leases":[],"more":false}"#
        );
        store.lock("l/held", options()).await?.release().await
    })
    .await;
}

#[tokio::test]
async fn a_graceful_stop_releases_holders_and_waiters() -> Result<(), Failure> {
    let mut nodes = testing::start(3, Empty::default).await?;
    for offset in [0, 1] {
        let stopped = (nodes.leader().await? + offset) % 3;
        let [store, survivor] = [stopped, (stopped + 1) % 3].map(|n| local(nodes[n].node()));
        let other = survivor.lock("l/other", options()).await?;
        let held = store.lock("l/held", options()).await?;
        let dropped = store.lock("l/dropped", options()).await?;
        let successor = async {
            let lock = survivor.lock("l/held", options()).await?;
            assert!(!held.is_held());
            lock.release().await
        };
        let (waited, succeeded, ()) = tokio::join!(store.lock("l/other", options()), successor, async {
            until(async || count(&survivor, "l/").await == 5).await;
            drop(dropped);
            nodes.stop(stopped).await;
        });
        assert_eq!((waited.unwrap_err().code, succeeded), (ShuttingDown, Ok(())));
        assert!(held.lost().await.message.ends_with("its node was stopped"));
        assert_eq!(store.lease(TTL).await.unwrap_err().code, ShuttingDown);
        other.release().await?;
        assert_eq!(count(&survivor, "l/").await, 0);
        nodes.restart(stopped).await?;
    }
    Ok(())
}

#[tokio::test]
async fn releases_campaigns_and_watches_continue_after_an_outage() -> Result<(), Failure> {
    let mut nodes =
        testing::start_with(2, Empty::default, |config| config.request_timeout = Duration::from_secs(1))
            .await?;
    let store = local(nodes[0].node());
    let hasty = nodes[0].store();
    let retried = hasty.lock("l/retried", options()).await?;
    let cancelled = remote(nodes[0].node()).lock("l/cancelled", options()).await?;
    let mut watch = store.watch("k").await?;
    nodes.crash(1).await;
    assert!(watch.next().await.unwrap().is_err());
    let (outage, mut outages) = tokio::sync::mpsc::unbounded_channel();
    let reporting = options().on_outage(move |_| _ = outage.send(()));
    let campaign = tokio::spawn(async move { hasty.lock("late", reporting).await });
    assert!(retried.release().await.is_err() && !retried.is_held());
    assert!(timeout(Duration::ZERO, cancelled.release()).await.is_err());
    outages.recv().await.unwrap();
    nodes.restart(1).await?;
    until(async || count(&store, "l/").await == 0).await;
    until(async || retried.release().await.is_ok()).await;
    cancelled.release().await?;
    assert!(campaign.await.unwrap()?.is_held());
    let revision = store.set("k", 1).await?.revision;
    while watch.next().await.unwrap().is_err() {}
    assert!(watch.revision() >= revision);
    nodes.stop(0).await;
    assert!(timeout(TIMEOUT, watch.all(async |event| event.is_err())).await.unwrap());
    Ok(())
}
