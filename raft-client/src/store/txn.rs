//! The transaction builder. It defers errors until the transaction runs, so that calls can be chained.

use std::time::Duration;

use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::{Attach, Block, Condition, Effect, Key, Listing, Operand, Operation, Set, Transaction};

use super::convert::{key_bytes, validated};
use super::lease::{check_lease, millis};
use super::{Comparison, IntoKeys, IntoValue, Keys, LeaseId, OperationResult, Range, Revision, Store};

/// A condition that must hold for every selected key. The revisions and the version of a missing key are 0.
#[derive(Clone, Debug)]
#[must_use]
pub struct Compare {
    conditions: Result<Vec<Condition>, Failure>,
    /// Those of the conditions that stand for locks.
    fences: Vec<Condition>,
}

impl Compare {
    pub(super) fn new(keys: impl IntoKeys, is: Comparison, operand: Result<Operand, Failure>) -> Compare {
        let conditions = operand.map(|operand| vec![Condition { keys: keys.into_keys(), is, operand }]);
        Compare { conditions, fences: Vec::new() }
    }

    pub(crate) fn fence(key: &str, created: Revision, lease: LeaseId) -> Compare {
        let is_held = Compare::created(key, Comparison::Equal, created).and(Compare::lease(key, lease));
        Compare { fences: is_held.conditions.iter().flatten().cloned().collect(), ..is_held }
    }

    /// The key exists.
    pub fn exists(keys: impl IntoKeys) -> Compare {
        Compare::version(keys, Comparison::Greater, 0)
    }

    /// The key does not exist.
    pub fn absent(keys: impl IntoKeys) -> Compare {
        Compare::version(keys, Comparison::Equal, 0)
    }

    /// Compares the key's value. False if the key does not exist.
    pub fn value(keys: impl IntoKeys, is: Comparison, value: impl IntoValue) -> Compare {
        Compare::new(keys, is, value.into_value().map(Operand::Value))
    }

    /// Compares the revision at which the key last changed.
    pub fn revision(keys: impl IntoKeys, is: Comparison, revision: Revision) -> Compare {
        Compare::new(keys, is, Ok(Operand::Revision(revision.0)))
    }

    /// Compares the revision at which the key was created.
    pub fn created(keys: impl IntoKeys, is: Comparison, revision: Revision) -> Compare {
        Compare::new(keys, is, Ok(Operand::Created(revision.0)))
    }

    /// Compares how often the key was set since it was created.
    pub fn version(keys: impl IntoKeys, is: Comparison, version: u64) -> Compare {
        Compare::new(keys, is, Ok(Operand::Version(version)))
    }

    /// The key is attached to this lease.
    pub fn lease(keys: impl IntoKeys, lease: LeaseId) -> Compare {
        Compare::new(keys, Comparison::Equal, Ok(Operand::Lease(lease.0)))
    }

    /// Both conditions hold.
    pub fn and(self, other: Compare) -> Compare {
        let conditions = self.conditions.and_then(|first| Ok([first, other.conditions?].concat()));
        Compare { conditions, fences: [self.fences, other.fences].concat() }
    }
}

impl From<Condition> for Compare {
    fn from(condition: Condition) -> Compare {
        Compare::new(condition.keys, condition.is, Ok(condition.operand))
    }
}

/// An operation of a transaction.
#[derive(Clone, Debug)]
#[must_use]
pub struct Op(
    Result<Operation, Failure>,
    /// The nested transaction that it runs, if it adds a prepared job.
    Option<Box<Block>>,
);

impl Op {
    pub(super) fn put(key: impl AsRef<[u8]>, value: impl IntoValue, lease: Attach) -> Op {
        let set = |value| Set { key: key_bytes(key), value: Some(value), lease, previous: false };
        Op(value.into_value().map(set).map(Operation::Set), None)
    }

    /// Runs a valid block, whose first condition is on the key that it writes.
    pub(crate) fn nested(block: Block) -> Op {
        Op(Ok(Operation::Transact(0)), Some(Box::new(block)))
    }

    /// Sets a key, and detaches it from its lease.
    pub fn set(key: impl AsRef<[u8]>, value: impl IntoValue) -> Op {
        Op::put(key, value, Attach::Nothing)
    }

    /// Sets a key that is deleted when the lease ends.
    pub fn set_with_lease(key: impl AsRef<[u8]>, value: impl IntoValue, lease: LeaseId) -> Op {
        Op::put(key, value, Attach::Lease(lease))
    }

    /// Sets a key that is deleted after `ttl`.
    pub fn set_with_ttl(key: impl AsRef<[u8]>, value: impl IntoValue, ttl: Duration) -> Op {
        Op(millis(ttl).and_then(|ttl_ms| Op::put(key, value, Attach::New { ttl_ms }).0), None)
    }

    /// Deletes keys.
    pub fn delete(keys: impl IntoKeys) -> Op {
        Operation::Delete { keys: keys.into_keys(), previous: false }.into()
    }

    /// Reads one page of keys, as they are after the earlier operations.
    pub fn get(range: impl Into<Range>) -> Op {
        let Range(request) = range.into();
        if request.revision.is_some() {
            return Op(
                Err(Failure::bad_request("a transaction cannot read at a revision: read a range")),
                None,
            );
        }
        Operation::Get(request.remainder()).into()
    }

    /// Adds to an integer. A missing key counts as 0.
    pub fn increment(key: impl AsRef<[u8]>, by: i64) -> Op {
        Operation::Increment { key: key_bytes(key), by }.into()
    }

    /// Makes a set or a delete return the previous values.
    pub fn with_previous(mut self) -> Op {
        if let Ok(Operation::Set(Set { previous, .. }) | Operation::Delete { previous, .. }) = &mut self.0 {
            *previous = true;
        }
        self
    }

    /// Returns the keys that it uses.
    pub(super) fn keys(&self) -> Result<Keys, Failure> {
        if let Some(block) = &self.1 {
            return Ok(block.conditions[0].keys.clone());
        }
        match self.0.as_ref().map_err(Failure::clone)?.effect() {
            Effect::Set(Set { value: None, .. } | Set { lease: Attach::Same, .. }) | Effect::Transact(_) => {
                Err(Failure::bad_request("a typed transaction cannot be nested, or keep a value or a lease"))
            }
            Effect::Set(Set { key, .. }) | Effect::Update { key, .. } => Ok(Keys::One(key.clone())),
            Effect::Delete { keys, .. } | Effect::Get(Listing { keys, .. }) => Ok(keys.clone()),
        }
    }

    fn build(self) -> Result<Operation, Failure> {
        check_keys(&self.keys()?)?;
        let mut operation = self.0?;
        if let Operation::Set(set) = &mut operation {
            set.value = set.value.take().map(validated).transpose()?;
            if let Attach::Lease(lease) = set.lease {
                check_lease(lease)?;
            }
        }
        Ok(operation)
    }
}

impl From<Operation> for Op {
    fn from(operation: Operation) -> Op {
        Op(Ok(operation), None)
    }
}

/// An atomic if-then-else. It has one revision, and may change each key once.
#[derive(Clone, Debug, Default)]
#[must_use = "a transaction does nothing until it is passed to `txn`"]
pub struct Txn {
    conditions: Vec<Compare>,
    then: Vec<Op>,
    otherwise: Vec<Op>,
}

impl Txn {
    /// Creates an empty transaction.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Adds a condition, or the fence of a lock. Without that lock, neither branch writes: see
    /// [`Store::txn`].
    pub fn when(mut self, condition: Compare) -> Txn {
        self.conditions.push(condition);
        self
    }

    /// Adds an operation that runs if all conditions hold.
    pub fn then(mut self, operation: Op) -> Txn {
        self.then.push(operation);
        self
    }

    /// Adds an operation that runs if a condition does not hold.
    pub fn otherwise(mut self, operation: Op) -> Txn {
        self.otherwise.push(operation);
        self
    }

    /// Returns the approximate size of its keys and values.
    ///
    /// # Errors
    /// `BadRequest` if an operation is invalid.
    pub fn size_in_bytes(&self) -> Result<usize, Failure> {
        let of_keys = |keys: &Keys| match keys {
            Keys::One(key) => key.len(),
            Keys::Range { from, to } => from.len() + to.as_ref().map_or(0, |to| to.len()),
        };
        let mut bytes = 0;
        for condition in self.conditions.iter().flat_map(|compare| compare.conditions.iter().flatten()) {
            bytes += of_keys(&condition.keys);
            if let Operand::Value(value) = &condition.operand {
                bytes += value.len();
            }
        }
        for operation in self.then.iter().chain(&self.otherwise) {
            let nested = operation.1.iter().flat_map(|block| &block.then);
            let values = operation.0.iter().chain(nested).filter_map(|it| it.effect().given_value());
            bytes += of_keys(&operation.keys()?) + values.map(|value| value.len()).sum::<usize>();
        }
        Ok(bytes)
    }

    /// Numbers the nested transactions from `first` on, and returns them.
    fn number_nested(&mut self, first: u32) -> Vec<Block> {
        let mut blocks = Vec::new();
        for Op(operation, nested) in self.then.iter_mut().chain(&mut self.otherwise) {
            if let Some(block) = nested {
                *operation = Ok(Operation::Transact(first + blocks.len() as u32));
                blocks.push(Block::clone(block));
            }
        }
        blocks
    }

    /// Returns its operations, or `None` if it has a condition or an else branch. For C's acknowledgements.
    #[doc(hidden)]
    #[must_use]
    pub fn into_operations(self) -> Option<Vec<Op>> {
        (self.conditions.is_empty() && self.otherwise.is_empty()).then_some(self.then)
    }

    /// Validates it. Fences count as plain conditions.
    pub(crate) fn into_transaction(mut self) -> Result<Transaction, Failure> {
        let nested = self.number_nested(1);
        Ok(Transaction { blocks: std::iter::once(self.build()?).chain(nested).collect() })
    }

    pub(crate) fn build(self) -> Result<Block, Failure> {
        let mut conditions = Vec::new();
        for compare in self.conditions {
            conditions.extend(compare.conditions?);
        }
        for condition in &mut conditions {
            check_keys(&condition.keys)?;
            if let Operand::Value(value) = &mut condition.operand {
                *value = validated(value.clone())?;
            }
        }
        let build = |operations: Vec<Op>| operations.into_iter().map(Op::build).collect::<Result<_, _>>();
        Ok(Block { conditions, then: build(self.then)?, otherwise: build(self.otherwise)? })
    }
}

/// The result of [`Store::txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnResponse {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// Whether a lock that fences the transaction is no longer held. Nothing was written, and retries fail
    /// too.
    pub lock_lost: bool,
    /// One result for each operation that ran, in order.
    pub results: Vec<OperationResult>,
    /// The revision of the transaction.
    pub revision: Revision,
}

impl Store {
    /// Runs a transaction. A false condition is not an error: check [`TxnResponse::succeeded`].
    ///
    /// A transaction that is fenced with a lost lock writes nothing, and has [`TxnResponse::lock_lost`].
    ///
    /// # Errors
    /// `LeaseNotFound` instead if its `otherwise` branch has writes, because that branch has not run either.
    ///
    /// `TooLarge` if a read could return none of its keys, because the earlier ones have returned 8 MiB. If
    /// the transaction has also written, the code is `ResultLost`.
    pub async fn txn(&self, mut txn: Txn) -> Result<TxnResponse, Failure> {
        let fences: Vec<_> = txn.conditions.iter().flat_map(|compare| compare.fences.clone()).collect();
        let is_fenced = !fences.is_empty();
        let nested = txn.number_nested(1 + u32::from(is_fenced));
        let mut blocks = vec![txn.build()?];
        let otherwise = &mut blocks[0].otherwise;
        let writes_otherwise = otherwise.iter().any(|operation| !matches!(operation, Operation::Get(_)));
        if is_fenced {
            // A nested transaction checks the fences alone. The first branch stays in the outer one, where
            // its deletes count towards the quota.
            let then = if writes_otherwise { std::mem::take(otherwise) } else { Vec::new() };
            otherwise.insert(0, Operation::Transact(1));
            blocks.push(Block { conditions: fences, then, otherwise: Vec::new() });
        }
        blocks.extend(nested);
        let (result, revision) = self.backend.transact(Transaction { blocks }, self.options).await?;
        if result.first_omitted_read().is_some() {
            return Err(raft_common::failure::omitted_read(result.has_writes()));
        }
        let succeeded = result.succeeded;
        let mut results = result.results.into_iter();
        let fence = if is_fenced && !succeeded { results.next() } else { None };
        let lock_lost = matches!(fence, Some(OperationResult::Transacted { succeeded: false, .. }));
        if lock_lost && writes_otherwise {
            return Err(lock_lost_failure());
        }
        Ok(TxnResponse { succeeded, lock_lost, results: without_nested(results), revision })
    }
}

/// Leaves one result for each operation.
fn without_nested(mut results: impl Iterator<Item = OperationResult>) -> Vec<OperationResult> {
    let mut outer = Vec::new();
    while let Some(mut result) = results.next() {
        if let OperationResult::Transacted { operations, .. } = &mut result {
            results.by_ref().take(std::mem::take(operations) as usize).for_each(drop);
        }
        outer.push(result);
    }
    outer
}

pub(super) fn lock_lost_failure() -> Failure {
    let message = "the lock that fences this write is no longer held: acquire it again";
    Failure::new(FailureCode::LeaseNotFound, message)
}

pub(super) fn check_keys(keys: &Keys) -> Result<(), Failure> {
    match keys {
        Keys::One(key) if key.is_empty() => {
            Err(Failure::bad_request("the key is empty: it needs at least 1 byte"))
        }
        Keys::One(key) if key.len() > Key::MAX_LEN => {
            let message = format!("the key has {} bytes: at most {} are accepted", key.len(), Key::MAX_LEN);
            Err(Failure::new(FailureCode::TooLarge, message))
        }
        _ => Ok(()),
    }
}
