//! Concurrent gets share a query, but keep their own results, timeouts and places in the limit of requests.

use std::time::Instant;

use super::*;
use crate::store::{Op, Txn, prefix};

/// Returns a cluster of which only the first node runs.
async fn without_quorum(max_requests: usize) -> testing::Cluster<Counter> {
    let limit = |config: &mut Config| config.limits.requests = max_requests;
    let nodes = testing::start_with(3, Counter::default, limit).await.unwrap();
    nodes.crash(1).await;
    nodes.crash(2).await;
    nodes
}

#[tokio::test]
async fn each_get_sees_its_own_key_and_every_acknowledged_write() {
    let nodes = testing::start(3, Counter::default).await.unwrap();
    let writer = nodes[nodes.leader().await.unwrap()].store();
    let acknowledged = AtomicUsize::new(0);
    let write = async {
        for round in 1..=20 {
            let sets =
                (0..4).map(|key| Op::set(key.to_string(), Value::Json(format!("[{key},{round}]").into())));
            writer.txn(sets.fold(Txn::new(), Txn::then)).await.unwrap();
            acknowledged.store(round, Ordering::SeqCst);
        }
    };
    let read = async |reader: usize| {
        let store = nodes[reader % 3].store();
        let key = reader % 4;
        while let least @ ..20 = acknowledged.load(Ordering::SeqCst) {
            let found: Option<(usize, usize)> = store.get_json(&key.to_string()).await.unwrap();
            assert!(found.is_none_or(|(found_key, _)| found_key == key), "{found:?} in key {key}");
            assert!(found.map_or(0, |(_, round)| round) >= least, "{found:?} after round {least}");
        }
    };
    tokio::join!(write, join_all((0..48).map(read)));
}

/// The store applies such a delete in several iterations of the event loop.
#[tokio::test]
async fn no_get_sees_a_part_of_a_long_command() {
    const KEYS: usize = 20_000;
    let nodes = testing::start(1, Counter::default).await.unwrap();
    let store = nodes[0].store();
    let key = |n: usize| format!("bulk/{n:05}");
    for first in (0..KEYS).step_by(1000) {
        let sets = (first..first + 1000).map(|n| Op::set(key(n), Value::Bytes(Bytes::new())));
        store.txn(sets.fold(Txn::new(), Txn::then)).await.unwrap();
    }
    let read = async |(one, other): (usize, usize)| {
        while store.get(&key(one)).await.unwrap().is_some() {}
        assert_eq!(store.get(&key(other)).await.unwrap(), None);
    };
    let readers = join_all([(0, KEYS - 1), (KEYS - 1, 0)].repeat(4).into_iter().map(read));
    let (_, deleted) = tokio::join!(readers, store.txn(Txn::new().then(Op::delete(prefix("bulk/")))));
    deleted.unwrap();
}

#[tokio::test]
async fn a_get_neither_times_out_early_nor_waits_for_a_later_deadline() {
    let nodes = without_quorum(100).await;
    let time_out = async |millis: u64| {
        let timeout = Duration::from_millis(millis);
        let began = Instant::now();
        let failure = nodes[0].store().with_timeout(timeout).get("k").await.unwrap_err();
        assert!(matches!(failure.code, FailureCode::NoLeader | FailureCode::Timeout), "{failure}");
        assert!(!failure.message.contains("did not answer"), "the event loop has missed its deadline");
        // The replica's clock has microseconds.
        assert!(
            began.elapsed() + Duration::from_micros(1) >= timeout,
            "{:?} of {timeout:?}",
            began.elapsed()
        );
    };
    for _ in 0..3 {
        tokio::select! {
            biased;
            () = time_out(600_000) => unreachable!("the others end first"),
            _ = join_all([103, 100, 109, 106, 101].map(time_out)) => {}
        }
    }
}

#[tokio::test]
async fn each_get_counts_towards_the_limit_of_requests() {
    const LIMIT: usize = 20;
    let nodes = without_quorum(LIMIT).await;
    let store = nodes[0].store().with_timeout(Duration::from_millis(500));
    for _ in 0..2 {
        let gets = join_all((0..LIMIT + 5).map(async |_| store.get("k").await.unwrap_err().code));
        let (codes, query) = tokio::join!(biased; gets, store.lease_info(crate::store::LeaseId(1)));
        let is_rejected: Vec<bool> = codes.iter().map(|code| *code == FailureCode::Overloaded).collect();
        assert_eq!(is_rejected, [[false; LIMIT].as_slice(), &[true; 5]].concat(), "{codes:?}");
        assert_eq!(query.unwrap_err().code, FailureCode::Overloaded);
    }
}
