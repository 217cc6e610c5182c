//! The transactions, leases, listings and watches that clients request.

use bytes::Bytes;
use raft_core::kv::{
    Attach, Block, Command, Comparison, Condition, Keys, LeaseId, Listing, ListingContent, Operand,
    Operation, Query, Set, Transaction, Value,
};
use raft_core::types::LogIndex;

use super::World;
use crate::fault::Fault;
use crate::history::OperationKind;
use crate::keys_and_values::{key_name, value_of};
use crate::plan::ReleaseMix;
use crate::rng::SeededRng;

/// The number of counter keys. The others are registers, in which no two writes leave the same value.
const COUNTER_KEYS: u64 = 2;

/// The number of keys that may have a lease.
const LEASED_KEYS: u64 = 4;

/// Most ids that clients choose for leases begin here, far from those that the store generates.
const FIRST_LEASE: u64 = 1_000_000;

impl World {
    /// Whether clients of this world use transactions. They do not if memory may be corrupted: a transaction
    /// would spread the corruption to other keys. Nor do they in a cluster of the first release.
    pub(super) fn may_use_transactions(&self) -> bool {
        let damages =
            [Fault::StateBit, Fault::EntryBit].into_iter().any(|fault| self.faults.may_strike(fault));
        let is_old = self.plan.releases == ReleaseMix::First;
        let has_other_commands = self.under_test.is_some() || self.job_workload.is_some();
        !has_other_commands && !is_old && !(damages && self.memory_may_fail())
    }

    /// Draws a transaction or a command for leases.
    pub(super) fn draw_command(&mut self, operation: usize) -> Command {
        if self.clients.rng.one_in(3) { self.draw_lease(operation) } else { self.draw_transaction(operation) }
    }

    /// Draws a command for leases, or a transaction that gives a key a lease.
    fn draw_lease(&mut self, operation: usize) -> Command {
        let known = self.history.known_leases();
        let rng = &mut self.clients.rng;
        let ttl_ms = match rng.below(6) {
            0..3 => rng.between(20, 200),
            3..5 => rng.between(200, 1500),
            _ => 3_600_000,
        };
        let recent = &known[known.len().saturating_sub(6)..];
        let lease = rng.pick(recent);
        let attach = match lease {
            Some(lease) if rng.one_in(2) => Attach::Lease(lease),
            _ if rng.one_in(4) => Attach::Same,
            _ => Attach::New { ttl_ms },
        };
        match (rng.below(11), lease) {
            (0, _) => Command::Grant { lease: None, ttl_ms },
            (1, _) => Command::Grant { lease: Some(LeaseId(FIRST_LEASE + operation as u64)), ttl_ms },
            (2..4, Some(lease)) => Command::Keep { lease },
            (4, Some(lease)) => Command::Revoke { lease },
            // An id that the store may generate soon after this short lease has ended.
            (5, Some(lease)) => Command::Grant { lease: Some(LeaseId(lease.0 + rng.below(40))), ttl_ms: 20 },
            // Several leases at one log index take the generated ids ahead of the log.
            (6..8, _) => {
                let set = |key| {
                    let (key, value) = (Bytes::from(format!("l{key}")), Some(value_of(operation, 0)));
                    Operation::Set(Set { key, value, lease: Attach::New { ttl_ms }, previous: false })
                };
                Command::Transact(Transaction::new(vec![], (0..LEASED_KEYS).map(set).collect(), vec![]))
            }
            _ => {
                let key = Bytes::from(format!("l{}", rng.below(LEASED_KEYS)));
                let value = Some(value_of(operation, 0));
                let set = Operation::Set(Set { key, value, lease: attach, previous: rng.one_in(2) });
                Command::Transact(Transaction::new(vec![], vec![set], vec![]))
            }
        }
    }

    /// Draws a listing, or makes the next query of a client that watches changes.
    pub(super) fn draw_query(&mut self, kind: OperationKind) -> Query {
        if let OperationKind::Watch { client } = kind {
            return self.history.watcher(client).query();
        }
        let latest = self.history.latest_revision();
        let rng = &mut self.clients.rng;
        let keys = match rng.below(4) {
            0 => Keys::starting_with(b"k"),
            1 => Keys::Range { from: Bytes::from_static(b"k1"), to: Some(Bytes::from_static(b"n1")) },
            _ => Keys::all(),
        };
        let show =
            [ListingContent::Values, ListingContent::Values, ListingContent::Keys, ListingContent::Count]
                [rng.index(4)];
        let limit = [1, 2, 3, 1000][rng.index(4)];
        let listing = Listing { keys, descending: rng.one_in(2), limit, show };
        // Most revisions are recent, some are not there yet, and some are forgotten.
        let revision = LogIndex((latest + 2).saturating_sub(rng.below(30)));
        Query::Range { listing, revision: (!rng.one_in(4)).then_some(revision) }
    }

    /// Draws a transaction. It has the operation's number in it, so no two are equal.
    fn draw_transaction(&mut self, operation: usize) -> Command {
        let keys = self.plan.keys;
        let rng = &mut self.clients.rng;
        let key = rng.index(keys);
        let value = value_of(operation, rng.index(20));
        let other = (key + 1) % keys;
        let known = self.history.last_seen(key);
        let transaction = match rng.below(10) {
            0..4 => {
                Transaction::new(vec![condition(key, known, rng)], vec![set(key, &value)], vec![get(key)])
            }
            4 if other != key => Transaction::new(
                vec![],
                vec![set(key, &value), count(operation, rng), set(other, &value)],
                vec![],
            ),
            4..7 => Transaction::new(vec![], vec![count(operation, rng), get(key)], vec![]),
            7 => {
                let all = Operation::Delete { keys: Keys::starting_with(b"k"), previous: true };
                Transaction::new(
                    vec![condition(key, known, rng)],
                    vec![all, count(operation, rng)],
                    vec![count(operation, rng)],
                )
            }
            8 => nested(key, operation, &value, rng),
            _ => {
                // The second operation cannot run, so the first must not either.
                let missing = Set {
                    key: Bytes::from_static(b"missing"),
                    value: None,
                    lease: Attach::Nothing,
                    previous: false,
                };
                Transaction::new(vec![], vec![set(key, &value), Operation::Set(missing)], vec![])
            }
        };
        Command::Transact(transaction)
    }
}

/// A condition that often holds: the key is as the clients last saw it.
fn condition(key: usize, known: Option<(u64, u64)>, rng: &mut SeededRng) -> Condition {
    let name = name(key);
    let Some((value, revision)) = known else { return Condition::absent(name) };
    let operand = match rng.below(3) {
        0 => Operand::Revision(revision),
        1 => Operand::Version(rng.between(1, 3)),
        _ => Operand::Value(Value::Json(Bytes::from(value.to_string()))),
    };
    let (is, operand) = match rng.below(8) {
        0 => (Comparison::Not, operand),
        // A number is greater than a string only below `Level::TYPED_ORDER`.
        1 => (Comparison::Greater, Operand::Value(Value::Json(Bytes::from_static(b"\"text\"")))),
        _ => (Comparison::Equal, operand),
    };
    Condition { keys: Keys::One(name), is, operand }
}

/// A transaction with another one in it, whose condition the first one's operations would change.
fn nested(key: usize, operation: usize, value: &Value, rng: &mut SeededRng) -> Transaction {
    let first =
        Block { conditions: vec![], then: vec![set(key, value), Operation::Transact(1)], otherwise: vec![] };
    let second = Block {
        conditions: vec![Condition::absent(name(key))],
        then: vec![count(operation, rng)],
        otherwise: vec![],
    };
    Transaction { blocks: vec![first, second] }
}

fn name(key: usize) -> Bytes {
    Bytes::copy_from_slice(key_name(key).as_str().as_bytes())
}

fn set(key: usize, value: &Value) -> Operation {
    Operation::Set(Set { key: name(key), value: Some(value.clone()), lease: Attach::Nothing, previous: true })
}

fn get(key: usize) -> Operation {
    let keys = Keys::One(name(key));
    Operation::Get(Listing { keys, descending: false, limit: 1, show: ListingContent::Values })
}

/// Adds the operation's number to a sum.
fn count(operation: usize, rng: &mut SeededRng) -> Operation {
    let key = Bytes::from(format!("n{}", rng.below(COUNTER_KEYS)));
    Operation::Increment { key, by: i64::try_from(operation).expect("small") + 1 }
}
