//! Executes transactions on the store.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;

use super::command::Answer;
use super::keys::{KeyValue, Keys, Listing};
use super::lease::{Lease, LeaseId};
use super::lease_permissions::AllowedPrefixes;
use super::operation::{Attach, Effect, Operation, OperationResult, Refusal, Set, WrittenKey};
use super::store::Store;
use super::stored_item::StoredItem;
use super::transaction::{Block, Comparison, Condition, Operand, Transaction, TransactionResult};
use super::value::Value;
use crate::types::LogIndex;

/// A part of what a transaction does, once its conditions are checked.
enum TransactionStep<'a> {
    /// The operations of a nested transaction follow.
    Nested {
        succeeded: bool,
        operations: u32,
    },
    Run(&'a Operation),
}

/// What happens to a set with [`Attach::Same`] if its key does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingKey {
    IsCreated,
    IsRefused,
}

impl Store {
    /// The maximum number of keys that one command deletes. More would delay all other requests for too long.
    pub const MOST_DELETED: u64 = 100_000;

    pub(super) fn transact(
        &mut self,
        index: LogIndex,
        transaction: &Transaction,
        limits: Option<&AllowedPrefixes>,
        missing: MissingKey,
    ) -> Answer {
        if !transaction.is_valid() {
            return Answer::Unreadable;
        }
        let (succeeded, steps) = self.choose(transaction);
        if let Err(refusal) = self.check(&steps, limits, missing) {
            return Answer::Refused(refusal);
        }
        for operation in operations(&steps) {
            if let Operation::Set(Set { lease: Attach::Lease(lease), .. }) = operation {
                self.leases.share(*lease);
            }
        }
        let mut room = Self::PAGE_BYTES;
        let results = steps.iter().map(|step| self.take_step(index, step, &mut room)).collect();
        Answer::Transacted(TransactionResult { succeeded, results })
    }

    /// Runs a transaction that changes nothing.
    pub(super) fn read_transaction(&self, transaction: &Transaction) -> Answer {
        if !transaction.is_valid() {
            return Answer::Unreadable;
        }
        let (succeeded, steps) = self.choose(transaction);
        let mut room = Self::PAGE_BYTES;
        let read = |step: &TransactionStep<'_>| match *step {
            TransactionStep::Nested { succeeded, operations } => {
                Some(OperationResult::Transacted { succeeded, operations })
            }
            TransactionStep::Run(Operation::Get(listing)) => Some(self.run_get(listing, &mut room)),
            TransactionStep::Run(_) => None,
        };
        match steps.iter().map(read).collect() {
            Some(results) => Answer::Transacted(TransactionResult { succeeded, results }),
            None => Answer::Unreadable,
        }
    }

    /// Checks the conditions of all blocks. Returns whether those of the first one hold, and the operations
    /// to run, in order.
    fn choose<'a>(&self, transaction: &'a Transaction) -> (bool, Vec<TransactionStep<'a>>) {
        let mut steps = Vec::new();
        let operations = |block: &'a Block| {
            let succeeded = self.holds(block);
            (succeeded, if succeeded { &block.then } else { &block.otherwise })
        };
        let (succeeded, list) = operations(&transaction.blocks[0]);
        let mut open = Vec::from([list.iter()]);
        while let Some(list) = open.last_mut() {
            match list.next() {
                None => drop(open.pop()),
                Some(Operation::Transact(nested)) => {
                    let (succeeded, list) = operations(&transaction.blocks[*nested as usize]);
                    steps.push(TransactionStep::Nested { succeeded, operations: list.len() as u32 });
                    open.push(list.iter());
                }
                Some(operation) => steps.push(TransactionStep::Run(operation)),
            }
        }
        (succeeded, steps)
    }

    fn holds(&self, block: &Block) -> bool {
        block.conditions.iter().all(|condition| self.condition_holds(condition))
    }

    fn condition_holds(&self, condition: &Condition) -> bool {
        let mut selected = self.select(&condition.keys).peekable();
        match selected.peek() {
            None => compares(None, condition),
            Some(_) => selected.all(|stored| compares(Some(stored), condition)),
        }
    }

    /// Checks everything that could make an operation fail, so that a transaction runs completely or not
    /// at all.
    fn check(
        &self,
        steps: &[TransactionStep<'_>],
        limits: Option<&AllowedPrefixes>,
        missing: MissingKey,
    ) -> Result<(), Refusal> {
        let mut written = BTreeSet::new();
        for operation in operations(steps) {
            if let Some(key) = operation.effect().written_key()
                && !written.insert(&key[..])
            {
                return Err(Refusal::ChangedTwice(key.clone()));
            }
        }
        let mut deleted = 0;
        let mut length = 0;
        for operation in operations(steps) {
            match operation.effect() {
                Effect::Set(set) => {
                    self.check_set(set, limits, missing)?;
                    if set.previous {
                        length += self.stored(&set.key).map_or(0, StoredItem::len);
                    }
                    check_sizes(deleted, length)?;
                }
                Effect::Update { key, .. } => drop(self.updated(key, operation)?),
                Effect::Delete { keys, previous } => {
                    let twice = keys.bounds().and_then(|bounds| written.range::<[u8], _>(bounds).next());
                    if let Some(key) = twice {
                        return Err(Refusal::ChangedTwice(Bytes::copy_from_slice(key)));
                    }
                    for stored in self.select(keys) {
                        deleted += 1;
                        length += if previous { stored.len() } else { 0 };
                        check_sizes(deleted, length)?;
                    }
                }
                Effect::Get(_) | Effect::Transact(_) => {}
            }
        }
        Ok(())
    }

    fn check_set(
        &self,
        set: &Set,
        limits: Option<&AllowedPrefixes>,
        missing: MissingKey,
    ) -> Result<(), Refusal> {
        let needs_key = set.value.is_none() || (set.lease, missing) == (Attach::Same, MissingKey::IsRefused);
        if needs_key && self.stored(&set.key).is_none() {
            return Err(Refusal::NoSuchKey(set.key.clone()));
        }
        match set.lease {
            Attach::Lease(lease) if !self.leases.contains(lease) => Err(Refusal::NoSuchLease(lease)),
            Attach::Lease(lease) if !self.leases.belongs_to(lease, limits) => {
                Err(Refusal::LeaseOfOthers(lease))
            }
            _ => Ok(()),
        }
    }

    /// Returns the value that an update would give its key.
    fn updated(&self, key: &[u8], update: &Operation) -> Result<Value, Refusal> {
        update.updated(self.stored(key).map(|stored| stored.item().value).as_ref())
    }

    fn take_step(
        &mut self,
        index: LogIndex,
        step: &TransactionStep<'_>,
        room: &mut usize,
    ) -> OperationResult {
        let operation = match *step {
            TransactionStep::Nested { succeeded, operations } => {
                return OperationResult::Transacted { succeeded, operations };
            }
            TransactionStep::Run(operation) => operation,
        };
        match operation.effect() {
            Effect::Set(set) => self.run_set(index, set),
            Effect::Update { key, .. } => self.run_update(index, key, operation),
            Effect::Delete { keys, previous } => self.run_delete(index, keys, previous),
            Effect::Get(listing) => self.run_get(listing, room),
            Effect::Transact(_) => unreachable!("nested transactions are steps of their own"),
        }
    }

    /// `room` is the remaining space in the response for keys and values, in bytes.
    fn run_get(&self, listing: &Listing, room: &mut usize) -> OperationResult {
        let page = self.listing(listing, *room);
        *room = room.saturating_sub(page.items.iter().map(KeyValue::size).sum());
        OperationResult::Got(page)
    }

    fn run_update(&mut self, index: LogIndex, key: &[u8], update: &Operation) -> OperationResult {
        // `check` has ruled out a refusal.
        let value = self.updated(key, update).unwrap_or(Value::Json(Bytes::from_static(b"0")));
        let written = self.write(StoredItem::of(key, (&value).into(), index), Attach::Same);
        update.update_result(&value, written)
    }

    fn run_set(&mut self, index: LogIndex, set: &Set) -> OperationResult {
        let previous = set.previous.then(|| self.stored(&set.key).map(StoredItem::key_value)).flatten();
        let stored = match &set.value {
            Some(value) => StoredItem::of(&set.key, value.into(), index),
            None => {
                let kept = self.stored(&set.key).map(|stored| stored.item().value);
                let kept = kept.unwrap_or(Value::Json(Bytes::from_static(b"null")));
                StoredItem::of(&set.key, (&kept).into(), index)
            }
        };
        OperationResult::Set { written: self.write(stored, set.lease), previous }
    }

    fn run_delete(&mut self, index: LogIndex, keys: &Keys, previous: bool) -> OperationResult {
        let selected: Vec<Bytes> = self.select(keys).map(StoredItem::shared_key).collect();
        let removed = selected.iter().filter_map(|key| self.delete(index, key));
        let mut count = 0;
        let previous =
            removed.inspect(|_| count += 1).filter(|_| previous).map(|old| old.key_value()).collect();
        OperationResult::Deleted { count, previous }
    }

    /// Writes an item with the lease that it gets.
    fn write(&mut self, mut stored: StoredItem, attach: Attach) -> WrittenKey {
        stored.lease = match attach {
            Attach::Nothing => None,
            Attach::Same => self.stored(stored.key()).and_then(|before| before.lease),
            Attach::Lease(lease) => Some(lease),
            Attach::New { ttl_ms } => {
                let id = self.leases.new_id(stored.revision);
                self.leases
                    .put(id, Lease { ttl_ms, kept: stored.revision, for_one_key: true, made_for: None });
                Some(id)
            }
        };
        self.put(stored)
    }

    /// Creates a lease. Without an id, it gets a generated one.
    pub(super) fn grant(
        &mut self,
        index: LogIndex,
        id: Option<LeaseId>,
        ttl_ms: u64,
        made_for: Option<AllowedPrefixes>,
    ) -> Answer {
        let id = id.unwrap_or_else(|| self.leases.new_id(index));
        if self.leases.contains(id) {
            return Answer::Refused(Refusal::LeaseExists(id));
        }
        self.leases.put(id, Lease { ttl_ms, kept: index, for_one_key: false, made_for });
        Answer::Leased { lease: id, ttl_ms }
    }

    /// Renews a lease, and returns its TTL in milliseconds.
    pub(super) fn keep(
        &mut self,
        index: LogIndex,
        lease: LeaseId,
        limits: Option<&AllowedPrefixes>,
    ) -> Result<u64, Refusal> {
        if !self.leases.may_be_kept_by(lease, limits) {
            return Err(Refusal::LeaseOfOthers(lease));
        }
        self.leases.keep(lease, index).ok_or(Refusal::NoSuchLease(lease))
    }

    pub(super) fn revoke(
        &mut self,
        index: LogIndex,
        lease: LeaseId,
        limits: Option<&AllowedPrefixes>,
    ) -> Answer {
        if !self.leases.belongs_to(lease, limits) {
            return Answer::Refused(Refusal::LeaseOfOthers(lease));
        }
        if !self.leases.contains(lease) {
            return Answer::Refused(Refusal::NoSuchLease(lease));
        }
        Answer::Ended { keys: self.end(index, lease) }
    }

    /// Expires those of the leases that were not renewed since.
    pub(super) fn expire(&mut self, index: LogIndex, leases: &[(LeaseId, LogIndex)]) -> Answer {
        let over = self.leases.ended(leases);
        Answer::Ended { keys: over.into_iter().map(|lease| self.end(index, lease)).sum() }
    }

    /// Revokes a lease and deletes its keys. Returns their number.
    fn end(&mut self, index: LogIndex, lease: LeaseId) -> u64 {
        let keys: Vec<Bytes> = self.leases.keys_of(lease).cloned().collect();
        for key in &keys {
            self.delete(index, key);
        }
        self.leases.remove(lease);
        keys.len() as u64
    }
}

fn operations<'a>(steps: &'a [TransactionStep<'a>]) -> impl Iterator<Item = &'a Operation> {
    steps.iter().filter_map(|step| match step {
        TransactionStep::Run(operation) => Some(*operation),
        TransactionStep::Nested { .. } => None,
    })
}

/// Checks how many keys are deleted, and how long the previous values are that are to be returned.
fn check_sizes(keys: u64, previous: usize) -> Result<(), Refusal> {
    if keys > Store::MOST_DELETED {
        return Err(Refusal::TooManyKeys { most: Store::MOST_DELETED });
    }
    if previous > Store::PAGE_BYTES {
        return Err(Refusal::AnswerTooLong { most: Store::PAGE_BYTES as u64 });
    }
    Ok(())
}

/// Whether a key meets a condition. A missing key has only zeros.
fn compares(stored: Option<&StoredItem>, condition: &Condition) -> bool {
    let number = |of: fn(&StoredItem) -> u64| stored.map_or(0, of);
    let order = match &condition.operand {
        Operand::Revision(than) => number(|stored| stored.revision.0).cmp(than),
        Operand::Created(than) => number(|stored| stored.created.0).cmp(than),
        Operand::Version(than) => number(|stored| stored.version).cmp(than),
        Operand::Lease(than) => number(|stored| stored.lease.map_or(0, |lease| lease.0)).cmp(than),
        Operand::Value(than) => match stored {
            Some(stored) => stored.item().value.compare(than),
            None => return false,
        },
    };
    match condition.is {
        Comparison::Equal => order == Ordering::Equal,
        Comparison::Not => order != Ordering::Equal,
        Comparison::Less => order == Ordering::Less,
        Comparison::Greater => order == Ordering::Greater,
    }
}
