//! Executes transactions on the store.

use alloc::collections::BTreeSet;
use alloc::string::ToString as _;
use alloc::vec::{self, Vec};

use bytes::Bytes;

use super::command::Answer;
use super::execution::{Deletion, Job};
use super::keys::{KeyValue, Keys, Listing, ListingContent};
use super::lease::{Lease, LeaseId};
use super::lease_permissions::AllowedPrefixes;
use super::operation::{Attach, Operation, OperationResult, Refusal, Set, WrittenKey};
use super::store::Store;
use super::stored_item::{StoredItem, ValueRef};
use super::transaction::{Block, Comparison, Condition, Operand, Transaction, TransactionResult};
use super::value::Value;
use super::work::{CHANGE_WORK, ScanBudget};
use crate::types::LogIndex;

/// A part of what a transaction does, once its conditions are checked.
#[derive(Debug)]
enum TransactionStep {
    /// The operations of a nested transaction follow.
    Nested {
        succeeded: bool,
        operations: u32,
    },
    Run(Operation),
}

/// What the conditions of a transaction have chosen.
#[derive(Debug)]
pub(super) struct ChosenSteps {
    /// Whether the conditions of its first block hold.
    pub(super) succeeded: bool,
    steps: Vec<TransactionStep>,
}

impl ChosenSteps {
    /// The number of steps. Each has one result.
    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.steps.iter().filter_map(|step| match step {
            TransactionStep::Run(operation) => Some(operation),
            TransactionStep::Nested { .. } => None,
        })
    }

    /// Adds operations, none of which may be a nested transaction.
    pub(super) fn append(&mut self, operations: Vec<Operation>) {
        self.steps.extend(operations.into_iter().map(TransactionStep::Run));
    }
}

/// A transaction that has passed its checks.
#[derive(Debug)]
pub(super) struct RunningTransaction {
    succeeded: bool,
    waiting: vec::IntoIter<TransactionStep>,
    /// The current step, if it deletes keys.
    deletion: Option<Deletion>,
    results: Vec<OperationResult>,
    /// The remaining space in the response for keys and values, in bytes.
    space: usize,
}

/// What happens to a set with [`Attach::Same`] if its key does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingKey {
    IsCreated,
    IsRefused,
}

impl Store {
    /// The maximum number of keys that one command deletes. More would delay all other requests for too long.
    pub(crate) const MAX_DELETED: u64 = 100_000;

    /// Checks a transaction, and chooses its operations.
    pub(super) fn begin_transaction(
        &mut self,
        transaction: Transaction,
        limits: Option<&AllowedPrefixes>,
        missing: MissingKey,
    ) -> Job {
        if !transaction.is_valid() {
            return Job::answer(Answer::Unreadable);
        }
        let chosen = self.choose(transaction, &mut self.write_budget());
        match chosen.and_then(|chosen| self.check(&chosen, limits, missing, None).map(|()| chosen)) {
            Ok(chosen) => Job::Transaction(self.start(chosen)),
            Err(refusal) => Job::answer(Answer::Refused(refusal)),
        }
    }

    /// The budget of a transaction that is in the log.
    pub(super) fn write_budget(&self) -> ScanBudget<'_> {
        // Logs below cluster version 5, which has the generator of lease ids, replay without the limit.
        ScanBudget::new(&self.work, self.leases.ids.is_some())
    }

    /// Starts a transaction that has passed its checks.
    pub(super) fn start(&mut self, chosen: ChosenSteps) -> RunningTransaction {
        for operation in chosen.operations() {
            if let Operation::Set(Set { lease: Attach::Lease(lease), .. }) = operation {
                self.leases.share(*lease);
            }
        }
        RunningTransaction {
            succeeded: chosen.succeeded,
            results: Vec::with_capacity(chosen.len()),
            waiting: chosen.steps.into_iter(),
            deletion: None,
            space: Self::PAGE_BYTES,
        }
    }

    /// Runs the next steps of a transaction. Returns its result, or `None` if it pauses.
    pub(super) fn advance_transaction(
        &mut self,
        index: LogIndex,
        running: &mut RunningTransaction,
    ) -> Option<TransactionResult> {
        loop {
            if let Some(deletion) = &mut running.deletion {
                self.advance_deletion(index, deletion)?;
                let previous = deletion.previous.take().unwrap_or_default();
                running.results.push(OperationResult::Deleted { count: deletion.count, previous });
                running.deletion = None;
            }
            if running.waiting.len() > 0 && self.must_pause() {
                return None;
            }
            let Some(step) = running.waiting.next() else {
                let results = core::mem::take(&mut running.results);
                return Some(TransactionResult { succeeded: running.succeeded, results });
            };
            self.take_step(index, &step, running);
        }
    }

    /// Runs a transaction that changes nothing.
    pub(super) fn read_transaction(&self, transaction: Transaction) -> Answer {
        if !transaction.is_valid() {
            return Answer::Unreadable;
        }
        let ChosenSteps { succeeded, steps } =
            match self.choose(transaction, &mut ScanBudget::new(&self.work, true)) {
                Ok(chosen) => chosen,
                Err(refusal) => return Answer::Refused(refusal),
            };
        let mut space = Self::PAGE_BYTES;
        let read = |step: &TransactionStep| match *step {
            TransactionStep::Nested { succeeded, operations } => {
                Some(OperationResult::Transacted { succeeded, operations })
            }
            TransactionStep::Run(Operation::Get(ref listing)) => Some(self.run_get(listing, &mut space)),
            TransactionStep::Run(_) => None,
        };
        match steps.iter().map(read).collect() {
            Some(results) => Answer::Transacted(TransactionResult { succeeded, results }),
            None => Answer::Unreadable,
        }
    }

    /// Checks the conditions of a valid transaction's blocks, and returns the operations to run, in order.
    pub(super) fn choose(
        &self,
        mut transaction: Transaction,
        budget: &mut ScanBudget<'_>,
    ) -> Result<ChosenSteps, Refusal> {
        let mut steps = Vec::new();
        let mut operations = |position: u32, budget: &mut ScanBudget<'_>| {
            let block = core::mem::take(&mut transaction.blocks[position as usize]);
            let succeeded = self.holds(&block, budget)?;
            Ok((succeeded, if succeeded { block.then } else { block.otherwise }))
        };
        let (succeeded, list) = operations(0, budget)?;
        let mut open = Vec::from([list.into_iter()]);
        while let Some(list) = open.last_mut() {
            let Some(operation) = list.next() else {
                open.pop();
                continue;
            };
            budget.search()?;
            if let Operation::Get(Listing { show: ListingContent::Count, keys: Keys::Range { .. }, .. }) =
                operation
            {
                budget.count(self.items.len())?;
            }
            steps.push(match operation {
                Operation::Transact(nested) => {
                    let (succeeded, list) = operations(nested, budget)?;
                    let operations = list.len() as u32;
                    open.push(list.into_iter());
                    TransactionStep::Nested { succeeded, operations }
                }
                operation => TransactionStep::Run(operation),
            });
        }
        Ok(ChosenSteps { succeeded, steps })
    }

    fn holds(&self, block: &Block, budget: &mut ScanBudget<'_>) -> Result<bool, Refusal> {
        for condition in &block.conditions {
            budget.search()?;
            let mut selected = self.select(&condition.keys).peekable();
            if selected.peek().is_none() && !compares(None, condition, self.has_typed_order) {
                return Ok(false);
            }
            for stored in selected {
                budget.compare(match &condition.operand {
                    Operand::Value(value) => value.len().max(stored.len()),
                    _ => 0,
                })?;
                if !compares(Some(stored), condition, self.has_typed_order) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Checks everything that could make an operation fail, so that a transaction runs completely or not
    /// at all. `granted` is a lease that the command creates before the operations run.
    pub(super) fn check(
        &self,
        chosen: &ChosenSteps,
        limits: Option<&AllowedPrefixes>,
        missing: MissingKey,
        granted: Option<LeaseId>,
    ) -> Result<(), Refusal> {
        let mut written = BTreeSet::new();
        for operation in chosen.operations() {
            let Some(key) = operation.effect().written_key() else { continue };
            if !written.insert(&key[..]) {
                return Err(Refusal::ChangedTwice(key.clone()));
            }
        }
        let mut deleted = 0;
        let mut length = 0;
        for operation in chosen.operations() {
            match operation {
                Operation::Set(set) => {
                    self.check_set(set, limits, missing, granted)?;
                    if set.previous {
                        length += self.stored(&set.key).map_or(0, StoredItem::len);
                    }
                    check_sizes(deleted, length)?;
                }
                Operation::Increment { key, by } => drop(self.incremented(key, *by)?),
                Operation::Delete { keys, previous } => {
                    let twice = keys.bounds().and_then(|bounds| written.range::<[u8], _>(bounds).next());
                    if let Some(key) = twice {
                        return Err(Refusal::ChangedTwice(Bytes::copy_from_slice(key)));
                    }
                    for stored in self.select(keys) {
                        self.work.add(1);
                        deleted += 1;
                        length += if *previous { stored.len() } else { 0 };
                        check_sizes(deleted, length)?;
                    }
                }
                Operation::Get(_) | Operation::Transact(_) => {}
            }
        }
        Ok(())
    }

    fn check_set(
        &self,
        set: &Set,
        limits: Option<&AllowedPrefixes>,
        missing: MissingKey,
        granted: Option<LeaseId>,
    ) -> Result<(), Refusal> {
        let needs_key = set.value.is_none() || (set.lease, missing) == (Attach::Same, MissingKey::IsRefused);
        if needs_key && self.stored(&set.key).is_none() {
            return Err(Refusal::NoSuchKey(set.key.clone()));
        }
        match set.lease {
            Attach::Lease(lease) if granted == Some(lease) => Ok(()),
            Attach::Lease(lease) if !self.leases.contains(lease) => Err(Refusal::NoSuchLease(lease)),
            Attach::Lease(lease) if !self.leases.belongs_to(lease, limits) => {
                Err(Refusal::LeaseOfOthers(lease))
            }
            _ => Ok(()),
        }
    }

    /// Returns the number that an increment would give its key.
    pub(super) fn incremented(&self, key: &Bytes, by: i64) -> Result<i64, Refusal> {
        let number = self.stored(key).map_or(Some(0), |stored| stored.item().value.whole_number());
        let number = number.ok_or_else(|| Refusal::NoNumber(key.clone()))?;
        number.checked_add(by).ok_or_else(|| Refusal::OutOfRange(key.clone()))
    }

    fn take_step(&mut self, index: LogIndex, step: &TransactionStep, running: &mut RunningTransaction) {
        let result = match step {
            &TransactionStep::Nested { succeeded, operations } => {
                OperationResult::Transacted { succeeded, operations }
            }
            TransactionStep::Run(Operation::Set(set)) => self.run_set(index, set),
            TransactionStep::Run(Operation::Increment { key, by }) => self.run_increment(index, key, *by),
            TransactionStep::Run(Operation::Delete { keys, previous }) => {
                let keys = self.select(keys).map(StoredItem::shared_key);
                running.deletion = Some(Deletion::new(keys, *previous));
                return;
            }
            TransactionStep::Run(Operation::Get(listing)) => self.run_get(listing, &mut running.space),
            TransactionStep::Run(Operation::Transact(_)) => {
                unreachable!("nested transactions are steps of their own")
            }
        };
        running.results.push(result);
    }

    /// `space` is the remaining space in the response for keys and values, in bytes.
    fn run_get(&self, listing: &Listing, space: &mut usize) -> OperationResult {
        let page = self.listing(listing, *space);
        *space = space.saturating_sub(page.items.iter().map(KeyValue::size).sum());
        OperationResult::Got(page)
    }

    fn run_increment(&mut self, index: LogIndex, key: &Bytes, by: i64) -> OperationResult {
        // `check` has ruled out a refusal.
        let value = self.incremented(key, by).unwrap_or_default();
        let stored = StoredItem::of(key, ValueRef::Json(value.to_string().as_bytes()), index);
        OperationResult::Incremented { value, written: self.write(stored, Attach::Same) }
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

    /// Writes an item with the lease that it gets.
    fn write(&mut self, mut stored: StoredItem, attach: Attach) -> WrittenKey {
        stored.lease = match attach {
            Attach::Nothing => None,
            Attach::Same => self.stored(stored.key()).and_then(|before| before.lease),
            Attach::Lease(lease) => Some(lease),
            Attach::New { ttl_ms } => {
                self.work.add(CHANGE_WORK);
                Some(self.leases.put_for_key(stored.revision, ttl_ms))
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
        self.leases.put(id, Lease::granted(ttl_ms, index, made_for));
        Answer::Leased { lease: id, ttl_ms }
    }

    /// Renews a lease, and returns its TTL in milliseconds.
    pub(super) fn keep(
        &mut self,
        index: LogIndex,
        lease: LeaseId,
        limits: Option<&AllowedPrefixes>,
    ) -> Result<u64, Refusal> {
        self.work.add(CHANGE_WORK);
        if !self.leases.may_be_kept_by(lease, limits) {
            return Err(Refusal::LeaseOfOthers(lease));
        }
        self.leases.keep(lease, index).ok_or(Refusal::NoSuchLease(lease))
    }

    /// Checks that a lease may be revoked.
    pub(super) fn begin_revocation(&self, lease: LeaseId, limits: Option<&AllowedPrefixes>) -> Job {
        if !self.leases.belongs_to(lease, limits) {
            return Job::answer(Answer::Refused(Refusal::LeaseOfOthers(lease)));
        }
        if !self.leases.contains(lease) {
            return Job::answer(Answer::Refused(Refusal::NoSuchLease(lease)));
        }
        Job::end_leases(Vec::from([lease]))
    }
}

/// Checks how many keys are deleted, and how long the previous values are that are to be returned.
fn check_sizes(keys: u64, previous: usize) -> Result<(), Refusal> {
    if keys > Store::MAX_DELETED {
        return Err(Refusal::TooManyKeys { most: Store::MAX_DELETED });
    }
    if previous > Store::PAGE_BYTES {
        return Err(Refusal::AnswerTooLong { most: Store::PAGE_BYTES as u64 });
    }
    Ok(())
}

/// Whether a key meets a condition. A missing key has only zeros.
fn compares(stored: Option<&StoredItem>, condition: &Condition, has_typed_order: bool) -> bool {
    let number = |of: fn(&StoredItem) -> u64| stored.map_or(0, of);
    let order = match &condition.operand {
        Operand::Revision(than) => number(|stored| stored.revision.0).cmp(than),
        Operand::Created(than) => number(|stored| stored.created.0).cmp(than),
        Operand::Version(than) => number(|stored| stored.version).cmp(than),
        Operand::Lease(than) => number(|stored| stored.lease.map_or(0, |lease| lease.0)).cmp(than),
        Operand::Value(than) => {
            let Some(value) = stored.map(|stored| stored.item().value) else { return false };
            if has_typed_order && value.differs_in_type(than) {
                return condition.is == Comparison::Not;
            }
            value.compare(than)
        }
    };
    match condition.is {
        Comparison::Equal => order.is_eq(),
        Comparison::Not => order.is_ne(),
        Comparison::Less => order.is_lt(),
        Comparison::Greater => order.is_gt(),
    }
}
