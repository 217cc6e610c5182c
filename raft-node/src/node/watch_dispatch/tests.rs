//! Tests of the dispatch of changes to watchers.

use bytes::Bytes;
use raft_core::kv::{Command, Key, Value};
use raft_core::state_machine::{Committed, StateMachine as _};

use super::*;
use crate::node::access::Caller;

/// A store with a dispatcher.
struct Fixture {
    store: Store,
    dispatcher: WatchDispatcher,
    watchers: Arc<Watchers>,
    last: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let watchers = Watchers::new(10_000);
        let dispatcher = WatchDispatcher::new(Arc::clone(&watchers), Time::ZERO);
        Fixture { store: Store::new(), dispatcher, watchers, last: 0 }
    }

    fn apply(&mut self, command: &Command) {
        self.last += 1;
        let command = command.encode();
        self.store.apply(&[Committed { index: LogIndex(self.last), command: &command }]);
    }

    fn set(&mut self, key: &str, size: usize) {
        let value = Value::Bytes(vec![7; size].into());
        self.apply(&Command::Set { key: Key::new(key).unwrap(), value });
    }

    fn watch(&mut self, keys: Keys, previous: bool, since: u64) -> Arc<Subscription> {
        let subscription = Subscription::new(keys, previous, LogIndex(since), Caller::Member, None);
        self.watchers.add(&subscription).unwrap();
        self.dispatcher.read_history(&self.store, &subscription);
        subscription
    }

    /// Takes what a watcher can get by now.
    fn take_all(&mut self, subscription: &Arc<Subscription>) -> Vec<Changes> {
        let mut taken = Vec::new();
        loop {
            taken.extend(std::iter::from_fn(|| self.watchers.take(subscription)));
            if subscription.queue().ended.is_some() || !subscription.queue().needs_history() {
                return taken;
            }
            self.dispatcher.read_history(&self.store, subscription);
        }
    }

    /// All changes of the keys after a revision.
    fn expected(&self, subscription: &Subscription, since: u64) -> Vec<Changes> {
        let changes = self.store.changes_after(LogIndex(since));
        changes
            .filter(|change| subscription.keys.contains(change.key()))
            .map(|change| Changes {
                revision: change.revision(),
                changes: vec![change.show(subscription.previous)],
            })
            .collect()
    }
}

#[test]
fn every_watcher_gets_its_changes_once_and_in_order_however_slow_it_is() {
    let mut state = 7_u64;
    let mut random = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    let mut fixture = Fixture::new();
    let mut all: Vec<(Arc<Subscription>, u64, Vec<Changes>)> = Vec::new();
    for round in 0..3000 {
        let key = ["a", "b", "ba", "bb/1", "c"][random(5) as usize];
        match random(4) {
            0 => fixture.apply(&Command::Delete { key: Key::new(key).unwrap() }),
            _ => fixture.set(key, random(20_000) as usize),
        }
        if random(3) == 0 {
            fixture.dispatcher.dispatch(&fixture.store, Time::from_micros(round * 1000));
        }
        if all.len() < 30 && random(20) == 0 {
            let range = Keys::Range { from: "b".into(), to: Some("bb".into()) };
            let keys = [Keys::all(), Keys::starting_with(b"b"), Keys::One("a".into()), range];
            // Some begin later than the log.
            let since = random(fixture.last + 20);
            let subscription = fixture.watch(keys[random(4) as usize].clone(), random(2) == 0, since);
            all.push((subscription, since, Vec::new()));
        }
        // The last watchers rarely read.
        let timeout = 1 + 10 * all.len() as u64;
        if let Some((subscription, _, taken)) = all.get_mut(random(timeout) as usize) {
            taken.extend(fixture.take_all(subscription));
        }
    }
    fixture.dispatcher.dispatch(&fixture.store, Time::from_micros(u64::MAX / 2));
    for (subscription, since, mut taken) in all {
        taken.extend(fixture.take_all(&subscription));
        assert_eq!(taken, fixture.expected(&subscription, since), "{:?} since {since}", subscription.keys);
        assert_eq!(subscription.queue().ended, None);
        fixture.watchers.remove(&subscription);
    }
    assert_eq!(fixture.watchers.metrics().open, 0);
}

#[test]
fn a_watch_ends_once_its_revision_is_compacted() {
    let mut fixture = Fixture::new();
    fixture.set("a", 10);
    let slow = fixture.watch(Keys::all(), false, 0);
    for n in 0..80 {
        fixture.set("a", 1 << 20);
        fixture.dispatcher.dispatch(&fixture.store, Time::from_micros(n * 1_000_000));
    }
    let waits = slow.queue().bytes();
    assert!(waits < 2 << 20, "{waits} bytes wait for a slow watcher");
    let oldest = fixture.store.oldest();
    assert!(oldest > LogIndex(1));
    assert_eq!(fixture.take_all(&slow), []);
    assert_eq!(slow.queue().ended, Some(RequestError::Compacted { oldest }));
    let late = fixture.watch(Keys::all(), false, 1);
    assert_eq!(late.queue().ended, Some(RequestError::Compacted { oldest }));
    assert_eq!(fixture.watchers.metrics().too_slow, 1, "the other one was never up to date");
}

#[test]
fn a_command_that_exceeds_the_history_ends_only_watches_of_its_keys() {
    let mut fixture = Fixture { store: Store::with_history(4 << 20), ..Fixture::new() };
    fixture.set("large", 5 << 20);
    let related = fixture.watch(Keys::starting_with(b"l"), false, 1);
    let unrelated = fixture.watch(Keys::starting_with(b"a"), true, 1);
    fixture.set("a", 10);
    fixture.apply(&Command::Delete { key: Key::new("large").unwrap() });
    fixture.set("a", 20);
    fixture.dispatcher.dispatch(&fixture.store, Time::ZERO);
    let reconnected = fixture.watch(Keys::starting_with(b"a"), false, 1);
    for watcher in [&unrelated, &reconnected] {
        let revisions: Vec<u64> = fixture.take_all(watcher).iter().map(|taken| taken.revision.0).collect();
        assert_eq!((revisions, watcher.queue().ended.clone()), (vec![2, 4], None));
    }
    assert_eq!(fixture.take_all(&related), []);
    assert_eq!(related.queue().ended, Some(RequestError::Compacted { oldest: LogIndex(3) }));

    (0..6).for_each(|_| fixture.set("other", 1 << 20));
    assert!(fixture.store.remembers_after() > LogIndex(4));
    assert!(!fixture.store.remembers_changes(&Keys::starting_with(b"a"), LogIndex(1)));
}

#[test]
fn a_compaction_ends_only_watches_that_begin_before_it() {
    let mut fixture = Fixture::new();
    fixture.store.level_raised(raft_core::types::Level::RIGHTS);
    let running = fixture.watch(Keys::all(), false, 0);
    // So much that the watcher has to read the history.
    (0..4).for_each(|_| fixture.set("a", 200_000));
    let command = kv::Request::Compact { revision: LogIndex(4) }.encode();
    fixture.store.apply(&[Committed { index: LogIndex(5), command: &command }]);
    fixture.dispatcher.dispatch(&fixture.store, Time::ZERO);
    assert_eq!(fixture.take_all(&running).len(), 4);
    let early = fixture.watch(Keys::all(), false, 2);
    assert_eq!(early.queue().ended, Some(RequestError::Compacted { oldest: LogIndex(3) }));
    let in_time = fixture.watch(Keys::all(), false, 3);
    assert_eq!(fixture.take_all(&in_time).len(), 1);
}

#[test]
fn changes_are_batched_under_load() {
    let mut fixture = Fixture::new();
    let watchers: Vec<_> = (0..100).map(|_| fixture.watch(Keys::One("a".into()), false, 0)).collect();
    fixture.set("a", 1);
    let now = Time::from_micros(1000);
    fixture.dispatcher.dispatch(&fixture.store, now);
    assert_eq!(fixture.take_all(&watchers[0]).len(), 1, "the first comes at once");
    fixture.set("a", 1);
    fixture.dispatcher.dispatch(&fixture.store, now);
    assert_eq!(fixture.take_all(&watchers[0]), []);
    let due = fixture.dispatcher.due().unwrap();
    assert_eq!(due.since(now), WAKE_COST * WAKE_BUDGET_DIVISOR * 100);
    fixture.dispatcher.dispatch(&fixture.store, due);
    assert_eq!((fixture.take_all(&watchers[0]).len(), fixture.dispatcher.due()), (1, None));
}

#[test]
fn a_burst_is_dispatched_before_it_fills_the_queues() {
    let mut fixture = Fixture::new();
    let watchers: Vec<_> = (0..100).map(|_| fixture.watch(Keys::One("a".into()), false, 0)).collect();
    let mut got = Vec::new();
    for turn in 0..400 {
        (0..10).for_each(|_| fixture.set("a", 100));
        fixture.dispatcher.dispatch(&fixture.store, Time::from_micros(100 * turn));
        for subscription in &watchers {
            got.push(std::iter::from_fn(|| fixture.watchers.take(subscription)).count());
            assert!(!subscription.queue().needs_history(), "a watcher that keeps up has to read the history");
        }
    }
    got.retain(|count| *count > 0);
    assert!(got[watchers.len()..].iter().all(|count| *count > 100), "{got:?}");
}

#[cfg(feature = "etcd")]
#[test]
fn watchers_that_take_all_revisions_at_once_share_the_changes() {
    let mut fixture = Fixture::new();
    let watchers = [(); 2].map(|()| fixture.watch(Keys::starting_with(b"a"), false, 0));
    ["a1", "b", "a2", "b"].into_iter().for_each(|key| fixture.set(key, 1));
    fixture.dispatcher.dispatch(&fixture.store, Time::ZERO);
    let [first, second] =
        watchers.each_ref().map(|subscription| fixture.watchers.take_all(subscription).unwrap());
    assert_eq!((first.len(), second.len()), (1, 1));
    assert_eq!(first[0].changes.iter().map(|(revision, _)| revision.0).collect::<Vec<_>>(), [1, 3]);
    assert!(Arc::ptr_eq(&first[0], &second[0]));
    assert!(fixture.watchers.take_all(&watchers[0]).is_none());
    assert_eq!((watchers[0].queue().bytes(), fixture.watchers.metrics().reported), (0, 4));
    assert_eq!(fixture.watchers.reached(&watchers[0]), LogIndex(4));
}

#[cfg(feature = "etcd")]
#[test]
fn watchers_that_ask_for_the_same_history_share_it() {
    let mut fixture = Fixture::new();
    ["a", "b", "a"].into_iter().for_each(|key| fixture.set(key, 1));
    let asked = [("a", false, 0), ("a", false, 0), ("a", false, 1), ("a", true, 1), ("b", true, 1)];
    let watchers = asked.map(|(key, previous, since)| fixture.watch(Keys::One(key.into()), previous, since));
    let got = watchers.each_ref().map(|subscription| fixture.watchers.take_all(subscription).unwrap());
    let shared: Vec<_> = got.windows(2).map(|pair| Arc::ptr_eq(&pair[0][0], &pair[1][0])).collect();
    assert_eq!(shared, [true, false, false, false]);
}

#[test]
fn a_few_changes_in_a_row_are_dispatched_at_once() {
    let mut fixture = Fixture::new();
    let subscription = fixture.watch(Keys::all(), false, 0);
    for _ in 0..20 {
        fixture.set("a", 1);
        fixture.dispatcher.dispatch(&fixture.store, Time::from_micros(1000));
    }
    assert!((3..10).contains(&fixture.take_all(&subscription).len()));
}

#[test]
fn watchers_are_limited_and_end_when_the_node_stops() {
    let watchers = Watchers::new(3);
    let all: Vec<_> = (0..3)
        .map(|n| {
            let key = Keys::One(Bytes::from(n.to_string()));
            Subscription::new(key, false, LogIndex::ZERO, Caller::Member, None)
        })
        .collect();
    for subscription in &all {
        watchers.add(subscription).unwrap();
    }
    let refused = watchers.add(&all[0]).unwrap_err();
    assert_eq!(refused, RequestError::TooManyWatchers { limit: 3 });
    assert_eq!(watchers.metrics().refused, 1);
    watchers.remove(&all[0]);
    watchers.end(&RequestError::ShuttingDown, true);
    assert_eq!(all[1].queue().ended, Some(RequestError::ShuttingDown));
    assert_eq!(watchers.add(&all[0]), Err(RequestError::ShuttingDown));
}

#[test]
fn changes_are_not_delayed_after_a_burst() {
    let mut fixture = Fixture::new();
    let subscription = fixture.watch(Keys::all(), false, 0);
    (0..200).for_each(|_| fixture.set("a", 1));
    for millis in 0..30 {
        fixture.set("a", 1);
        fixture.dispatcher.dispatch(&fixture.store, Time::from_micros(millis * 1000));
        let count = fixture.take_all(&subscription).len();
        assert!(millis < 15 || count == 1, "{count} changes after {millis} ms");
    }
}

#[test]
fn a_burst_is_dispatched_less_often() {
    for (subscription, due) in [("a", Some(Time::ZERO + MAX_REVISION_DELAY)), ("b", None)] {
        let mut fixture = Fixture::new();
        let _subscription = fixture.watch(Keys::One(subscription.into()), false, 0);
        (0..200).for_each(|_| fixture.set("a", 1));
        for _ in 0..2 {
            fixture.set("b", 1);
            fixture.dispatcher.dispatch(&fixture.store, Time::ZERO);
        }
        assert_eq!(fixture.dispatcher.due(), due, "the watcher of {subscription}");
    }
}
