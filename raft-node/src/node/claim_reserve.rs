//! The reserve above the store's quota, with which consumers can drain a queue that has filled the store.
//!
//! A consumer must claim a job before it can delete it. A leader sees only the command of a forwarded write,
//! so a claim is recognized by its form. Other keys with a TTL, such as those of a cache, get no reserve.

use raft_core::kv::{
    Attach, Block, Command, Comparison, Condition, Effect, Keys, Operand, Operation, Quota, Request,
};

/// The longest value of a claim, in bytes.
const MAX_VALUE_LEN: usize = 64;
/// The number of keys that even a small quota has in reserve.
const MIN_KEYS: u64 = 1024;

/// Returns the quota for claims. The reserve is large, because concurrent writes can overshoot the quota.
pub(super) fn added_to(quota: Quota) -> Quota {
    Quota { keys: quota.keys.saturating_add(quota.keys.max(MIN_KEYS)), bytes: quota.bytes.saturating_mul(2) }
}

/// Whether a command writes only counters and short values with a lease, and only if another key exists.
pub(super) fn is_claim(command: &bytes::Bytes) -> bool {
    let transaction = match (Command::decode(command), Request::decode(command)) {
        (Some(Command::Transact(transaction)), _) | (_, Some(Request::Transact(transaction))) => transaction,
        // The store does not charge the claims that it adds.
        (_, Some(Request::Extended(it))) if it.queue.as_ref().is_none_or(|queue| queue.put.is_empty()) => {
            it.transaction
        }
        _ => return false,
    };
    transaction.blocks.iter().all(|block| {
        block.then.iter().all(|operation| is_part_of_claim(operation, block))
            && block.otherwise.iter().all(|operation| operation.effect().written_key().is_none())
    })
}

fn is_part_of_claim(operation: &Operation, block: &Block) -> bool {
    let needs_other_key = |written: &[u8]| {
        block.conditions.iter().any(|condition| {
            matches!(condition, Condition { keys: Keys::One(key), is: Comparison::Greater, operand }
                if *operand == Operand::Version(0) && key != written)
        })
    };
    match operation.effect() {
        Effect::Set(set) => {
            matches!(set.lease, Attach::Lease(_) | Attach::New { .. })
                && set.value.as_ref().is_none_or(|value| value.len() <= MAX_VALUE_LEN)
                && needs_other_key(&set.key)
        }
        Effect::Update { key, given } => given.is_none() && needs_other_key(key),
        Effect::Delete { .. } | Effect::Get(_) | Effect::Transact(_) => true,
    }
}
