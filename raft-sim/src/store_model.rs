//! A reference model of the store: it defines the result and the effect of each command, when the log's
//! commands run sequentially. It is written for clarity, and shares no code with `raft_core::kv` except the
//! types and the comparison of values.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_core::kv::{
    Answer, Attach, Block, Command, Comparison, Condition, KeyValue, Keys, LeaseId, Listing, ListingContent,
    Operand, Operation, OperationResult, Page, Refusal, Request, Set, Transaction, TransactionResult, Value,
    WrittenKey,
};
use raft_core::types::LogIndex;

use crate::recorded_store::Executed;

/// The log indexes at which the cluster reached the levels that change the store's rules.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UpgradeIndexes {
    pub(crate) transactions: Option<LogIndex>,
    pub(crate) unique_ids: Option<LogIndex>,
    pub(crate) typed_order: Option<LogIndex>,
}

/// A lease.
#[derive(Clone, Copy, Debug)]
struct Lease {
    ttl_ms: u64,
    kept: LogIndex,
    for_one_key: bool,
}

/// A key before and after a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) before: Option<KeyValue>,
    pub(crate) after: Option<KeyValue>,
}

/// What a command changed, by key.
pub(crate) type Changes = BTreeMap<Bytes, Change>;

/// The state of the store after some commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreModel {
    pub(crate) items: BTreeMap<Bytes, KeyValue>,
    leases: BTreeMap<LeaseId, Lease>,
    /// Whether the cluster version allows transactions.
    has_transactions: bool,
    /// Whether JSON values of different types have no order at the cluster version.
    has_typed_order: bool,
    /// The lease in each result of the store's response to the current command. The store may generate any id
    /// that is new. Empty at the levels at which it must take the first free one.
    reported_leases: Vec<Option<LeaseId>>,
    /// Every id that a lease has had, with the log index at which it was last granted.
    pub(crate) granted: BTreeMap<LeaseId, LogIndex>,
    /// The revision of the last compaction.
    pub(crate) compacted: LogIndex,
    revision: LogIndex,
    /// Whether a set fails if it keeps the lease of a missing key. Requests have that rule.
    needs_key_for_lease: bool,
    changes: Changes,
    /// The leases that lost a key by the last command.
    left: Vec<LeaseId>,
    /// The leases that the last command expired.
    pub(crate) expired: Vec<LeaseId>,
}

impl StoreModel {
    /// Selects the rules for the next command.
    pub(crate) fn prepare(&mut self, next: &Executed, upgrades: UpgradeIndexes) {
        let is_after = |upgrade: Option<LogIndex>| upgrade.is_some_and(|index| index < next.index);
        self.has_transactions = is_after(upgrades.transactions);
        self.has_typed_order = is_after(upgrades.typed_order);
        let lease_of = |result: &OperationResult| match result {
            OperationResult::Set { written, .. } => written.lease,
            _ => None,
        };
        self.reported_leases = match is_after(upgrades.unique_ids).then(|| Answer::decode(&next.answer)) {
            Some(Answer::Leased { lease, .. }) => vec![Some(lease)],
            Some(Answer::Transacted(reply)) => reply.results.iter().map(lease_of).collect(),
            _ => Vec::new(),
        };
    }

    /// Executes a command. Returns its result, and what it changed.
    pub(crate) fn apply(&mut self, index: LogIndex, command: &Command) -> (Answer, Changes) {
        self.expired.clear();
        let result = match command {
            Command::Set { key, value } => {
                let written = self.put(index, key_of(key.as_str()), value.clone(), None);
                if self.has_transactions { Answer::Written(written) } else { Answer::Set }
            }
            Command::Delete { key } => Answer::Deleted(self.remove(&key_of(key.as_str())).is_some()),
            _ if !self.has_transactions => Answer::Unreadable,
            Command::Transact(transaction) => {
                let before = self.clone();
                self.transact(index, transaction).unwrap_or_else(|refusal| {
                    *self = before;
                    Answer::Refused(refusal)
                })
            }
            Command::Grant { lease, ttl_ms } => {
                let lease = lease.unwrap_or_else(|| self.new_lease_id(index, 0));
                if self.leases.contains_key(&lease) {
                    return (Answer::Refused(Refusal::LeaseExists(lease)), Changes::new());
                }
                self.grant(lease, Lease { ttl_ms: *ttl_ms, kept: index, for_one_key: false });
                Answer::Leased { lease, ttl_ms: *ttl_ms }
            }
            Command::Keep { lease } => match self.leases.get_mut(lease) {
                Some(known) => {
                    known.kept = index;
                    Answer::Leased { lease: *lease, ttl_ms: known.ttl_ms }
                }
                None => Answer::Refused(Refusal::NoSuchLease(*lease)),
            },
            Command::Revoke { lease } if self.leases.contains_key(lease) => {
                Answer::Ended { keys: self.end(*lease) }
            }
            Command::Revoke { lease } => Answer::Refused(Refusal::NoSuchLease(*lease)),
            Command::Expire { leases } => {
                let is_over = |(id, kept): &&(LeaseId, LogIndex)| {
                    self.leases.get(id).is_some_and(|lease| lease.kept == *kept)
                };
                self.expired = leases.iter().filter(is_over).map(|(id, _)| *id).collect();
                Answer::Ended { keys: self.expired.clone().into_iter().map(|lease| self.end(lease)).sum() }
            }
        };
        // A lease that was made for one key ends when the key leaves it.
        for left in std::mem::take(&mut self.left) {
            if self.leases.get(&left).is_some_and(|lease| lease.for_one_key) {
                self.leases.remove(&left);
            }
        }
        if !self.changes.is_empty() {
            self.revision = index;
        }
        (result, std::mem::take(&mut self.changes))
    }

    /// Executes an encoded command or request. Returns what it changed. Only etcd's clients send requests,
    /// and the model of etcd checks the responses.
    pub(crate) fn follow(&mut self, index: LogIndex, data: &[u8]) -> Changes {
        self.expired.clear();
        let commands = match Request::decode(data) {
            None => Vec::from_iter(Command::decode(data)),
            Some(Request::Transact(transaction)) => {
                self.needs_key_for_lease = true;
                vec![Command::Transact(transaction)]
            }
            Some(Request::Grant { lease, ttl_ms }) => vec![Command::Grant { lease, ttl_ms }],
            Some(Request::Revoke { lease }) => vec![Command::Revoke { lease }],
            Some(Request::KeepAll { leases }) => {
                leases.into_iter().map(|lease| Command::Keep { lease }).collect()
            }
            Some(Request::Compact { revision }) => {
                if revision <= self.revision {
                    self.compacted = self.compacted.max(revision);
                }
                Vec::new()
            }
            // The checks of `lease_check.rs` cover the lease clock.
            Some(Request::Tick { .. }) => Vec::new(),
            Some(read) => panic!("Transactions: {read:?} is in the log at {index}"),
        };
        let changes = commands.iter().flat_map(|command| self.apply(index, command).1).collect();
        self.needs_key_for_lease = false;
        changes
    }

    /// All leases with their TTLs in milliseconds.
    pub(crate) fn lease_times(&self) -> impl Iterator<Item = (LeaseId, u64)> {
        self.leases.iter().map(|(id, lease)| (*id, lease.ttl_ms))
    }

    /// The selected keys, in the order of a listing.
    pub(crate) fn select(&self, listing: &Listing) -> Vec<KeyValue> {
        let selected = self.items.values().filter(|item| listing.keys.contains(&item.key)).cloned();
        let mut items: Vec<KeyValue> = match listing.show {
            ListingContent::Values => selected.collect(),
            ListingContent::Keys | ListingContent::Count => {
                selected.map(|item| KeyValue { value: None, ..item }).collect()
            }
        };
        if listing.descending {
            items.reverse();
        }
        items
    }

    fn transact(&mut self, index: LogIndex, transaction: &Transaction) -> Result<Answer, Refusal> {
        let before = self.clone();
        let mut results = Vec::new();
        let mut touched = ModifiedKeys::default();
        let first = &transaction.blocks[0];
        let succeeded = before.run(self, index, transaction, first, &mut results, &mut touched)?;
        Ok(Answer::Transacted(TransactionResult { succeeded, results }))
    }

    /// Runs a block on `now`. The conditions are checked on this model, which has the state before the
    /// transaction.
    fn run(
        &self,
        now: &mut StoreModel,
        index: LogIndex,
        transaction: &Transaction,
        block: &Block,
        results: &mut Vec<OperationResult>,
        touched: &mut ModifiedKeys,
    ) -> Result<bool, Refusal> {
        let succeeded = block.conditions.iter().all(|condition| self.holds(condition));
        for operation in if succeeded { &block.then } else { &block.otherwise } {
            touched.by(operation)?;
            let result = match operation {
                Operation::Transact(nested) => {
                    let nested = &transaction.blocks[*nested as usize];
                    let at = results.len();
                    results.push(OperationResult::Transacted { succeeded: false, operations: 0 });
                    let succeeded = self.run(now, index, transaction, nested, results, touched)?;
                    let list = if succeeded { &nested.then } else { &nested.otherwise };
                    results[at] = OperationResult::Transacted { succeeded, operations: list.len() as u32 };
                    continue;
                }
                Operation::Set(set) => now.set(index, set, results.len())?,
                Operation::Delete { keys, previous } => {
                    let all = Listing {
                        keys: keys.clone(),
                        descending: false,
                        limit: u32::MAX,
                        show: ListingContent::Values,
                    };
                    let removed = now.select(&all);
                    removed.iter().for_each(|item| drop(now.remove(&item.key)));
                    let count = removed.len() as u64;
                    OperationResult::Deleted { count, previous: if *previous { removed } else { Vec::new() } }
                }
                Operation::Get(listing) if listing.show == ListingContent::Count => {
                    OperationResult::Got(Page { count: now.select(listing).len() as u64, ..Page::default() })
                }
                Operation::Get(listing) => {
                    let mut items = now.select(listing);
                    let more = items.len() > listing.limit as usize;
                    items.truncate(listing.limit as usize);
                    OperationResult::Got(Page { count: items.len() as u64, items, more })
                }
                Operation::Increment { key, by } => {
                    let old = now.items.get(key).cloned();
                    let number = old.as_ref().map_or(Some(0), |old| old.value.as_ref()?.whole_number());
                    let number = number.ok_or_else(|| Refusal::NoNumber(key.clone()))?;
                    let value = number.checked_add(*by).ok_or_else(|| Refusal::OutOfRange(key.clone()))?;
                    let text = Value::Json(Bytes::from(value.to_string()));
                    let written = now.put(index, key.clone(), text, old.and_then(|old| old.lease));
                    OperationResult::Incremented { value, written }
                }
            };
            results.push(result);
        }
        Ok(succeeded)
    }

    fn holds(&self, condition: &Condition) -> bool {
        let selected: Vec<&KeyValue> =
            self.items.values().filter(|item| condition.keys.contains(&item.key)).collect();
        let compare = |item: Option<&KeyValue>| {
            let order = match &condition.operand {
                Operand::Revision(than) => item.map_or(0, |item| item.revision.0).cmp(than),
                Operand::Created(than) => item.map_or(0, |item| item.created.0).cmp(than),
                Operand::Version(than) => item.map_or(0, |item| item.version).cmp(than),
                Operand::Lease(than) => item.and_then(|item| item.lease).map_or(0, |id| id.0).cmp(than),
                Operand::Value(than) => match item.and_then(|item| item.value.as_ref()) {
                    Some(value) if self.has_typed_order && have_different_types(value, than) => {
                        return condition.is == Comparison::Not;
                    }
                    Some(value) => value.compare(than),
                    None => return false,
                },
            };
            match condition.is {
                Comparison::Equal => order.is_eq(),
                Comparison::Not => order.is_ne(),
                Comparison::Less => order.is_lt(),
                Comparison::Greater => order.is_gt(),
            }
        };
        if selected.is_empty() { compare(None) } else { selected.into_iter().all(|item| compare(Some(item))) }
    }

    fn set(&mut self, index: LogIndex, set: &Set, position: usize) -> Result<OperationResult, Refusal> {
        let old = self.items.get(&set.key).cloned();
        let kept = old.as_ref().and_then(|old| old.value.clone());
        let value = set.value.clone().or(kept).ok_or_else(|| Refusal::NoSuchKey(set.key.clone()))?;
        let lease = match set.lease {
            Attach::Nothing => None,
            Attach::Same if old.is_none() && self.needs_key_for_lease => {
                return Err(Refusal::NoSuchKey(set.key.clone()));
            }
            Attach::Same => old.as_ref().and_then(|old| old.lease),
            Attach::Lease(lease) => {
                // From now on, the lease does not end with its first key.
                let known = self.leases.get_mut(&lease).ok_or(Refusal::NoSuchLease(lease))?;
                known.for_one_key = false;
                Some(lease)
            }
            Attach::New { ttl_ms } => {
                let lease = self.new_lease_id(index, position);
                self.grant(lease, Lease { ttl_ms, kept: index, for_one_key: true });
                Some(lease)
            }
        };
        let written = self.put(index, set.key.clone(), value, lease);
        Ok(OperationResult::Set { written, previous: old.filter(|_| set.previous) })
    }

    fn put(&mut self, index: LogIndex, key: Bytes, value: Value, lease: Option<LeaseId>) -> WrittenKey {
        let old = self.items.get(&key).cloned();
        let (created, version) = match old.as_ref().filter(|_| self.has_transactions) {
            Some(old) => (old.created, old.version + 1),
            None => (index, 1),
        };
        let item =
            KeyValue { key: key.clone(), value: Some(value), revision: index, created, version, lease };
        self.items.insert(key, item.clone());
        self.changed(old, Some(item));
        WrittenKey { created, version, lease }
    }

    fn remove(&mut self, key: &Bytes) -> Option<KeyValue> {
        let old = self.items.remove(key)?;
        self.changed(Some(old.clone()), None);
        Some(old)
    }

    /// Notes a change, and the lease that the key leaves.
    fn changed(&mut self, before: Option<KeyValue>, after: Option<KeyValue>) {
        let key = before.as_ref().or(after.as_ref()).expect("one of them is there").key.clone();
        if let Some(left) = before.as_ref().and_then(|before| before.lease)
            && after.as_ref().and_then(|after| after.lease) != Some(left)
        {
            self.left.push(left);
        }
        self.changes.insert(key, Change { before, after });
    }

    /// Revokes a lease and deletes its keys. Returns their number.
    fn end(&mut self, lease: LeaseId) -> u64 {
        let keys: Vec<Bytes> = self
            .items
            .values()
            .filter(|item| item.lease == Some(lease))
            .map(|item| item.key.clone())
            .collect();
        keys.iter().for_each(|key| drop(self.remove(key)));
        self.leases.remove(&lease);
        keys.len() as u64
    }

    fn grant(&mut self, id: LeaseId, lease: Lease) {
        self.left.retain(|left| *left != id);
        self.granted.insert(id, lease.kept);
        self.leases.insert(id, lease);
    }

    /// The id of the lease that the operation at this position of a command creates.
    fn new_lease_id(&self, index: LogIndex, position: usize) -> LeaseId {
        if let Some(&Some(id)) = self.reported_leases.get(position) {
            if let Some(before) = self.granted.get(&id) {
                panic!("Unique Lease Ids: {id} was granted at {before}, and generated again at {index}");
            }
            assert!((1..1 << 53).contains(&id.0), "Unique Lease Ids: {id} is not exact in JavaScript");
            return id;
        }
        let is_free = |id: &LeaseId| {
            self.leases.get(id).is_none_or(|lease| lease.for_one_key && self.left.contains(id))
        };
        (index.0..).map(LeaseId).find(is_free).expect("one is free")
    }
}

/// The keys that a transaction has changed so far. It may change each only once.
#[derive(Default)]
struct ModifiedKeys {
    written: BTreeSet<Bytes>,
    deleted: Vec<Keys>,
}

impl ModifiedKeys {
    fn by(&mut self, operation: &Operation) -> Result<(), Refusal> {
        match operation {
            Operation::Set(Set { key, .. }) | Operation::Increment { key, .. } => {
                let is_deleted = self.deleted.iter().any(|keys| keys.contains(key));
                if is_deleted || !self.written.insert(key.clone()) {
                    return Err(Refusal::ChangedTwice(key.clone()));
                }
            }
            Operation::Delete { keys, .. } => {
                if let Some(key) = self.written.iter().find(|key| keys.contains(key)) {
                    return Err(Refusal::ChangedTwice(key.clone()));
                }
                self.deleted.push(keys.clone());
            }
            Operation::Get(_) | Operation::Transact(_) => {}
        }
        Ok(())
    }
}

/// The only JSON values that clients use are numbers and strings.
fn have_different_types(a: &Value, b: &Value) -> bool {
    matches!((a, b), (Value::Json(a), Value::Json(b)) if a.starts_with(b"\"") != b.starts_with(b"\""))
}

fn key_of(key: &str) -> Bytes {
    Bytes::copy_from_slice(key.as_bytes())
}
