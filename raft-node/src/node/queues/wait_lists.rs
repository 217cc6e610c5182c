//! The wait lists of all queues, which requests and the event loop share. The event loop tells them about the
//! store's changes and their timeouts, so a sleeping waiter costs no time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use raft_common::api::job_queue::is_delay;
use raft_core::kv::Store;
use raft_core::kv::job_keys::{CLAIMS, ITEMS, split_id};
use raft_core::types::{LogIndex, Time};
use raft_fork::sync::Mutex;

use super::wait_list::{Ticket, WaitList};
use crate::node::watchers::Subscription;

type List = WaitList<Arc<Subscription>>;

/// The lists of the queues for which consumers wait at this node.
#[derive(Debug, Default)]
pub(in crate::node) struct WaitLists {
    table: Mutex<Table>,
    /// Whether there is a list. Otherwise the event loop takes no lock.
    has_lists: AtomicBool,
}

#[derive(Debug, Default)]
struct Table {
    lists: BTreeMap<Bytes, List>,
    deadlines: BTreeSet<(Time, Bytes)>,
    /// The lists know the store's changes up to this revision. `None` until the first one is counted.
    seen: Option<LogIndex>,
}

impl Table {
    /// Changes a list if it exists, and wakes the waiters whose turn it is then.
    fn change(&mut self, queue: &Bytes, change: impl FnOnce(&mut List)) {
        let Some(list) = self.lists.get_mut(queue) else { return };
        let earlier = list.deadline();
        change(list);
        list.wake(|subscription| subscription.wake());
        if list.deadline() != earlier {
            if let Some(earlier) = earlier {
                self.deadlines.remove(&(earlier, queue.clone()));
            }
            self.deadlines.extend(list.deadline().map(|deadline| (deadline, queue.clone())));
        }
        if list.is_unused() {
            self.lists.remove(queue);
        }
    }

    fn update(&mut self, queue: &Bytes, taken: u64, store: &Store, now: Time) {
        let waiting = store.job_counts(queue).waiting;
        self.change(queue, |list| list.update(waiting, taken, now));
    }

    /// Updates the lists of the queues that have changed.
    fn follow(&mut self, store: &Store, now: Time) {
        let seen = self.seen.replace(store.revision());
        let changed = match seen {
            Some(seen) if seen == store.revision() => return,
            Some(seen) if seen < store.revision() && store.remembers_after() <= seen => {
                self.changes_after(seen, store)
            }
            // A snapshot has replaced the store, or the changes exceed the history. Any job may be new.
            _ => self.lists.keys().map(|queue| (queue.clone(), u64::MAX)).collect(),
        };
        for (queue, taken) in changed {
            self.update(&queue, taken, store, now);
        }
    }

    /// Counts the taken jobs of each queue that has a list and has changed.
    fn changes_after(&self, seen: LogIndex, store: &Store) -> BTreeMap<Bytes, u64> {
        let mut changed: BTreeMap<Bytes, u64> = BTreeMap::new();
        let mut deleted_items = Vec::new();
        let mut deleted_claims = BTreeSet::new();
        for change in store.changes_after(seen) {
            let Some((name, is_claim, id)) = split_job_key(change.key()) else { continue };
            let Some((queue, _)) = self.lists.get_key_value(name) else { continue };
            let taken = changed.entry(queue.clone()).or_default();
            let job = (queue, id, change.revision());
            match (is_claim, change.show(false).now.value) {
                (true, Some(claim)) => *taken += u64::from(!is_delay(&claim)),
                (true, None) => _ = deleted_claims.insert(job),
                (false, Some(_)) => {}
                (false, None) => deleted_items.push(job),
            }
        }
        // An item that is deleted together with its claim was not waiting.
        for (queue, ..) in deleted_items.into_iter().filter(|job| !deleted_claims.contains(job)) {
            *changed.entry(queue.clone()).or_default() += 1;
        }
        changed
    }
}

/// Splits the key of an item or a claim into the queue's name, whether it is a claim, and the ID.
fn split_job_key(key: &[u8]) -> Option<(&[u8], bool, &[u8])> {
    let (folder, id) = split_id(key)?;
    match folder.strip_suffix(ITEMS.as_bytes()) {
        Some(queue) => Some((queue, false, id)),
        None => Some((folder.strip_suffix(CLAIMS.as_bytes())?, true, id)),
    }
}

impl WaitLists {
    fn edit<T>(&self, edit: impl FnOnce(&mut Table) -> T) -> T {
        let mut table = self.table.lock();
        let result = edit(&mut table);
        if table.lists.is_empty() {
            table.seen = None;
        }
        self.has_lists.store(!table.lists.is_empty(), Ordering::Release);
        result
    }

    /// Tells the lists what has changed, and handles their timeouts. Returns when to call it again at the
    /// latest. The event loop calls it in each iteration.
    pub(in crate::node) fn follow(&self, store: &Store, now: Time) -> Option<Time> {
        if !self.has_lists.load(Ordering::Acquire) {
            return None;
        }
        self.edit(|table| {
            table.follow(store, now);
            while let Some((_, queue)) = table.deadlines.first().filter(|(at, _)| *at <= now).cloned() {
                table.change(&queue, |list| list.time_out(now));
            }
            table.deadlines.first().map(|(at, _)| *at)
        })
    }

    /// Adds a waiter. It may not be woken until the event loop has called [`WaitLists::recount`].
    pub(super) fn add(&self, queue: &Bytes, is_busy: bool, waiter: Arc<Subscription>) -> Ticket {
        self.edit(|table| table.lists.entry(queue.clone()).or_default().add(is_busy, waiter))
    }

    /// Tells a list how many jobs are waiting.
    pub(super) fn recount(&self, queue: &Bytes, store: &Store, now: Time) {
        self.edit(|table| {
            table.follow(store, now);
            table.update(queue, 0, store, now);
        });
    }

    /// See [`WaitList::remove`].
    pub(super) fn remove(&self, queue: &Bytes, ticket: Ticket, has_used_turn: bool) {
        self.edit(|table| table.change(queue, |list| list.remove(ticket, has_used_turn)));
    }

    /// See [`WaitList::woken_with`].
    pub(super) fn woken_with(&self, queue: &Bytes, ticket: Ticket) -> Option<u64> {
        self.table.lock().lists.get(queue)?.woken_with(ticket)
    }

    /// Returns the number of waiting jobs in a queue that has a list.
    pub(super) fn waiting(&self, queue: &Bytes) -> u64 {
        self.table.lock().lists.get(queue).map_or(0, WaitList::waiting)
    }
}

#[cfg(test)]
mod tests;
