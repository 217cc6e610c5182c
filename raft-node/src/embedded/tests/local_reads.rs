use std::pin::pin;

use futures_util::{FutureExt as _, TryFutureExt as _};

use super::*;
use crate::blocking::Call;
use crate::machine::Machine;
use crate::node::WriteOptions;
use crate::{Failure, NodeBuilder};

fn start(machine: impl Into<Machine>) -> Replicated<Counter> {
    NodeBuilder::new(alone()).start_replicated(machine).unwrap()
}

fn count(counter: &Counter) -> u64 {
    counter.0
}

#[tokio::test]
async fn a_follower_reads_each_acknowledged_command_and_stale_reads_need_no_leader() {
    let counters = testing::start(3, Counter::default).await.unwrap();
    let leader = counters.leader().await.unwrap();
    let follower = &counters[(leader + 1) % 3];
    let mut changes = follower.changes();
    for sum in 1..=20 {
        counters[leader].propose(&1).await.unwrap();
        assert_eq!(follower.read(count).await, Ok(sum));
        changes.changed().await.unwrap();
    }
    counters.crash(leader).await;
    counters.crash((leader + 2) % 3).await;
    assert_eq!(follower.with_consistency(Consistency::Stale).read(count).await, Ok(20));
    let captured = Arc::new(());
    let copy = Arc::clone(&captured);
    assert!(follower.with_timeout(Duration::from_millis(50)).read(|_| copy).await.is_err());
    assert_eq!(Arc::strong_count(&captured), 1, "the closure of a failed read is dropped");
}

#[tokio::test]
async fn concurrent_reads_get_their_own_results_and_a_panic_fails_only_its_read() {
    let counter = start(Machine::from(Counter(7)));
    let failure = counter.read::<()>(|_| panic!("a bad read")).await.unwrap_err();
    assert!(failure.code == FailureCode::BadRequest && failure.message.contains("a bad read"));
    let results = join_all((0..100).map(|n| counter.read(move |counter| counter.0 + n))).await;
    assert_eq!(results, (7..107).map(Ok).collect::<Vec<_>>());
    let forged = counter.store().query(None, vec![0xff; 9].into()).await.unwrap_err();
    assert!(forged.message.contains("cannot be read"), "{forged}");
}

#[tokio::test]
async fn an_idle_waiter_does_not_poll_for_the_removal() {
    let counter = start(Machine::from(Counter(0)));
    counter.propose(&1).await.unwrap();
    let (mut changes, mut polls) = (counter.changes(), 0);
    let mut changed = pin!(changes.changed());
    let counted = std::future::poll_fn(|context| {
        polls += 1;
        changed.as_mut().poll(context)
    });
    tokio::time::timeout(Duration::from_millis(600), counted).await.unwrap_err();
    assert_eq!(polls, 2, "it is polled at the start and at the timeout");
}

#[tokio::test]
async fn only_its_own_object_wakes_a_waiter_until_it_is_removed_or_the_node_stops() {
    let first = start(Machine::from(Counter(0)).and(Counter(0)).named("second"));
    let second = first.object_named::<Counter>("second").unwrap();
    first.propose(&1).await.unwrap();
    let (mut of_first, mut of_second) = (first.changes(), second.changes());
    second.propose(&1).await.unwrap();
    second.propose(&1).await.unwrap();
    first.store().set("key", 1).await.unwrap();
    assert_eq!(first.read(count).await, Ok(1));
    assert_eq!(of_first.changed().now_or_never(), None);
    assert_eq!(of_second.changed().now_or_never(), Some(Ok(())));
    assert_eq!(of_second.changed().now_or_never(), None);

    let remove = first.node().remove_object("second", WriteOptions::default());
    let (changed, removed) = tokio::join!(of_second.changed(), remove);
    removed.unwrap();
    assert_eq!(changed.unwrap_err().code, FailureCode::OtherStateMachine);
    assert_eq!(second.read(count).await.unwrap_err().code, FailureCode::OtherStateMachine);
    let (changed, ()) = tokio::join!(of_first.changed(), first.stop());
    assert_eq!(changed.unwrap_err().code, FailureCode::ShuttingDown);
}

#[tokio::test]
async fn a_failure_of_the_object_ends_the_wait() {
    let batches: Replicated<Batches> =
        NodeBuilder::new(alone()).start_replicated(Batches::default()).unwrap();
    batches.propose(&1).await.unwrap();
    let mut changes = batches.changes();
    let (changed, _) = tokio::join!(changes.changed(), batches.propose(&0));
    assert_eq!(changed.unwrap_err().code, FailureCode::Failed);
    assert_eq!(batches.read(|batches| batches.sum).await.unwrap_err().code, FailureCode::Failed);
}

#[test]
fn a_blocking_node_reads_and_waits() {
    let counter = NodeBuilder::new(alone()).start_blocking_replicated::<Counter>(Counter(0)).unwrap();
    counter.propose(&1, Call::default()).unwrap();
    let changes = counter.changes();
    assert_eq!(
        changes.changed(Call { timeout: Some(Duration::from_millis(1)), ..Call::default() }),
        Ok(false)
    );
    std::thread::scope(|scope| {
        scope.spawn(|| counter.propose(&1, Call::default()).unwrap());
        assert_eq!(changes.changed(Call::default()), Ok(true));
        assert_eq!(counter.read(count, Call::default()), Ok(2));
    });
}

#[tokio::test]
async fn a_store_keeps_its_node_running_and_a_node_handle_does_not() {
    let counter = start(Counter(0));
    let (store, node) = (counter.store(), counter.node().clone());
    drop(counter);
    store.set("key", 1).await.unwrap();
    let _watch = store.watch("key").await.unwrap();
    let lease = store.lease(Duration::from_mins(10)).await.unwrap();
    drop((store, lease));
    node.stopped().await.unwrap();
}

#[tokio::test]
async fn calls_on_a_stopped_node_yield() {
    let counter = start(Counter(0));
    let (store, mut changes) = (counter.store(), counter.changes());
    counter.propose(&1).await.unwrap();
    counter.stop().await;
    macro_rules! assert_yields {
        ($($call:expr),*) => {$({
            let mut call = pin!($call);
            assert!((&mut call).now_or_never().is_none(), "{} does not yield", stringify!($call));
            assert_eq!(call.await.err().unwrap().code, FailureCode::ShuttingDown);
        })*};
    }
    assert_yields!(counter.propose(&1), counter.query(&()), counter.read(count), changes.changed());
    assert_yields!(store.get("a"), store.set("a", 1), store.range("a"), store.watch("a"));
    assert_yields!(store.increment("a", 1), store.election_leader("a"), store.list_leases());
    assert_yields!(
        store.lease(Duration::from_secs(1)),
        counter.node().ready(Duration::MAX).err_into::<Failure>()
    );
}
