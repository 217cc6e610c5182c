//! What the waiters in one process share about the queues of locks and elections.
//!
//! Keys are named after lease IDs, so only a listing of the whole queue shows who is ahead of a waiter. If
//! each waiter listed it, they would together take time for the square of its length. So a waiter first waits
//! for the last local waiter before it, and one listing serves all waiters that it shows.
//!
//! A waiter calls [`LockWaiters::next_read`], reads linearizably, and passes the result to
//! [`LockWaiters::learn`], until that returns true.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use super::keys::{KeyValue, Keys, Listing, ListingContent};
use super::operation::{Operation, OperationResult};
use super::transaction::{Transaction, TransactionResult};
use crate::types::LogIndex;

/// How many earlier contenders a waiter reads at once. Usually, only one is left.
const WINDOW: usize = 16;

/// A waiter lists the queue again instead of reading more than this fraction of it, window by window.
const RELIST_DIVISOR: usize = 8;

/// A key in the queue of a lock. Contenders sort in the order of the queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Contender {
    /// The revision that created the key.
    pub created: LogIndex,
    /// The key.
    pub key: Bytes,
}

impl Contender {
    /// The place of a key in the queue.
    #[must_use]
    pub fn of(row: &KeyValue) -> Contender {
        Contender { created: row.created, key: row.key.clone() }
    }

    /// A transaction that reads this key and earlier ones, without their values.
    #[must_use]
    pub fn read_with(&self, earlier: &[Contender]) -> Transaction {
        let get = |contender: &Contender| {
            let keys = Keys::One(contender.key.clone());
            Operation::Get(Listing { keys, descending: false, limit: 1, show: ListingContent::Keys })
        };
        Transaction::new(Vec::new(), earlier.iter().chain([self]).map(get).collect(), Vec::new())
    }

    /// The keys that such a transaction has found. They are too short to be omitted from its result.
    #[must_use]
    pub fn rows_of(result: TransactionResult) -> Vec<KeyValue> {
        let rows = |result| if let OperationResult::Got(page) = result { page.items } else { Vec::new() };
        result.results.into_iter().flat_map(rows).collect()
    }
}

/// What a waiter has to read.
#[derive(Debug, PartialEq, Eq)]
pub enum QueueRead {
    /// The whole queue.
    All,
    /// Its own key and earlier ones, at one revision.
    Keys {
        /// The earlier ones, from the oldest on.
        earlier: Vec<Contender>,
        /// Whether no other contender is before the waiter.
        is_complete: bool,
    },
}

impl QueueRead {
    /// Whether the oldest contender that this finds holds the lock.
    #[must_use]
    pub fn finds_holder(&self) -> bool {
        matches!(self, QueueRead::All | QueueRead::Keys { is_complete: true, .. })
    }
}

#[derive(Debug, Default)]
struct Queue {
    waiters: usize,
    /// The keys of the waiters. Only a hint: it shows whom to wait for, but never that the lock is free.
    local: BTreeSet<Contender>,
    /// The contenders of one listing, without some that have left since. If a contender is here, so is every
    /// earlier one that is still in the queue: a key that is created later is behind all of them.
    listed: BTreeSet<Contender>,
}

/// The queues in which this process has waiters, by the lock's name.
#[derive(Debug, Default)]
pub struct LockWaiters(BTreeMap<Bytes, Queue>);

impl LockWaiters {
    /// Adds a waiter, which must call [`LockWaiters::leave`] in the end.
    pub fn enter(&mut self, name: &[u8], own: &Contender) {
        let queue = self.0.entry(Bytes::copy_from_slice(name)).or_default();
        queue.waiters += 1;
        queue.local.insert(own.clone());
    }

    /// Removes a waiter that has got the lock, or has given up.
    pub fn leave(&mut self, name: &[u8], own: &Contender) {
        let Some(queue) = self.0.get_mut(name) else { return };
        queue.waiters -= 1;
        queue.local.remove(own);
        if queue.waiters == 0 {
            self.0.remove(name);
        }
    }

    /// Returns what a waiter has to read to find a contender before it, or that there is none.
    #[must_use]
    pub fn next_read(&self, name: &[u8], own: &Contender) -> QueueRead {
        let Some(queue) = self.0.get(name) else { return QueueRead::All };
        if queue.listed.contains(own) {
            let mut before = queue.listed.range(..own);
            let mut earlier: Vec<Contender> = before.by_ref().rev().take(WINDOW).cloned().collect();
            earlier.reverse();
            let is_complete = before.next().is_none();
            // A single waiter gains nothing from several short reads.
            if is_complete || queue.waiters > 1 {
                return QueueRead::Keys { earlier, is_complete };
            }
        } else if let Some(local) = queue.local.range(..own).next_back() {
            return QueueRead::Keys { earlier: [local.clone()].into(), is_complete: false };
        }
        QueueRead::All
    }

    /// As [`LockWaiters::next_read`], for a waiter that gives up. If the result decides, the oldest contender
    /// in it holds the lock.
    #[must_use]
    pub fn next_read_of_holder(&self, name: &[u8], own: &Contender) -> QueueRead {
        let listed = self.0.get(name).into_iter().flat_map(|queue| queue.listed.range(..own));
        let earlier: Vec<Contender> = listed.take(WINDOW).cloned().collect();
        if earlier.is_empty() { QueueRead::All } else { QueueRead::Keys { earlier, is_complete: false } }
    }

    /// Takes the contenders that a read has found. Returns whether they decide what the waiter does next: its
    /// key is missing, is the oldest of the queue, or follows another one.
    #[must_use]
    pub fn learn(&mut self, name: &[u8], own: &Contender, read: &QueueRead, found: Vec<Contender>) -> bool {
        let is_decided = read.finds_holder() || !found.contains(own) || found.iter().any(|other| other < own);
        let Some(queue) = self.0.get_mut(name) else { return is_decided };
        let QueueRead::Keys { earlier, .. } = read else {
            queue.listed = found.into_iter().collect();
            return is_decided;
        };
        // These cannot return, because a new key with the same name has another creation revision.
        for gone in earlier.iter().filter(|contender| !found.contains(contender)) {
            queue.listed.remove(gone);
            queue.local.remove(gone);
        }
        let far = WINDOW.max(queue.listed.len() / RELIST_DIVISOR);
        if !is_decided && queue.listed.range(..own).nth(far).is_some() {
            queue.listed.clear();
        }
        is_decided
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A lock's queue, and one process's view of it.
    #[derive(Default)]
    struct Lock {
        queue: BTreeSet<Contender>,
        waiters: LockWaiters,
        revision: u64,
        requests: usize,
        keys_read: usize,
    }

    impl Lock {
        fn join(&mut self, is_local: bool) -> Contender {
            self.revision += 1;
            // Keys are reused, and their order is not that of the queue.
            let key = (self.revision % 7).to_le_bytes().to_vec().into();
            let own = Contender { created: LogIndex(self.revision), key };
            self.queue.insert(own.clone());
            if is_local {
                self.waiters.enter(b"l", &own);
            }
            own
        }

        fn read(&mut self, own: &Contender, read: &QueueRead) -> Vec<Contender> {
            let wanted: Vec<&Contender> = match read {
                QueueRead::All => self.queue.iter().collect(),
                QueueRead::Keys { earlier, .. } => earlier.iter().chain([own]).collect(),
            };
            self.requests += 1;
            self.keys_read += wanted.len();
            wanted.into_iter().filter(|contender| self.queue.contains(contender)).cloned().collect()
        }

        fn is_first(&mut self, own: &Contender) -> bool {
            loop {
                let read = self.waiters.next_read(b"l", own);
                let found = self.read(own, &read);
                if self.waiters.learn(b"l", own, &read, found.clone()) {
                    return found.first() == Some(own);
                }
            }
        }
    }

    #[test]
    fn the_waiters_together_read_in_proportion_to_their_number() {
        const LOCAL: usize = 300;
        for others_between in [0, 1, 40] {
            let mut lock = Lock::default();
            lock.join(false);
            let mut local = Vec::new();
            for _ in 0..LOCAL {
                (0..others_between).for_each(|_| drop(lock.join(false)));
                let own = lock.join(true);
                assert!(!lock.is_first(&own));
                local.push(own);
            }
            let length = lock.queue.len();
            for own in local {
                lock.queue = lock.queue.split_off(&own);
                assert!(lock.is_first(&own));
                lock.waiters.leave(b"l", &own);
            }
            assert!(lock.keys_read < 5 * length, "{} of {length} keys", lock.keys_read);
            assert!(lock.requests < 5 * LOCAL, "{} requests", lock.requests);
            assert!(lock.waiters.0.is_empty());
        }
    }

    #[test]
    fn waiters_far_back_in_the_queue_need_few_requests() {
        let mut lock = Lock::default();
        (0..2000).for_each(|_| drop(lock.join(false)));
        let own = lock.join(true);
        lock.join(true);
        assert!(!lock.is_first(&own));
        lock.queue = lock.queue.split_off(&own);
        assert!(lock.is_first(&own));
        assert_eq!(lock.requests, 3);
    }

    proptest! {
        /// Results arrive late and in any order.
        #[test]
        fn only_the_oldest_contender_gets_the_lock(
            steps in proptest::collection::vec((0..7_u8, any::<prop::sample::Index>()), 0..300),
        ) {
            let mut lock = Lock::default();
            let mut local = Vec::new();
            let mut in_flight = Vec::new();
            for (step, which) in steps {
                match step {
                    0 => (0..which.index(30)).for_each(|_| drop(lock.join(false))),
                    1 => local.push(lock.join(true)),
                    2 if !local.is_empty() => lock.queue = lock.queue.split_off(&local[0]),
                    3 if !lock.queue.is_empty() => {
                        let leaving = lock.queue.iter().nth(which.index(lock.queue.len())).cloned();
                        lock.queue.remove(&leaving.unwrap());
                    }
                    4 | 5 if !local.is_empty() => {
                        let own: Contender = which.get(&local).clone();
                        let gives_up = step == 5;
                        let read = if gives_up {
                            lock.waiters.next_read_of_holder(b"l", &own)
                        } else {
                            lock.waiters.next_read(b"l", &own)
                        };
                        let found = lock.read(&own, &read);
                        in_flight.push((own, read, found, lock.queue.first().cloned(), gives_up));
                    }
                    6 if !in_flight.is_empty() => {
                        let arrived = in_flight.remove(which.index(in_flight.len()));
                        let (own, read, found, holder, gives_up) = arrived;
                        let is_first = found.first() == Some(&own);
                        if lock.waiters.learn(b"l", &own, &read, found.clone()) {
                            prop_assert_eq!(is_first, holder.as_ref() == Some(&own));
                            if (gives_up || read.finds_holder()) && found.contains(&own) {
                                prop_assert_eq!(found.first(), holder.as_ref());
                            }
                            if is_first && local.contains(&own) {
                                local.retain(|other| *other != own);
                                lock.queue.remove(&own);
                                lock.waiters.leave(b"l", &own);
                            }
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}
