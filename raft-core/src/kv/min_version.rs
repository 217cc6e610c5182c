//! Finds the minimum cluster version (level) that a command needs: members below it could not decode the
//! command, and would diverge from the others.
//!
//! No `match` here has a wildcard. So whatever is added to commands or answers does not compile until it has
//! a level. Operations and refusals name theirs in `operation.rs`.

use super::command::{Answer, Command};
use super::keys::{Keys, Listing, ListingContent};
use super::lease_permissions::LIMITED;
use super::operation::{Attach, Effect, Operation, Set};
use super::request::Request;
use super::stored_item::{CommandRef, ValueRef};
use super::transaction::{Block, Comparison, Condition, Operand, Transaction};
use super::value::Value;
use crate::types::Level;

/// Returns the level that an encoded command needs.
pub(super) fn of_encoded(command: &[u8]) -> Level {
    match CommandRef::decode(command) {
        Some(
            CommandRef::Set { key: _, value: ValueRef::Json(_) | ValueRef::Bytes(_) }
            | CommandRef::Delete { key: _ },
        ) => Level::FIRST,
        None if command.starts_with(&[LIMITED]) => Level::RIGHTS,
        None => {
            let level = Command::decode(command).map(|command| of_command(&command));
            let level = level.or_else(|| Request::decode(command).map(|request| of_request(&request)));
            // Every member gives the same answer to a command that none can read.
            level.unwrap_or(Level::FIRST)
        }
    }
}

fn of_request(request: &Request) -> Level {
    match request {
        Request::Transact(Transaction { blocks }) => highest(blocks.iter().map(of_block)).max(Level::RIGHTS),
        Request::Grant { lease: _, ttl_ms: _ }
        | Request::Revoke { lease: _ }
        | Request::KeepAll { leases: _ }
        | Request::Compact { revision: _ }
        | Request::Query(_)
        | Request::Hash { revision: _ } => Level::RIGHTS,
        Request::BumpRevision { to: _, mark_compacted: _ } => Level::REVISION_BUMPS,
        Request::Tick { previous: _, elapsed_micros: _ } => Level::LEASE_CLOCK,
    }
}

fn of_command(command: &Command) -> Level {
    match command {
        Command::Set { key: _, value } => of_value(value),
        Command::Delete { key: _ } => Level::FIRST,
        Command::Transact(Transaction { blocks }) => highest(blocks.iter().map(of_block)),
        Command::Grant { lease: _, ttl_ms: _ }
        | Command::Keep { lease: _ }
        | Command::Revoke { lease: _ }
        | Command::Expire { leases: _ } => Level::TRANSACTIONS,
    }
}

/// Returns the level that the parts of a transaction need together.
fn highest(parts: impl Iterator<Item = Level>) -> Level {
    parts.fold(Level::TRANSACTIONS, Level::max)
}

fn of_block(Block { conditions, then, otherwise }: &Block) -> Level {
    let operations = then.iter().chain(otherwise).map(of_operation);
    highest(conditions.iter().map(of_condition).chain(operations))
}

fn of_condition(Condition { keys, is, operand }: &Condition) -> Level {
    let is = match is {
        Comparison::Equal | Comparison::Not | Comparison::Less | Comparison::Greater => Level::TRANSACTIONS,
    };
    let operand = match operand {
        Operand::Revision(_) | Operand::Created(_) | Operand::Version(_) | Operand::Lease(_) => {
            Level::TRANSACTIONS
        }
        Operand::Value(value) => of_value(value),
    };
    is.max(operand).max(of_keys(keys))
}

fn of_operation(operation: &Operation) -> Level {
    let effect = operation.effect();
    let parts = match effect {
        Effect::Set(Set { key: _, value: _, lease, previous: _ }) => match lease {
            Attach::Nothing | Attach::Same | Attach::Lease(_) | Attach::New { ttl_ms: _ } => {
                Level::TRANSACTIONS
            }
        },
        Effect::Delete { keys, previous: _ } => of_keys(keys),
        Effect::Get(Listing { keys, descending: _, limit: _, show }) => {
            let show = match show {
                ListingContent::Values | ListingContent::Keys | ListingContent::Count => Level::TRANSACTIONS,
            };
            show.max(of_keys(keys))
        }
        Effect::Update { key: _, given: _ } | Effect::Transact(_) => Level::TRANSACTIONS,
    };
    let value = effect.given_value().map_or(Level::FIRST, of_value);
    operation.level().max(parts).max(value)
}

fn of_keys(keys: &Keys) -> Level {
    match keys {
        Keys::One(_) | Keys::Range { from: _, to: _ } => Level::TRANSACTIONS,
    }
}

fn of_value(value: &Value) -> Level {
    match value {
        Value::Json(_) | Value::Bytes(_) => Level::FIRST,
    }
}

/// Returns the level that a response needs. Members keep it in sessions and snapshots, and send it to each
/// other. So it may need no higher level than the command.
pub(super) fn of_answer(result: &Answer) -> Level {
    match result {
        Answer::Set | Answer::Deleted(_) | Answer::Unreadable => Level::FIRST,
        Answer::Written(_)
        | Answer::Transacted(_)
        | Answer::Leased { lease: _, ttl_ms: _ }
        | Answer::Ended { keys: _ } => Level::TRANSACTIONS,
        Answer::Refused(refusal) => refusal.level(),
    }
}
