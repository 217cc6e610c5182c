//! Generates random calls and watches for the etcd clients.

use bytes::Bytes;
use raft_etcd::messages::{
    CampaignRequest, CompactionRequest, Compare, CompareResult, CompareTarget, DeleteRangeRequest,
    FilterType, HashKvRequest, KeyValue, LeaderKey, LeaderRequest, LeaseGrantRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LockRequest, ProclaimRequest, PutRequest, RangeRequest, RequestOp, ResignRequest,
    TxnRequest, UnlockRequest, WatchCreateRequest,
};

use super::call::{Call, Response};
use crate::rng::SeededRng;

/// The keys that clients write, in order. The last one is not text.
const KEYS: [&[u8]; 7] = [b"x", b"x0", b"x1", b"x1\0", b"x2", b"x3", b"x\xff"];

/// The name of the lock, and of the election.
const LOCK_NAME: Bytes = Bytes::from_static(b"w");

/// The leases that clients name, with their times. An id always gets the same time, so a lease that is
/// granted again cannot seem to end early. Native leases have lower ids.
const LEASES: [(i64, i64); 4] = [(1 << 40, 1), (2 << 40, 2), (3 << 40, 3), (4 << 40, 600)];

/// Generates requests that often match the state, because it tracks the responses so far.
pub(crate) struct RequestGenerator {
    pub(crate) rng: SeededRng,
    /// The highest revision in a response.
    latest: i64,
    compacted: i64,
    /// Some of them have expired or were revoked.
    leases: Vec<i64>,
    seen: KeyValue,
    /// The last winner of the lock or the election.
    winner: LeaderKey,
    values: u64,
}

impl RequestGenerator {
    pub(crate) fn new(rng: SeededRng) -> RequestGenerator {
        let seen = KeyValue { key: KEYS[0].into(), ..KeyValue::default() };
        let winner = LeaderKey { key: "w/0".into(), rev: 1, ..LeaderKey::default() };
        RequestGenerator { rng, latest: 1, compacted: 0, leases: vec![LEASES[0].0], seen, winner, values: 0 }
    }

    pub(crate) fn learn(&mut self, response: &mut Response) {
        let revisions = response.headers().into_iter().flatten().map(|header| header.revision);
        self.latest = revisions.fold(self.latest, i64::max);
        match response {
            Response::Grant(granted) => self.leases.push(granted.id),
            Response::Range(range) => self.seen = range.kvs.last().unwrap_or(&self.seen).clone(),
            Response::Lock(lock) => self.winner.key = lock.key.clone(),
            Response::Campaign(won) => self.winner = won.leader.clone().unwrap_or_default(),
            _ => {}
        }
    }

    pub(crate) fn call(&mut self) -> Call {
        match self.rng.below(50) {
            0..10 => Call::Range(self.range(3)),
            10..19 => Call::Put(self.put()),
            19..22 => Call::Delete(self.delete()),
            22..32 => {
                let writes = !self.rng.one_in(4);
                Call::Txn(self.txn(2, writes))
            }
            32 => {
                // The store cannot note a compaction at 1 while it is empty.
                self.compacted = self.revision().max(2);
                Call::Compact(CompactionRequest { revision: self.compacted, physical: false })
            }
            33 => Call::Hash(HashKvRequest { revision: self.sometimes(2, RequestGenerator::revision) }),
            34..37 => {
                let (id, ttl) = self.rng.pick(&LEASES).expect("there are some");
                Call::Grant(LeaseGrantRequest { id: if self.rng.one_in(3) { 0 } else { id }, ttl })
            }
            37 => Call::Revoke(LeaseRevokeRequest { id: self.lease() }),
            38..41 => Call::KeepAlive((0..self.rng.between(1, 4)).map(|_| self.lease()).collect()),
            41 => Call::TimeToLive(LeaseTimeToLiveRequest { id: self.lease(), keys: !self.rng.one_in(3) }),
            42 => Call::Leases,
            _ => self.lock_or_campaign(),
        }
    }

    fn lock_or_campaign(&mut self) -> Call {
        let leader = Some(self.winner.clone());
        let lease = if self.rng.one_in(8) { 0 } else { self.lease() };
        match self.rng.below(9) {
            0..2 => Call::Lock(LockRequest { name: LOCK_NAME, lease }),
            2..4 => Call::Campaign(CampaignRequest { name: LOCK_NAME, lease, value: self.value() }),
            4 => Call::Unlock(UnlockRequest { key: self.winner.key.clone() }),
            5 => Call::Proclaim(ProclaimRequest { leader, value: self.value() }),
            6 => Call::Resign(ResignRequest { leader }),
            7 => Call::Leader(LeaderRequest { name: LOCK_NAME }),
            // A contender may disconnect silently, at any position in the queue.
            _ => Call::Unlock(UnlockRequest { key: format!("w/{lease:x}").into() }),
        }
    }

    pub(crate) fn watch(&mut self) -> WatchCreateRequest {
        let (key, range_end) = self.read_keys();
        let start_revision = match self.rng.below(6) {
            0 => 0,
            1 => self.latest + self.rng.between(1, 20) as i64,
            2 => self.latest,
            _ => self.revision(),
        };
        let filters = [FilterType::NOPUT, FilterType::NODELETE];
        WatchCreateRequest {
            key,
            range_end,
            start_revision,
            progress_notify: self.rng.one_in(2),
            filters: filters.into_iter().filter(|_| self.rng.one_in(6)).collect(),
            prev_kv: self.rng.one_in(2),
            watch_id: 0,
            fragment: self.rng.one_in(2),
        }
    }

    /// Returns a random number once in `n` calls, and 0 otherwise.
    fn sometimes(&mut self, one_in: u64, draw: fn(&mut RequestGenerator) -> i64) -> i64 {
        if self.rng.one_in(one_in) { draw(self) } else { 0 }
    }

    /// Most revisions are recent. Some are in the future, and some are at the compaction boundary.
    fn revision(&mut self) -> i64 {
        let near = if self.rng.one_in(4) {
            self.compacted + 1 - self.rng.below(3) as i64
        } else {
            self.latest + 2 - self.rng.below(20) as i64
        };
        near.max(1)
    }

    fn lease(&mut self) -> i64 {
        self.rng.pick(&self.leases[self.leases.len().saturating_sub(4)..]).expect("there is always one")
    }

    fn key(&mut self) -> Bytes {
        KEYS[self.rng.index(KEYS.len())].into()
    }

    fn value(&mut self) -> Bytes {
        self.values += 1;
        if self.rng.one_in(10) { Bytes::new() } else { self.values.to_string().into() }
    }

    /// Draws a key and an end. The range may be empty.
    fn own_keys(&mut self) -> (Bytes, Bytes) {
        let end = match self.rng.below(6) {
            0 => Bytes::from_static(b"\0"),
            1..3 => self.key(),
            _ => Bytes::new(),
        };
        (self.key(), end)
    }

    fn read_keys(&mut self) -> (Bytes, Bytes) {
        match self.rng.below(4) {
            0 => ("\0".into(), "\0".into()),
            1 => ("w".into(), "y".into()),
            _ => self.own_keys(),
        }
    }

    /// One in `earlier` ranges names a revision.
    fn range(&mut self, earlier: u64) -> RangeRequest {
        let (key, range_end) = self.read_keys();
        RangeRequest {
            key,
            range_end,
            limit: [0, 0, 1, 2, 4, 6, -1][self.rng.index(7)],
            revision: self.sometimes(earlier, RequestGenerator::revision),
            sort_order: self.rng.below(3) as i32,
            sort_target: if self.rng.one_in(3) { self.rng.below(5) as i32 } else { 0 },
            serializable: self.rng.one_in(5),
            keys_only: self.rng.one_in(5),
            count_only: self.rng.one_in(10),
            min_mod_revision: self.sometimes(15, RequestGenerator::revision),
            max_mod_revision: self.sometimes(15, RequestGenerator::revision),
            min_create_revision: self.sometimes(15, RequestGenerator::revision),
            max_create_revision: self.sometimes(15, RequestGenerator::revision),
        }
    }

    fn put(&mut self) -> PutRequest {
        let ignore_value = self.rng.one_in(12);
        let ignore_lease = self.rng.one_in(12);
        PutRequest {
            key: self.key(),
            value: if ignore_value { Bytes::new() } else { self.value() },
            lease: if ignore_lease { 0 } else { self.sometimes(4, RequestGenerator::lease) },
            prev_kv: self.rng.one_in(3),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let (key, range_end) = self.own_keys();
        DeleteRangeRequest { key, range_end, prev_kv: self.rng.one_in(2) }
    }

    fn compare(&mut self) -> Compare {
        let is_seen = self.rng.one_in(2);
        let (key, range_end) = if is_seen { (self.seen.key.clone(), Bytes::new()) } else { self.own_keys() };
        let KeyValue { create_revision, mod_revision, version, value, lease, .. } = self.seen.clone();
        let other = [None, None, None, Some(0), Some(0), Some(-1)][self.rng.index(6)];
        Compare {
            result: if self.rng.one_in(3) { CompareResult::EQUAL } else { self.rng.below(4) as i32 },
            target: self.rng.between(0, CompareTarget::LEASE as u64) as i32,
            key,
            version: other.unwrap_or(version),
            create_revision: other.unwrap_or(create_revision),
            mod_revision: other.unwrap_or(mod_revision),
            value,
            lease: other.unwrap_or(lease),
            range_end,
        }
    }

    fn txn(&mut self, depth: u32, writes: bool) -> TxnRequest {
        TxnRequest {
            compare: (0..self.rng.below(3)).map(|_| self.compare()).collect(),
            success: (0..self.rng.between(1, 3)).map(|_| self.operation(depth, writes)).collect(),
            failure: (0..self.rng.below(3)).map(|_| self.operation(depth, writes)).collect(),
        }
    }

    fn operation(&mut self, depth: u32, writes: bool) -> RequestOp {
        let mut operation = RequestOp::default();
        match self.rng.below(10) {
            0..4 if writes => operation.request_put = Some(self.put()),
            4 if writes => operation.request_delete_range = Some(self.delete()),
            5..7 if depth > 0 => operation.request_txn = Some(self.txn(depth - 1, writes)),
            _ => operation.request_range = Some(self.range(12)),
        }
        operation
    }
}
