//! The parts from which a queue builds its transactions.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raft_common::api::job_queue::DELAYED;
use raft_common::api::requests::transaction_body;
use raft_common::api::value::string_to_json;
use raft_common::failure::Failure;
use raft_core::kv::job_keys::{ATTEMPTS, CLAIMS, DUE, FAILED, ITEMS, job_key};
use raft_core::kv::{
    Attach, Block, Comparison, Condition, Delay, Keys, MAX_TTL, Operand, Operation, Set, Transaction, Value,
};

/// The keys of one job.
#[derive(Clone, Copy)]
pub(super) struct JobKeys<'a> {
    pub(super) queue: &'a str,
    pub(super) id: &'a str,
}

/// A put must not replace a job in these folders.
pub(super) const VALUE_FOLDERS: [&str; 2] = [ITEMS, FAILED];

impl JobKeys<'_> {
    /// Returns conditions that hold if there is no queued or failed job with this ID.
    pub(super) fn are_free(self) -> [Condition; 2] {
        VALUE_FOLDERS.map(|folder| Condition::absent(self.of(folder)))
    }

    pub(super) fn of(self, folder: &str) -> Bytes {
        job_key(self.queue.as_bytes(), folder, self.id.as_bytes())
    }

    pub(super) fn delete<const N: usize>(self, folders: [&str; N]) -> Vec<Operation> {
        let delete = |folder| Operation::Delete { keys: Keys::One(self.of(folder)), previous: false };
        folders.map(delete).into()
    }

    pub(super) fn set(self, folder: &str, value: Value, ttl_ms: Option<u64>) -> Operation {
        let lease = ttl_ms.map_or(Attach::Nothing, |ttl_ms| Attach::New { ttl_ms });
        Operation::Set(Set { key: self.of(folder), value: Some(value), lease, previous: false })
    }

    pub(super) fn set_attempts(self, attempts: u64) -> Operation {
        match attempts {
            0 => Operation::Delete { keys: Keys::One(self.of(ATTEMPTS)), previous: false },
            _ => self.set(ATTEMPTS, number(attempts), None),
        }
    }

    /// Hides the job until a delay has passed.
    pub(super) fn hide(self, delay: Delay, due: DueKey) -> Vec<Operation> {
        let mut operations = vec![self.set(CLAIMS, text(DELAYED), Some(delay.ttl_ms))];
        if due == DueKey::Written {
            operations.push(self.set(DUE, number(delay.due_unix_ms), None));
        }
        operations
    }
}

/// Whether a delay records its end. A full store has no space for that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DueKey {
    Written,
    Omitted,
}

pub(super) fn text(text: &str) -> Value {
    Value::Json(string_to_json(text).into())
}

fn number(number: u64) -> Value {
    Value::Json(number.to_string().into())
}

pub(super) fn equals(key: Bytes, operand: Operand) -> Condition {
    Condition { keys: Keys::One(key), is: Comparison::Equal, operand }
}

/// Validates a time that must not be zero, and returns its milliseconds.
pub(super) fn checked_millis(what: &str, time: Duration) -> Result<u64, Failure> {
    if !(Duration::from_millis(1)..=MAX_TTL).contains(&time) {
        return Err(Failure::bad_request(format!("{what} is {time:?}: it must be from 1 ms to 10 years")));
    }
    Ok(time.as_millis() as u64)
}

/// Validates a delay that begins now. Zero is none.
pub(super) fn delay_of(delay: Duration) -> Result<Option<Delay>, Failure> {
    if delay > MAX_TTL {
        return Err(Failure::bad_request(format!("the delay is {delay:?}: it must be from 0 to 10 years")));
    }
    let millis = |time: Duration| time.as_nanos().div_ceil(1_000_000) as u64;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Ok((!delay.is_zero()).then(|| Delay { ttl_ms: millis(delay), due_unix_ms: millis(now + delay) }))
}

pub(super) fn empty() -> Transaction {
    Transaction::new(Vec::new(), Vec::new(), Vec::new())
}

/// Runs the operations of the first branch whose conditions hold. A node allows 16 branches.
pub(super) fn first_match(
    branches: impl IntoIterator<Item = (Vec<Condition>, Vec<Operation>)>,
) -> Transaction {
    let mut blocks: Vec<Block> = Vec::new();
    for (conditions, then) in branches {
        let position = blocks.len() as u32;
        if let Some(previous) = blocks.last_mut() {
            previous.otherwise.push(Operation::Transact(position));
        }
        blocks.push(Block { conditions, then, otherwise: Vec::new() });
    }
    Transaction { blocks }
}

/// Adds a transaction to `outer`, and returns the operation that runs it.
pub(super) fn nest(outer: &mut Transaction, mut inner: Transaction) -> Operation {
    let offset = outer.blocks.len() as u32;
    for block in &mut inner.blocks {
        for operation in block.then.iter_mut().chain(&mut block.otherwise) {
            if let Operation::Transact(position) = operation {
                *position += offset;
            }
        }
    }
    outer.blocks.append(&mut inner.blocks);
    Operation::Transact(offset)
}

/// Runs `second` if the conditions of `first` do not hold.
pub(super) fn or_else(mut first: Transaction, second: Transaction) -> Transaction {
    let otherwise = nest(&mut first, second);
    first.blocks[0].otherwise.push(otherwise);
    first
}

/// Runs independent transactions in one write.
pub(super) fn run_all(transactions: impl IntoIterator<Item = Transaction>) -> Transaction {
    let mut all = empty();
    for transaction in transactions {
        let operation = nest(&mut all, transaction);
        all.blocks[0].then.push(operation);
    }
    all
}

/// Returns a transaction as an operation of `POST /api/txn`.
pub(super) fn operation_json(transaction: &Transaction) -> Result<String, Failure> {
    Ok(format!(r#"{{"txn":{}}}"#, transaction_body(transaction)?))
}

pub(super) fn is_empty(transaction: &Transaction) -> bool {
    transaction.blocks == [Block::default()]
}
