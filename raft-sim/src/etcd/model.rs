//! A reference model of etcd: it defines the response and the effect of each call. It shares only the
//! messages and the errors with `raft_etcd`, and nothing with the store.
//!
//! It differs from etcd in two ways. A write's revision is given, instead of being one more than the last.
//! And a transaction that would change a key twice always fails.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use raft_etcd::Error;
use raft_etcd::messages::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, DeleteRangeResponse, HashKvResponse,
    HeaderResponse, KeyValue, LeaderKey, LeaderResponse, LeaseGrantRequest, LeaseGrantResponse,
    LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, SortOrder, SortTarget,
    TxnRequest, TxnResponse,
};

use super::call::{Call, Response};

/// The state of etcd at one moment.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ModelState {
    pub(super) keys: BTreeMap<Bytes, KeyValue>,
    /// The TTL of each lease, in seconds.
    pub(super) leases: BTreeMap<i64, i64>,
    pub(super) revision: i64,
    /// The revision of the last compaction, or 0.
    pub(super) compacted: i64,
}

/// The model while it executes one call.
pub(super) struct EtcdModel<'a> {
    pub(super) state: ModelState,
    /// All its states so far, in order.
    pub(super) past: &'a [ModelState],
    /// The revision that a change gets.
    pub(super) next_revision: i64,
    /// The id that a lease gets if the client names none.
    pub(super) next_lease: i64,
}

/// Whether the range from `key` to `end` contains another key.
pub(super) fn selects(key: &[u8], end: &[u8], other: &[u8]) -> bool {
    match end {
        [] => other == key,
        [0] => other >= key,
        _ => key <= other && other < end,
    }
}

/// Returns the state at a revision.
pub(super) fn state_at(past: &[ModelState], revision: i64) -> &ModelState {
    &past[past.partition_point(|state| state.revision <= revision) - 1]
}

impl ModelState {
    pub(super) fn new() -> ModelState {
        ModelState { keys: BTreeMap::new(), leases: BTreeMap::new(), revision: 1, compacted: 0 }
    }

    fn select(&self, key: &[u8], end: &[u8]) -> Vec<KeyValue> {
        self.keys.values().filter(|kv| selects(key, end, &kv.key)).cloned().collect()
    }

    /// The key that has a lock, or leads an election.
    pub(super) fn winner(&self, name: &[u8]) -> Option<&KeyValue> {
        let prefix = [name, b"/"].concat();
        self.keys.values().filter(|kv| kv.key.starts_with(&prefix)).min_by_key(|kv| kv.create_revision)
    }

    /// Checks that a revision can be read.
    pub(super) fn has(&self, revision: i64) -> Result<(), Error> {
        if revision > self.revision {
            return Err(Error::FUTURE);
        }
        if revision > 0 && revision < self.compacted { Err(Error::COMPACTED) } else { Ok(()) }
    }

    fn holds(&self, compare: &Compare) -> bool {
        let mut selected = self.select(&compare.key, &compare.range_end);
        if selected.is_empty() {
            if compare.target == CompareTarget::VALUE {
                return false;
            }
            selected.push(KeyValue::default());
        }
        selected.iter().all(|kv| {
            let order = match compare.target {
                CompareTarget::VERSION => kv.version.cmp(&compare.version),
                CompareTarget::CREATE => kv.create_revision.cmp(&compare.create_revision),
                CompareTarget::MOD => kv.mod_revision.cmp(&compare.mod_revision),
                CompareTarget::LEASE => kv.lease.cmp(&compare.lease),
                _ => kv.value.cmp(&compare.value),
            };
            match compare.result {
                CompareResult::EQUAL => order.is_eq(),
                CompareResult::GREATER => order.is_gt(),
                CompareResult::LESS => order.is_lt(),
                _ => order.is_ne(),
            }
        })
    }

    /// Whether a transaction's conditions hold, and the branch that runs.
    fn branch<'a>(&self, txn: &'a TxnRequest) -> (bool, &'a [RequestOp]) {
        let holds = txn.compare.iter().all(|compare| self.holds(compare));
        (holds, if holds { &txn.success } else { &txn.failure })
    }

    /// The operations that run, those of nested transactions too.
    fn path<'a>(&self, txn: &'a TxnRequest) -> Vec<&'a RequestOp> {
        let within = |operation: &'a RequestOp| match &operation.request_txn {
            Some(nested) => self.path(nested),
            None => vec![operation],
        };
        self.branch(txn).1.iter().flat_map(within).collect()
    }

    fn may_put(&self, put: &PutRequest) -> Result<(), Error> {
        if (put.ignore_value || put.ignore_lease) && !self.keys.contains_key(&put.key) {
            return Err(Error::KEY_NOT_FOUND);
        }
        if put.lease == 0 || self.leases.contains_key(&put.lease) {
            Ok(())
        } else {
            Err(Error::LEASE_NOT_FOUND)
        }
    }
}

impl EtcdModel<'_> {
    /// Executes a call that takes effect atomically. A lease's remaining TTL is its full TTL, and a hash is
    /// 0.
    pub(super) fn call(&mut self, call: &Call) -> Result<Response, Error> {
        match call {
            Call::Range(range) => {
                self.state.has(range.revision)?;
                return Ok(Response::Range(self.range(range)));
            }
            Call::Put(put) => {
                self.state.may_put(put)?;
                return Ok(Response::Put(self.put(put)));
            }
            Call::Delete(delete) => return Ok(Response::Delete(self.delete(delete))),
            Call::Txn(txn) => return self.txn(txn).map(Response::Txn),
            Call::Hash(hash) => {
                self.state.has(hash.revision)?;
                let compact_revision = if self.state.compacted == 0 { -1 } else { self.state.compacted };
                return Ok(Response::Hash(HashKvResponse {
                    header: self.header(),
                    hash: 0,
                    compact_revision,
                    hash_revision: 0,
                }));
            }
            Call::Grant(grant) => return self.grant(grant).map(Response::Grant),
            Call::TimeToLive(request) => return Ok(Response::TimeToLive(self.time_to_live(request))),
            Call::Leases => {
                let leases = self.state.leases.keys().map(|id| LeaseStatus { id: *id }).collect();
                return Ok(Response::Leases(LeaseLeasesResponse { header: self.header(), leases }));
            }
            Call::Leader(request) => {
                let kv = self.state.winner(&request.name).ok_or(Error::ELECTION_NO_LEADER)?.clone();
                return Ok(Response::Leader(LeaderResponse { header: self.header(), kv: Some(kv) }));
            }
            Call::Compact(request) => self.compact(request.revision)?,
            Call::Revoke(request) => {
                self.state.leases.remove(&request.id).ok_or(Error::LEASE_NOT_FOUND)?;
                self.remove(|kv| kv.lease == request.id);
            }
            Call::Unlock(request) => drop(self.remove(|kv| kv.key == request.key)),
            Call::Proclaim(request) => {
                let LeaderKey { key, rev, lease, .. } = request.leader.clone().expect("clients name it");
                self.state
                    .keys
                    .get(&key)
                    .filter(|kv| kv.create_revision == rev)
                    .ok_or(Error::ELECTION_NOT_LEADER)?;
                self.put(&PutRequest { key, value: request.value.clone(), lease, ..PutRequest::default() });
            }
            Call::Resign(request) => {
                let leader = request.leader.as_ref().expect("clients name it");
                self.remove(|kv| kv.key == leader.key && kv.create_revision == leader.rev);
            }
            Call::KeepAlive(_) | Call::Lock(_) | Call::Campaign(_) => {
                unreachable!("these have several steps")
            }
        }
        Ok(Response::Header(HeaderResponse { header: self.header() }))
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.state.revision, ..ResponseHeader::default() })
    }

    fn range(&self, range: &RangeRequest) -> RangeResponse {
        let state = if range.revision > 0 { state_at(self.past, range.revision) } else { &self.state };
        let mut kvs = state.select(&range.key, &range.range_end);
        let count = kvs.len() as i64;
        kvs.retain(|kv| {
            !range.count_only
                && (range.min_mod_revision == 0 || kv.mod_revision >= range.min_mod_revision)
                && (range.max_mod_revision == 0 || kv.mod_revision <= range.max_mod_revision)
                && (range.min_create_revision == 0 || kv.create_revision >= range.min_create_revision)
                && (range.max_create_revision == 0 || kv.create_revision <= range.max_create_revision)
        });
        let ascending = |a: &KeyValue, b: &KeyValue| -> Ordering {
            match range.sort_target {
                SortTarget::KEY => a.key.cmp(&b.key),
                SortTarget::VERSION => a.version.cmp(&b.version),
                SortTarget::CREATE => a.create_revision.cmp(&b.create_revision),
                SortTarget::MOD => a.mod_revision.cmp(&b.mod_revision),
                _ => a.value.cmp(&b.value),
            }
        };
        kvs.sort_by(
            |a, b| if range.sort_order == SortOrder::DESCEND { ascending(b, a) } else { ascending(a, b) },
        );
        let more = range.limit > 0 && kvs.len() as i64 > range.limit;
        if more {
            kvs.truncate(range.limit as usize);
        }
        if range.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        RangeResponse { header: self.header(), kvs, more, count }
    }

    fn put(&mut self, put: &PutRequest) -> PutResponse {
        let before = self.state.keys.get(&put.key).cloned();
        let revision = self.next_revision;
        let new = KeyValue { key: put.key.clone(), create_revision: revision, ..KeyValue::default() };
        let mut kv = before.clone().unwrap_or(new);
        kv.mod_revision = revision;
        kv.version += 1;
        if !put.ignore_value {
            kv.value = put.value.clone();
        }
        if !put.ignore_lease {
            kv.lease = put.lease;
        }
        self.state.keys.insert(put.key.clone(), kv);
        self.state.revision = revision;
        PutResponse { header: self.header(), prev_kv: before.filter(|_| put.prev_kv) }
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) -> DeleteRangeResponse {
        let removed = self.remove(|kv| selects(&delete.key, &delete.range_end, &kv.key));
        let deleted = removed.len() as i64;
        let prev_kvs = if delete.prev_kv { removed } else { Vec::new() };
        DeleteRangeResponse { header: self.header(), deleted, prev_kvs }
    }

    fn remove(&mut self, goes: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let removed: Vec<KeyValue> =
            self.state.keys.extract_if(.., |_, kv| goes(kv)).map(|(_, kv)| kv).collect();
        if !removed.is_empty() {
            self.state.revision = self.next_revision;
        }
        removed
    }

    fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse, Error> {
        let before = self.state.clone();
        let path = before.path(txn);
        if has_duplicates(txn) {
            return Err(Error::DUPLICATE_KEY);
        }
        for step in &path {
            if let Some(put) = &step.request_put {
                before.may_put(put)?;
            } else if path.iter().any(|put| changes(put, step)) {
                return Err(Error::DUPLICATE_KEY);
            }
        }
        let mut ranges = path.iter().filter_map(|step| step.request_range.as_ref());
        ranges.try_for_each(|range| before.has(range.revision))?;
        let response = self.run(&before, txn);
        Ok(TxnResponse { header: self.header(), ..response })
    }

    fn run(&mut self, before: &ModelState, txn: &TxnRequest) -> TxnResponse {
        let (succeeded, branch) = before.branch(txn);
        let respond = |operation: &RequestOp| ResponseOp {
            response_range: operation.request_range.as_ref().map(|range| self.range(range)),
            response_put: operation.request_put.as_ref().map(|put| self.put(put)),
            response_delete_range: operation.request_delete_range.as_ref().map(|delete| self.delete(delete)),
            response_txn: operation.request_txn.as_ref().map(|nested| self.run(before, nested)),
        };
        let responses = branch.iter().map(respond).collect();
        TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses }
    }

    fn compact(&mut self, revision: i64) -> Result<(), Error> {
        if revision <= self.state.compacted {
            return Err(Error::COMPACTED);
        }
        self.state.has(revision)?;
        self.state.compacted = revision;
        Ok(())
    }

    fn grant(&mut self, grant: &LeaseGrantRequest) -> Result<LeaseGrantResponse, Error> {
        let id = if grant.id == 0 { self.next_lease } else { grant.id };
        if self.state.leases.contains_key(&id) {
            return Err(Error::LEASE_EXISTS);
        }
        let ttl = grant.ttl.max(2);
        self.state.leases.insert(id, ttl);
        Ok(LeaseGrantResponse { header: self.header(), id, ttl })
    }

    fn time_to_live(&self, request: &LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse {
        let ttl = self.state.leases.get(&request.id).copied();
        let keys = self.state.keys.values().filter(|kv| request.keys && kv.lease == request.id);
        LeaseTimeToLiveResponse {
            header: self.header(),
            id: request.id,
            ttl: ttl.unwrap_or(-1),
            granted_ttl: ttl.unwrap_or(0),
            keys: keys.map(|kv| kv.key.clone()).collect(),
        }
    }
}

/// Whether the first operation is a put, and the second one changes its key.
fn changes(first: &RequestOp, second: &RequestOp) -> bool {
    let Some(PutRequest { key, .. }) = &first.request_put else { return false };
    second.request_put.as_ref().is_some_and(|put| put.key == key)
        || second
            .request_delete_range
            .as_ref()
            .is_some_and(|delete| selects(&delete.key, &delete.range_end, key))
}

/// An operation itself, or all that it has in both of its branches.
fn leaves(operation: &RequestOp) -> Vec<&RequestOp> {
    match &operation.request_txn {
        Some(txn) => txn.success.iter().chain(&txn.failure).flat_map(leaves).collect(),
        None => vec![operation],
    }
}

/// Whether etcd refuses a transaction before it looks at the conditions. It overlooks a delete without an
/// end, and a nested delete after a nested put.
fn has_duplicates(txn: &TxnRequest) -> bool {
    [&txn.success, &txn.failure].into_iter().any(|branch| {
        let clash = |(at, first): (usize, &RequestOp), (other, second): (usize, &RequestOp)| {
            let is_later = at < other && first.request_txn.is_some() && second.request_txn.is_some();
            let is_seen = |leaf: &&RequestOp| {
                leaf.request_delete_range.as_ref().is_none_or(|delete| !is_later && delete.range_end != "\0")
            };
            let mut seen = leaves(second).into_iter().filter(is_seen);
            at != other && seen.any(|leaf| leaves(first).iter().any(|put| changes(put, leaf)))
        };
        branch.iter().enumerate().any(|first| branch.iter().enumerate().any(|second| clash(first, second)))
            || branch.iter().filter_map(|operation| operation.request_txn.as_ref()).any(has_duplicates)
    })
}
