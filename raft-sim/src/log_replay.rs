//! Replays the log's commands on the reference model, [`StoreModel`], and checks that every command had the
//! same result there.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use raft_core::kv::{
    Answer, Command, Effect, Keys, LeaseId, Operation, OperationResult, Request, Transaction,
    TransactionResult, Value,
};
use raft_core::types::LogIndex;

use crate::keys_and_values::{key_name, number};
use crate::linearizable::RegisterOp;
use crate::recorded_store::Executed;
use crate::store_model::{Changes, StoreModel, UpgradeIndexes};

/// The effects of all executed commands.
#[derive(Debug, Default)]
pub(crate) struct LogReplay {
    /// What changed, by the log index of the command.
    pub(crate) changes: BTreeMap<u64, Changes>,
    /// The log index of each transaction of a native client. No two request the same one.
    pub(crate) ran: HashMap<Bytes, u64>,
    /// The leases that expired, each with the log index of its grant and the position of the command that
    /// expired it.
    pub(crate) expired: Vec<(LeaseId, LogIndex, usize)>,
}

impl LogReplay {
    /// Applies the commands to the model.
    pub(crate) fn of(executed: &[Executed], upgrades: UpgradeIndexes) -> LogReplay {
        let mut past = LogReplay::default();
        let mut model = StoreModel::default();
        for (position, next @ Executed { index, command, answer }) in executed.iter().enumerate() {
            model.prepare(next, upgrades);
            if Request::decode(command).is_some() {
                past.note(*index, model.follow(*index, command));
                continue;
            }
            let Some(decoded) = Command::decode(command) else {
                panic!("Exactly Once: {index} executed what nobody asked for")
            };
            let (expected, changes) = model.apply(*index, &decoded);
            let given = Answer::decode(answer);
            // If several things are wrong with a transaction, any of them may be named.
            let are_refused = matches!((&given, &expected), (Answer::Refused(_), Answer::Refused(_)));
            assert!(
                given == expected || are_refused,
                "Transactions: {decoded:?} at {index} was answered {given:?}, and should be {expected:?}"
            );
            past.expired.extend(model.expired.iter().map(|lease| (*lease, model.granted[lease], position)));
            if matches!(&decoded, Command::Transact(transaction) if is_numbered(transaction)) {
                let before = past.ran.insert(command.clone(), index.0);
                assert!(before.is_none(), "Exactly Once: {decoded:?} ran at {before:?} and {index}");
            }
            past.note(*index, changes);
        }
        past
    }

    fn note(&mut self, index: LogIndex, changes: Changes) {
        if !changes.is_empty() {
            self.changes.insert(index.0, changes);
        }
    }

    /// What a transaction without a response did to the keys that are registers.
    pub(crate) fn unseen(&self, command: &Bytes, keys: usize) -> Vec<(usize, RegisterOp)> {
        let Some(changes) = self.ran.get(command).and_then(|index| self.changes.get(index)) else {
            return Vec::new();
        };
        let action = |key: usize| {
            let change = changes.get(key_name(key).as_str().as_bytes())?;
            let value = change.after.as_ref().and_then(|after| after.value.as_ref());
            Some((key, value.map_or(RegisterOp::Delete(None), |value| RegisterOp::Write(number(value)))))
        };
        (0..keys).filter_map(action).collect()
    }

    /// The store's revision after the command at this index.
    pub(crate) fn revision_at(&self, index: u64) -> u64 {
        self.changes.range(..=index).next_back().map_or(0, |(revision, _)| *revision)
    }
}

/// Whether a transaction has the number of its operation, as those of native clients do. etcd's clients write
/// only bytes, and may send the same transaction again.
fn is_numbered(transaction: &Transaction) -> bool {
    transaction.operations().map(Operation::effect).any(|effect| {
        matches!(effect, Effect::Update { .. }) || matches!(effect.given_value(), Some(Value::Json(_)))
    })
}

/// What a client learns from the response to a transaction, for each of the keys that are registers.
pub(crate) fn seen(
    transaction: &Transaction,
    reply: &TransactionResult,
    keys: usize,
) -> Vec<(usize, RegisterOp)> {
    let mut seen = Vec::new();
    let mut results = reply.results.iter();
    let mut open = vec![operations(transaction, 0, reply.succeeded)];
    while let Some(list) = open.last_mut() {
        let Some(operation) = list.next() else {
            open.pop();
            continue;
        };
        let value = |item: &raft_core::kv::KeyValue| item.value.as_ref().map(number);
        match (operation, results.next().expect("each operation has a result")) {
            (Operation::Transact(nested), OperationResult::Transacted { succeeded, .. }) => {
                open.push(operations(transaction, *nested as usize, *succeeded));
            }
            (Operation::Set(set), OperationResult::Set { previous, .. }) => {
                let to = set.value.as_ref().map(number);
                let exchange = to.map(|to| RegisterOp::Exchange(previous.as_ref().and_then(value), to));
                seen.extend(registers(&Keys::One(set.key.clone()), keys).zip(exchange));
            }
            (Operation::Delete { keys: range, .. }, OperationResult::Deleted { previous, .. }) => {
                let existed = |key| previous.iter().any(|item| item.key == key_name(key).as_str());
                seen.extend(registers(range, keys).map(|key| (key, RegisterOp::Delete(Some(existed(key))))));
            }
            (Operation::Get(listing), OperationResult::Got(page)) => {
                let found = page.items.first().and_then(value);
                seen.extend(registers(&listing.keys, keys).map(|key| (key, RegisterOp::Read(found))));
            }
            // Clients update only keys that are not registers. The model checks these results.
            (update, _) if matches!(update.effect(), Effect::Update { .. }) => {}
            (operation, result) => panic!("Transactions: {operation:?} was answered {result:?}"),
        }
    }
    seen
}

fn operations(transaction: &Transaction, block: usize, succeeded: bool) -> std::slice::Iter<'_, Operation> {
    let block = &transaction.blocks[block];
    if succeeded { block.then.iter() } else { block.otherwise.iter() }
}

/// The selected ones of the keys that are registers.
fn registers(selected: &Keys, keys: usize) -> impl Iterator<Item = usize> {
    (0..keys).filter(|key| selected.contains(key_name(*key).as_str().as_bytes()))
}
