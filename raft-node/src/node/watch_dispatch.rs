//! Lets users watch the store, and hands them its changes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use raft_core::kv::{self, Changes, Keys, Store};
use raft_core::types::{LogIndex, Time};

use super::{Node, ReadOptions, RequestError, WatchRequest, unexpected_response};
use crate::api::protocol::NO_REVISION;
use crate::node::inbox::Input;
use crate::node::watchers::{ChangeBatch, WatchNotifier, DispatchCounts, TARGET_BATCH_BYTES, SelectedChanges, ChangeSource, WatchMetrics, Subscription, Watchers};

/// The most changes that the event loop looks at when a watcher reads the history.
const MAX_SCANNED_CHANGES: usize = 4096;
/// About how long the node works to wake a watcher.
const WAKE_COST: Duration = Duration::from_micros(15);
/// The node spends at most one part in so many on that. Under load, watchers get more changes at once.
const WAKE_BUDGET_DIVISOR: u32 = 20;
/// The node may be this far ahead of its share. So a change does not wait because a few came just before it.
const BURST_ALLOWANCE: Duration = Duration::from_millis(2);
/// The longest time that changes wait for more of them.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(250);
/// Revisions that reach each watcher faster than one in this time are a flood. Each batch then also wakes the
/// clients and delays many writes. So the next one waits this long for each revision, up to [`MAX_REVISION_DELAY`].
const DELAY_PER_REVISION: Duration = Duration::from_micros(100);
const MAX_REVISION_DELAY: Duration = Duration::from_millis(10);

/// Hands changes to the watchers, for the event loop.
#[derive(Debug)]
pub(super) struct WatchDispatcher {
    watchers: Arc<Watchers>,
    /// All changes up to this revision were handed out.
    seen: LogIndex,
    /// When to hand out again.
    next: Time,
    /// How many revisions made a [`TARGET_BATCH_BYTES`] the last time. So many do not wait any longer.
    enough: u64,
    /// Whether there is something to hand out then.
    has_more: bool,
    /// When the node last knew a leader.
    led_at: Time,
    /// Watchers that fall behind together, or connect again together, ask for the same.
    last_read: HistoryRead,
}

/// A part of the history that a watcher has got.
#[derive(Debug, Default)]
struct HistoryRead {
    reader: Weak<Subscription>,
    /// The batch has the watcher's changes after this revision.
    after: LogIndex,
    up_to: LogIndex,
    batch: Weak<ChangeBatch>,
}

impl WatchDispatcher {
    pub(super) fn new(watchers: Arc<Watchers>, now: Time) -> WatchDispatcher {
        WatchDispatcher {
            watchers,
            seen: LogIndex::ZERO,
            next: Time::ZERO,
            enough: u64::MAX,
            has_more: false,
            led_at: now,
            last_read: HistoryRead::default(),
        }
    }

    /// When to call [`WatchDispatcher::dispatch`] again, if nothing else happens.
    pub(super) fn due(&self) -> Option<Time> {
        self.has_more.then_some(self.next)
    }

    /// Returns whether somebody watches, and there has been no leader for `timeout` since this last returned
    /// true.
    pub(super) fn misses_leader(&mut self, has_leader: bool, timeout: Duration, now: Time) -> bool {
        if has_leader {
            self.led_at = now;
        }
        let misses = !self.watchers.is_empty() && now.since(self.led_at) > timeout;
        if misses {
            self.led_at = now;
        }
        misses
    }

    /// Hands out what has changed.
    pub(super) fn dispatch(&mut self, store: &Store, now: Time) {
        self.has_more = false;
        if self.watchers.is_empty() {
            self.seen = store.revision();
        } else if store.revision() != self.seen {
            let revisions = store.revision().0.saturating_sub(self.seen.0);
            self.has_more = now + BURST_ALLOWANCE < self.next && revisions < self.enough;
            if !self.has_more {
                let DispatchCounts { watchers, revisions: told, bytes } = self.dispatch_now(store);
                let each = u32::try_from(told).unwrap_or(u32::MAX) / watchers.max(1);
                let least = (DELAY_PER_REVISION * each).min(MAX_REVISION_DELAY);
                let wait = (WAKE_COST * WAKE_BUDGET_DIVISOR).saturating_mul(watchers).clamp(least, MAX_BATCH_DELAY);
                self.next = self.next.clamp(now, now + BURST_ALLOWANCE) + wait;
                let wanted = (TARGET_BATCH_BYTES as u64 * u64::from(watchers)).saturating_mul(revisions);
                self.enough = wanted.checked_div(bytes).unwrap_or(u64::MAX);
            }
        }
    }

    fn dispatch_now(&mut self, store: &Store) -> DispatchCounts {
        let before = std::mem::replace(&mut self.seen, store.revision());
        if store.remembers_after() > before {
            // A snapshot has replaced the store.
            self.watchers.send_to_history(before);
        }
        self.watchers.dispatch(store.changes_after(before), self.seen)
    }

    /// Gives a watcher that has asked for it the next changes from the history. Once it has as much as the
    /// others, it gets the changes together with them.
    pub(super) fn read_history(&mut self, store: &Store, subscription: &Arc<Subscription>) {
        let after = subscription.queue().taken;
        // A compaction does not end a watch that runs already.
        let needed = if subscription.queue().was_current { store.remembers_after() } else { store.oldest() };
        if after < needed {
            return self.watchers.end_compacted(subscription, store.oldest());
        }
        let (batch, up_to) =
            self.read_again(subscription, after).unwrap_or_else(|| self.read(store, subscription, after));
        let mut queue = subscription.queue();
        let is_current = up_to >= self.seen;
        queue.source = if is_current { ChangeSource::Live } else { ChangeSource::History };
        queue.was_current |= is_current;
        if let Some(batch) = batch {
            queue.push(batch);
        }
        queue.reached(up_to);
        subscription.wake();
    }

    /// Returns a watcher's next changes after a revision, and the revision up to which they are complete.
    fn read(
        &mut self,
        store: &Store,
        subscription: &Arc<Subscription>,
        after: LogIndex,
    ) -> (Option<Arc<ChangeBatch>>, LogIndex) {
        let mut selected = SelectedChanges::new(subscription.previous);
        let mut up_to = after.max(store.revision());
        let mut last = after;
        for (looked_at, change) in store.changes_after(after).enumerate() {
            if change.revision() > last && (looked_at >= MAX_SCANNED_CHANGES || selected.bytes >= TARGET_BATCH_BYTES) {
                up_to = last;
                break;
            }
            last = change.revision();
            if subscription.keys.contains(change.key()) {
                selected.push(change);
            }
        }
        let batch = selected.batch();
        if let Some(batch) = batch.as_ref().map(Arc::downgrade) {
            self.last_read = HistoryRead { reader: Arc::downgrade(subscription), after, up_to, batch };
        }
        (batch, up_to)
    }

    /// Returns the last result of [`WatchDispatcher::read`], if it suits this watcher and is still in memory.
    fn read_again(&self, subscription: &Subscription, after: LogIndex) -> Option<(Option<Arc<ChangeBatch>>, LogIndex)> {
        let read = &self.last_read;
        read.reader.upgrade().filter(|reader| read.after == after && reader.is_like(subscription))?;
        Some((Some(read.batch.upgrade()?), read.up_to))
    }
}

/// Follows the changes of selected keys. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watcher {
    node: Node,
    subscription: Arc<Subscription>,
}

impl Node {
    /// Watches keys. The watcher gets each change once and in order. Any node will do: a follower reports
    /// changes once it has applied them.
    ///
    /// # Errors
    /// See [`RequestError`]; `TooManyWatchers` if the node has as many as it allows.
    pub async fn watch(&self, request: WatchRequest) -> Result<Watcher, RequestError> {
        self.watch_within(request, None).await
    }

    /// Like [`Node::watch`], but waits this long for a leader instead of the node's request timeout.
    pub(crate) async fn watch_within(
        &self,
        request: WatchRequest,
        timeout: Option<Duration>,
    ) -> Result<Watcher, RequestError> {
        let WatchRequest { keys, since, previous } = request;
        let revision = self.revision(timeout).await?;
        let since = since.unwrap_or(revision);
        if since > revision {
            // Reads that found nothing and deletions of nothing have later revisions than the store.
            let status = self.status().await;
            // The store does not wait for objects.
            let reached = if status.objects.is_empty() { status.last_applied } else { status.commit_index };
            if since > reached {
                return Err(RequestError::Invalid(format!(
                    "{NO_REVISION} {since} yet: the log has reached {reached}. If the cluster was \
                     recovered without its last writes, read the keys again, and watch them since the \
                     revision of that answer"
                )));
            }
        }
        self.watch_since(keys, since, previous, None).await
    }

    /// Watches keys after a revision that the cluster is known to have reached. This needs no leader.
    ///
    /// A watcher with a bell cannot wait. Whenever that rings, take its changes and call [`Watcher::request_more`].
    ///
    /// # Errors
    /// As [`Node::watch`].
    pub(crate) async fn watch_since(
        &self,
        keys: Keys,
        since: LogIndex,
        previous: bool,
        notifier: Option<WatchNotifier>,
    ) -> Result<Watcher, RequestError> {
        self.caller.check_keys(|token| token.has_keys(&keys))?;
        let subscription = Subscription::new(keys, previous, since, self.caller.clone(), notifier);
        self.shared.watchers.add(&subscription)?;
        let watcher = Watcher { node: self.clone(), subscription };
        // Checked after the watcher is added, so that a change of the node's state cannot miss it.
        self.check_can_read(ReadOptions::default())?;
        watcher.request_history().await?;
        Ok(watcher)
    }

    /// Returns the store's revision, after every write that is acknowledged by now.
    async fn revision(&self, timeout: Option<Duration>) -> Result<LogIndex, RequestError> {
        match self
            .query_store(&kv::Query::revision(), ReadOptions { timeout, ..ReadOptions::default() })
            .await?
        {
            kv::QueryAnswer::Listed(kv::Listed::Page { revision, .. }) => Ok(revision),
            other => Err(unexpected_response(other)),
        }
    }

    /// Returns the numbers of the node's watchers.
    pub(crate) fn watch_metrics(&self) -> WatchMetrics {
        self.shared.watchers.figures()
    }
}

impl Watcher {
    /// Waits for the next change. If the future is dropped before it is ready, nothing is lost.
    ///
    /// # Errors
    /// Each ends the watch, and every further call returns it again. After `Compacted`, the store has
    /// forgotten changes that the watcher has not taken: read the keys, and watch them since the revision of
    /// that answer. After `NoLeader`, `ShuttingDown` and `Failed`, watch at another node, since
    /// [`Watcher::revision`].
    pub async fn next(&mut self) -> Result<Changes, RequestError> {
        loop {
            if let Some(changes) = self.take() {
                return Ok(changes);
            }
            self.request_more().await?;
            self.subscription.notify.notified().await;
        }
    }

    /// Returns all changes that are there, without copying them.
    #[cfg(feature = "etcd")]
    pub(crate) fn take_all(&mut self) -> super::watchers::ChangeBatches {
        self.node.shared.watchers.take_all(&self.subscription).unwrap_or_default()
    }

    /// Makes sure that news will follow.
    ///
    /// # Errors
    /// As [`Watcher::next`], once all changes are taken.
    pub(crate) async fn request_more(&self) -> Result<(), RequestError> {
        let needs_history = {
            let queue = self.subscription.queue();
            if let Some(ended) = queue.ended.as_ref().filter(|_| queue.is_empty()) {
                return Err(ended.clone());
            }
            queue.needs_history()
        };
        if needs_history { self.request_history().await } else { Ok(()) }
    }

    /// Asks the event loop for changes from the history.
    async fn request_history(&self) -> Result<(), RequestError> {
        let permit = self.node.shared.inbox.reserve().await.map_err(|_| self.node.gone())?;
        self.subscription.queue().source = ChangeSource::HistoryRequested;
        permit.send(Input::ReadHistory { subscription: Arc::clone(&self.subscription) });
        Ok(())
    }

    /// Returns the next change if it is there already.
    pub(crate) fn take(&mut self) -> Option<Changes> {
        self.node.shared.watchers.take(&self.subscription)
    }

    /// The watcher has taken all changes up to this revision. Another one can go on from there.
    #[must_use]
    pub fn revision(&self) -> LogIndex {
        self.node.shared.watchers.reached(&self.subscription)
    }

    /// Returns [`Watcher::revision`] while the watcher is in use elsewhere.
    pub(crate) fn progress(&self) -> impl Fn() -> LogIndex + Send + Sync + use<> {
        let watchers = Arc::clone(&self.node.shared.watchers);
        let subscription = Arc::clone(&self.subscription);
        move || watchers.reached(&subscription)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.node.shared.watchers.remove(&self.subscription);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_core::kv::{Command, Key, Value};
    use raft_core::state_machine::{Committed, StateMachine as _};

    use super::*;
    use crate::node::access::Caller;

    /// A store with a herald.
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
            // The last ones hardly ever look.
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
        assert_eq!(fixture.watchers.figures().open, 0);
    }

    #[test]
    fn a_watch_ends_once_the_history_has_forgotten_what_it_needs() {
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
        assert_eq!(fixture.watchers.figures().too_slow, 1, "the other one was never up to date");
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
    fn under_load_changes_are_handed_out_together() {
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
    fn a_flood_is_handed_out_before_it_fills_the_queues() {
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
        let [first, second] = watchers.each_ref().map(|subscription| fixture.watchers.take_all(subscription).unwrap());
        assert_eq!((first.len(), second.len()), (1, 1));
        assert_eq!(first[0].changes.iter().map(|(revision, _)| revision.0).collect::<Vec<_>>(), [1, 3]);
        assert!(Arc::ptr_eq(&first[0], &second[0]));
        assert!(fixture.watchers.take_all(&watchers[0]).is_none());
        assert_eq!((watchers[0].queue().bytes(), fixture.watchers.figures().told), (0, 4));
        assert_eq!(fixture.watchers.reached(&watchers[0]), LogIndex(4));
    }

    #[cfg(feature = "etcd")]
    #[test]
    fn watchers_that_ask_for_the_same_history_share_it() {
        let mut fixture = Fixture::new();
        ["a", "b", "a"].into_iter().for_each(|key| fixture.set(key, 1));
        let asked = [("a", false, 0), ("a", false, 0), ("a", false, 1), ("a", true, 1), ("b", true, 1)];
        let watchers =
            asked.map(|(key, previous, since)| fixture.watch(Keys::One(key.into()), previous, since));
        let got = watchers.each_ref().map(|subscription| fixture.watchers.take_all(subscription).unwrap());
        let shared: Vec<_> = got.windows(2).map(|pair| Arc::ptr_eq(&pair[0][0], &pair[1][0])).collect();
        assert_eq!(shared, [true, false, false, false]);
    }

    #[test]
    fn a_few_changes_in_a_row_are_handed_out_at_once() {
        let mut fixture = Fixture::new();
        let subscription = fixture.watch(Keys::all(), false, 0);
        for _ in 0..20 {
            fixture.set("a", 1);
            fixture.dispatcher.dispatch(&fixture.store, Time::from_micros(1000));
        }
        assert!((3..10).contains(&fixture.take_all(&subscription).len()));
    }

    #[test]
    fn a_node_has_so_many_watchers_and_none_once_it_stops() {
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
        assert_eq!(watchers.figures().refused, 1);
        watchers.remove(&all[0]);
        watchers.end(&RequestError::ShuttingDown, true);
        assert_eq!(all[1].queue().ended, Some(RequestError::ShuttingDown));
        assert_eq!(watchers.add(&all[0]), Err(RequestError::ShuttingDown));
    }

    #[test]
    fn changes_do_not_wait_once_a_flood_has_ebbed() {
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
    fn a_flood_is_handed_out_less_often() {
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
}
