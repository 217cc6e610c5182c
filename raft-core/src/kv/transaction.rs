//! Transactions: conditions on the current state, and the operations that follow from them.
//!
//! All conditions, those of nested transactions too, are checked on the state before the transaction.
//! Then the chosen operations run in order. A transaction has one revision, and a refused one changes
//! nothing.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::keys::{KeyValue, Keys};
use super::operation::{Effect, Operation, OperationResult};
use super::store::Store;
use super::value::Value;

/// Something that must hold for every selected key. For a number, a missing key counts as zero. A
/// condition on the value fails if no selected key exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The keys.
    pub keys: Keys,
    /// How the key's property compares with the operand.
    pub is: Comparison,
    /// The property and what it is compared with.
    pub operand: Operand,
}

/// How two things compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    /// They are equal.
    Equal,
    /// They are not equal.
    Not,
    /// The key's property is less than the operand.
    Less,
    /// The key's property is greater than the operand.
    Greater,
}

/// A property of a key, with what it is compared with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    /// The revision at which the key last changed.
    Revision(u64),
    /// The revision at which it was created.
    Created(u64),
    /// How often it was set since it was created.
    Version(u64),
    /// Its lease; zero for none.
    Lease(u64),
    /// Its value ([`Value::compare`]). From [`Level::TYPED_ORDER`](crate::types::Level::TYPED_ORDER) on, a
    /// JSON value is neither less nor greater than one of another type.
    Value(Value),
}

impl Condition {
    /// The key exists.
    #[must_use]
    pub fn present(key: Bytes) -> Condition {
        Condition { keys: Keys::One(key), is: Comparison::Greater, operand: Operand::Version(0) }
    }

    /// The key does not exist.
    #[must_use]
    pub fn absent(key: Bytes) -> Condition {
        Condition { keys: Keys::One(key), is: Comparison::Equal, operand: Operand::Version(0) }
    }
}

/// A transaction, which may contain others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The transaction itself, followed by all nested ones. Each of these is run by exactly one operation, in
    /// an earlier block. So bytes that a peer sent cannot make a server recurse without bound.
    pub blocks: Vec<Block>,
}

/// Conditions, and the operations that follow from them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// What must hold.
    pub conditions: Vec<Condition>,
    /// What to do if all conditions hold.
    pub then: Vec<Operation>,
    /// What to do otherwise.
    pub otherwise: Vec<Operation>,
}

impl Transaction {
    /// A transaction without nested ones.
    #[must_use]
    pub fn new(conditions: Vec<Condition>, then: Vec<Operation>, otherwise: Vec<Operation>) -> Transaction {
        Transaction { blocks: vec![Block { conditions, then, otherwise }] }
    }

    /// All operations that the transaction may run, those of nested ones too.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.blocks.iter().flat_map(|block| block.then.iter().chain(&block.otherwise))
    }

    /// Whether the transaction changes nothing, whatever its conditions say.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.operations().all(|operation| matches!(operation.effect(), Effect::Get(_) | Effect::Transact(_)))
    }

    /// About how many bytes the keys and values take that the transaction may write.
    pub(super) fn written_bytes(&self) -> usize {
        let bytes = |effect: Effect<'_>| {
            effect.written_key().map_or(0, Bytes::len) + effect.given_value().map_or(0, Value::len)
        };
        self.operations().map(Operation::effect).map(bytes).sum()
    }

    /// Whether the blocks form one tree and all keys are valid.
    pub(super) fn is_valid(&self) -> bool {
        let mut nested = vec![false; self.blocks.len()];
        let Some(first) = nested.first_mut() else { return false };
        *first = true;
        for (position, block) in self.blocks.iter().enumerate() {
            for operation in block.then.iter().chain(&block.otherwise) {
                let is_valid = match operation.effect() {
                    Effect::Transact(other) => {
                        let other = other as usize;
                        let Some(is_nested) = nested.get_mut(other) else { return false };
                        let was_nested = core::mem::replace(is_nested, true);
                        other > position && !was_nested
                    }
                    _ => operation.has_valid_key(),
                };
                if !is_valid {
                    return false;
                }
            }
        }
        nested.into_iter().all(|is_nested| is_nested)
    }
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The results of the operations, in order. Those of a nested transaction follow its
    /// [`OperationResult::Transacted`].
    pub results: Vec<OperationResult>,
}

impl TransactionResult {
    /// Returns the position of the first read that has no keys only because the earlier reads had reached
    /// [`Store::PAGE_BYTES`]. Its page looks like that of a missing key, except for `more`.
    #[doc(hidden)]
    #[must_use]
    pub fn first_omitted_read(&self) -> Option<usize> {
        let mut bytes = 0;
        for (position, result) in self.results.iter().enumerate() {
            let OperationResult::Got(page) = result else { continue };
            if bytes >= Store::PAGE_BYTES && page.more {
                return Some(position);
            }
            bytes += page.items.iter().map(KeyValue::size).sum::<usize>();
        }
        None
    }

    /// Whether one of the operations that ran is a write.
    #[doc(hidden)]
    #[must_use]
    pub fn has_writes(&self) -> bool {
        let is_read =
            |result| matches!(result, &(OperationResult::Got(_) | OperationResult::Transacted { .. }));
        !self.results.iter().all(is_read)
    }
}
