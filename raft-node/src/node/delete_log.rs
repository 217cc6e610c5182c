//! Logs each request that has deleted many keys, so that an operator can tell who did it, and can undo it.
//!
//! The event loop writes the line when it has the result, because the caller may have gone by then. It
//! decodes only the results of commands that [could delete so many](Deletes).

use std::cmp::Reverse;
use std::fmt::Write as _;

use bytes::Bytes;
use raft_core::access::machine_command;
use raft_core::kv::job_keys::{ITEMS, job_key};
use raft_core::kv::{
    self, Answer, Command, ExtendedResult, ExtendedTransaction, Keys, Operation, OperationResult, Request,
    Response, Transaction, TransactionResult,
};
use raft_core::replica::{CommandResult, Outcome};
use raft_core::types::LogIndex;

use super::access::Caller;

/// A request is logged if it deletes at least so many keys.
const MIN_LOGGED_KEYS: u64 = 100;
/// A line names at most so many ranges of a transaction.
const MAX_NAMED_RANGES: usize = 3;
/// A line has at most so many bytes of a key.
const MAX_KEY_BYTES: usize = 256;

/// How many keys a command can delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deletes {
    Few,
    MaybeMany,
}

impl Deletes {
    pub(super) fn of_command(command: &Command) -> Deletes {
        match command {
            Command::Transact(transaction) => Deletes::of_count(possible_deletes(transaction)),
            Command::Revoke { .. } => Deletes::MaybeMany,
            _ => Deletes::Few,
        }
    }

    pub(super) fn of_request(request: &Request) -> Deletes {
        match request {
            Request::Transact(transaction) => Deletes::of_count(possible_deletes(transaction)),
            Request::Extended(extended) => {
                Deletes::of_count(possible_deletes(&extended.transaction) + possible_removals(extended))
            }
            Request::Revoke { .. } => Deletes::MaybeMany,
            _ => Deletes::Few,
        }
    }

    fn of_count(possible: u64) -> Deletes {
        if possible < MIN_LOGGED_KEYS { Deletes::Few } else { Deletes::MaybeMany }
    }
}

fn possible_deletes(transaction: &Transaction) -> u64 {
    let possible = transaction.operations().map(|operation| match operation {
        Operation::Delete { keys: Keys::One(_), .. } => 1,
        Operation::Delete { .. } => MIN_LOGGED_KEYS,
        _ => 0,
    });
    possible.sum()
}

/// A claim without a TTL deletes the items of its jobs.
fn possible_removals(extended: &ExtendedTransaction) -> u64 {
    let claim = extended.queue.as_ref().and_then(|queue| queue.claim);
    claim.filter(|claim| claim.ttl_ms.is_none()).map_or(0, |claim| claim.limit.into())
}

/// A command that may delete many keys, and has no result yet.
#[derive(Debug)]
pub(super) struct PendingDelete {
    /// As it was proposed.
    pub(super) command: Bytes,
    pub(super) caller: Caller,
}

/// A delete that was logged.
#[derive(Clone, Copy, Debug)]
pub(super) struct LargeDelete {
    pub(super) count: u64,
    pub(super) revision: LogIndex,
}

impl PendingDelete {
    /// Logs the command if it has deleted many keys.
    pub(super) fn log(&self, outcome: &Outcome) -> Option<LargeDelete> {
        let (answer, removed_jobs, revision) = decode_answer(outcome)?;
        let count = match &answer {
            Answer::Transacted(result) => {
                removed_jobs + result.results.iter().map(deleted_count).sum::<u64>()
            }
            Answer::Ended { keys } => *keys,
            _ => 0,
        };
        if count < MIN_LOGGED_KEYS {
            return None;
        }
        let range = self.describe(&answer, removed_jobs).unwrap_or_default();
        // No token has a name with parentheses.
        let token = match &self.caller {
            Caller::Owner(owner) => &owner.name,
            Caller::Member => "(root)",
            Caller::Nobody | Caller::Probe => "(none)",
        };
        let delete = LargeDelete { count, revision };
        let revision = revision.0;
        // The keys come last, so that none can be mistaken for an earlier field.
        tracing::info!(target: "raft_node::deletes", count, revision, %token, %range, "deleted keys");
        Some(delete)
    }

    fn describe(&self, answer: &Answer, removed_jobs: u64) -> Option<String> {
        let data = machine_command(&self.command)?;
        let mut items = None;
        let command = match Request::decode(&data) {
            Some(Request::Transact(transaction)) => Command::Transact(transaction),
            Some(Request::Extended(extended)) => {
                let queue = extended.queue.filter(|_| removed_jobs > 0);
                items = queue.map(|queue| Keys::starting_with(&job_key(&queue.name, ITEMS, b"")));
                Command::Transact(extended.transaction)
            }
            Some(Request::Revoke { lease }) => Command::Revoke { lease },
            _ => Command::decode(&data)?,
        };
        match (command, answer) {
            (Command::Transact(transaction), Answer::Transacted(result)) => {
                let mut ranges = deleted_ranges(&transaction, result)?;
                ranges.extend(items.iter().map(|items| (items, removed_jobs)));
                Some(describe_largest(ranges))
            }
            (Command::Revoke { lease }, _) => Some(format!("lease {lease}")),
            _ => None,
        }
    }
}

/// Decodes the result of a [`Command`] or a [`Request`], with the number of jobs that its claim has removed,
/// and its revision.
fn decode_answer(outcome: &Outcome) -> Option<(Answer, u64, LogIndex)> {
    let CommandResult::Answer(data) = &outcome.result else { return None };
    match Response::decode(data) {
        Some(Response { revision, reply: kv::Reply::Answer(answer) }) => Some((answer, 0, revision)),
        Some(Response { revision, reply: kv::Reply::Extended(result) }) => {
            let ExtendedResult { transaction, claimed, .. } = *result;
            let removed_jobs = claimed.iter().filter(|job| job.lease.is_none()).count() as u64;
            Some((Answer::Transacted(transaction), removed_jobs, revision))
        }
        Some(_) => None,
        None => Some((Answer::decode(data), 0, Answer::revision(data, outcome.index))),
    }
}

fn deleted_count(result: &OperationResult) -> u64 {
    match result {
        OperationResult::Deleted { count, .. } => *count,
        _ => 0,
    }
}

/// Returns the ranges in which a transaction has deleted keys, each with their number.
fn deleted_ranges<'a>(
    transaction: &'a Transaction,
    result: &TransactionResult,
) -> Option<Vec<(&'a Keys, u64)>> {
    let branch = |position: u32, succeeded: bool| {
        let block = transaction.blocks.get(position as usize)?;
        Some(if succeeded { &block.then } else { &block.otherwise })
    };
    // The operations that are still to come, the next one last.
    let mut operations: Vec<&Operation> = branch(0, result.succeeded)?.iter().rev().collect();
    let mut ranges = Vec::new();
    for result in &result.results {
        match (operations.pop()?, result) {
            (Operation::Transact(nested), OperationResult::Transacted { succeeded, .. }) => {
                operations.extend(branch(*nested, *succeeded)?.iter().rev());
            }
            (Operation::Delete { keys, .. }, OperationResult::Deleted { count: count @ 1.., .. }) => {
                ranges.push((keys, *count));
            }
            _ => {}
        }
    }
    Some(ranges)
}

fn describe_largest(mut ranges: Vec<(&Keys, u64)>) -> String {
    ranges.sort_by_key(|(_, count)| Reverse(*count));
    let named: Vec<String> = ranges.iter().take(MAX_NAMED_RANGES).map(|(keys, _)| describe(keys)).collect();
    match ranges.len() - named.len() {
        0 => named.join(", "),
        others => format!("{} and {others} more", named.join(", ")),
    }
}

fn describe(keys: &Keys) -> String {
    match keys {
        Keys::One(key) => format!("key {}", quoted(key)),
        // etcd's clients begin with the byte 0, which is the first possible key.
        Keys::Range { from, to: None } if matches!(from[..], [] | [0]) => "all keys".to_owned(),
        Keys::Range { from, .. } if *keys == Keys::starting_with(from) => format!("prefix {}", quoted(from)),
        Keys::Range { from, to: None } => format!("from {}", quoted(from)),
        Keys::Range { from, to: Some(to) } => format!("from {} to {}", quoted(from), quoted(to)),
    }
}

/// Returns a key in quotes, escaped so that it can neither end them nor the line, nor control a terminal.
fn quoted(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key[..key.len().min(MAX_KEY_BYTES)].utf8_chunks() {
        let valid = format!("{:?}", chunk.valid());
        let _ = write!(text, "{}{}", &valid[1..valid.len() - 1], chunk.invalid().escape_ascii());
    }
    format!("\"{text}\"{}", if key.len() > MAX_KEY_BYTES { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_text_within_its_quotes() {
        assert_eq!(quoted("é'\"\n\u{1b}\u{202e}".as_bytes()), r#""é'\"\n\u{1b}\u{202e}""#);
        assert_eq!(quoted(b"a\xff"), r#""a\xff""#);
        assert_eq!(quoted(&[b'a'; 5000]), format!("\"{}\"…", "a".repeat(MAX_KEY_BYTES)));
    }
}
