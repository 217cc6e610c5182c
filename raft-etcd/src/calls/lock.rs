//! The Lock and Election services.
//!
//! Each contender creates the key `NAME/LEASE`, with its lease in hexadecimal. The oldest key wins. Go's
//! package `concurrency` does the same through KV and Watch, so both kinds of clients exclude each other.
//!
//! Calls with the same lease share a key. A client that retries at another node makes such calls, and the
//! abandoned one can fail at any later time. See `withdraw`.

use bytes::Bytes;
use raft_core::kv::{self, Contender, Keys, Listing, ListingContent, QueueRead};
use raft_core::replica::Consistency;
use raft_core::types::LogIndex;

use super::lease::lease_grant;
use super::range::read_pages;
use super::store;
use super::txn::txn;
use super::write::delete_range;
use crate::backend::Backend;
use crate::convert;
use crate::error::Error;
use crate::messages::{
    CampaignRequest, CampaignResponse, Compare, CompareResult, CompareTarget, DeleteRangeRequest,
    HeaderResponse, KeyValue, LeaderKey, LeaderRequest, LeaderResponse, LeaseGrantRequest, LockRequest,
    LockResponse, ProclaimRequest, PutRequest, RangeRequest, RequestOp, ResignRequest, TxnRequest,
    TxnResponse, UnlockRequest,
};

/// A contender without a lease gets one with this TTL in seconds, which is never renewed.
const DEFAULT_TTL: i64 = 60;

/// Waits for a lock. If the waiting fails, this tries to delete the caller's key.
pub async fn lock(backend: &impl Backend, request: LockRequest) -> Result<LockResponse, Error> {
    let (own, written) = enter(backend, request.name, request.lease, None).await?;
    let revision = win(backend, &own, written).await?.ok_or(Error::SESSION_EXPIRED)?;
    Ok(LockResponse { header: backend.origin().header(revision), key: own.key })
}

/// Releases a lock.
pub async fn unlock(backend: &impl Backend, request: UnlockRequest) -> Result<HeaderResponse, Error> {
    let request = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
    Ok(HeaderResponse { header: delete_range(backend, request).await?.header })
}

/// Waits to win an election. If the waiting fails, this tries to delete the caller's key.
pub async fn campaign(backend: &impl Backend, request: CampaignRequest) -> Result<CampaignResponse, Error> {
    let (own, written) = enter(backend, request.name, request.lease, Some(request.value)).await?;
    let revision = win(backend, &own, written).await?.ok_or(Error::ELECTION_NOT_LEADER)?;
    Ok(CampaignResponse { header: backend.origin().header(revision), leader: Some(own) })
}

/// Changes the leader's value.
pub async fn proclaim(backend: &impl Backend, request: ProclaimRequest) -> Result<HeaderResponse, Error> {
    let own = request.leader.ok_or(Error::LEADER_KEY_MISSING)?;
    // No key has the revision 0, so the condition would hold for a missing key.
    if own.rev == 0 {
        return Err(Error::ELECTION_NOT_LEADER);
    }
    let response = if_created(backend, &own, vec![put(&own, Some(request.value))], Vec::new()).await?;
    response.succeeded.then_some(HeaderResponse { header: response.header }).ok_or(Error::ELECTION_NOT_LEADER)
}

/// Resigns. Does nothing if the caller has lost it already.
pub async fn resign(backend: &impl Backend, request: ResignRequest) -> Result<HeaderResponse, Error> {
    let own = request.leader.ok_or(Error::LEADER_KEY_MISSING)?;
    Ok(HeaderResponse { header: if_created(backend, &own, vec![delete(&own)], Vec::new()).await?.header })
}

/// Returns the leader of an election.
pub async fn leader(backend: &impl Backend, request: LeaderRequest) -> Result<LeaderResponse, Error> {
    let (contenders, revision) = contenders(backend, &request.name, ListingContent::Values).await?;
    let kv = contenders.into_iter().next().map(convert::key_value).ok_or(Error::ELECTION_NO_LEADER)?;
    Ok(LeaderResponse { header: backend.origin().header(revision), kv: Some(kv) })
}

/// Follows an election: `Observe`.
#[derive(Debug)]
pub struct ElectionObserver {
    name: Bytes,
    /// The leader as it was last reported, and the revision of that report.
    known: Option<(KeyValue, LogIndex)>,
}

impl ElectionObserver {
    /// Begins to follow an election.
    #[must_use]
    pub fn new(request: LeaderRequest) -> ElectionObserver {
        ElectionObserver { name: request.name, known: None }
    }

    /// Returns the current leader at first. After that, waits for a new value or a new leader.
    pub async fn next(&mut self, backend: &impl Backend) -> Result<LeaderResponse, Error> {
        let (kv, revision) = match self.next_value(backend).await? {
            Some(proclaimed) => proclaimed,
            None => self.next_leader(backend).await?,
        };
        self.known = Some((kv.clone(), revision));
        Ok(LeaderResponse { header: backend.origin().header(revision), kv: Some(kv) })
    }

    /// Waits for the known leader's next value. Returns `None` if the leader may have changed.
    async fn next_value(&self, backend: &impl Backend) -> Result<Option<(KeyValue, LogIndex)>, Error> {
        let Some((known, revision)) = &self.known else { return Ok(None) };
        match backend.next_change(Keys::One(known.key.clone()), *revision).await {
            Ok(mut next) => {
                let put = next.changes.pop().filter(|changed| !changed.deleted);
                Ok(put.map(|changed| (convert::key_value(changed.now), next.revision)))
            }
            Err(error) if error == Error::COMPACTED => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn next_leader(&self, backend: &impl Backend) -> Result<(KeyValue, LogIndex), Error> {
        loop {
            let (contenders, revision) = contenders(backend, &self.name, ListingContent::Values).await?;
            let is_new = |first: &KeyValue| self.known.as_ref().is_none_or(|(known, _)| known != first);
            if let Some(first) = contenders.into_iter().next().map(convert::key_value).filter(is_new) {
                return Ok((first, revision));
            }
            wait(backend, keys_of(&self.name), revision).await?;
        }
    }
}

/// Creates the caller's key, or writes it again, which keeps its position. A `value` replaces that of an
/// existing key. Also returns the revision of the write.
async fn enter(
    backend: &impl Backend,
    name: Bytes,
    mut lease: i64,
    value: Option<Bytes>,
) -> Result<(LeaderKey, i64), Error> {
    if lease == 0 {
        lease = lease_grant(backend, LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id;
    }
    let sign = if lease < 0 { "-" } else { "" };
    let key = [&name[..], format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into();
    let mut own = LeaderKey { name, key, rev: 0, lease };
    let get = RequestOp {
        request_range: Some(RangeRequest { key: own.key.clone(), ..RangeRequest::default() }),
        ..RequestOp::default()
    };
    let create = vec![put(&own, Some(value.clone().unwrap_or_default())), get.clone()];
    let rewrite = vec![put(&own, value), get];
    let mut response = if_created(backend, &own, create, rewrite).await?;
    let found = response.responses.pop().and_then(|last| last.response_range?.kvs.pop());
    let found = found.ok_or_else(|| Error::unexpected(&response))?;
    own.rev = found.create_revision;
    Ok((own, found.mod_revision))
}

/// Waits until the caller's key is the oldest. Returns that revision, or `None` if the key is gone.
async fn win(backend: &impl Backend, own: &LeaderKey, written: i64) -> Result<Option<LogIndex>, Error> {
    let won = wait_for_predecessors(backend, own).await;
    if won.is_err() {
        // If this fails too, the key expires with its lease.
        drop(withdraw(backend, own, written).await);
    }
    won
}

/// Deletes the key of a call that has failed, unless another call with the same lease may depend on it.
async fn withdraw(backend: &impl Backend, own: &LeaderKey, written: i64) -> Result<TxnResponse, Error> {
    // A later call has written the key again.
    let is_latest = Compare {
        target: CompareTarget::MOD,
        key: own.key.clone(),
        mod_revision: written,
        ..Compare::default()
    };
    let mut request =
        TxnRequest { compare: vec![is_latest], success: vec![delete(own)], failure: Vec::new() };
    if written != own.rev {
        // An earlier call has created the key, and may have succeeded if the key is the oldest.
        let is_oldest = Compare {
            target: CompareTarget::CREATE,
            result: CompareResult::GREATER,
            key: [&own.name[..], b"/"].concat().into(),
            range_end: [&own.name[..], b"0"].concat().into(),
            create_revision: own.rev - 1,
            ..Compare::default()
        };
        let otherwise = RequestOp { request_txn: Some(request), ..RequestOp::default() };
        request = TxnRequest { compare: vec![is_oldest], success: Vec::new(), failure: vec![otherwise] };
    }
    Box::pin(txn(backend, request)).await
}

async fn wait_for_predecessors(backend: &impl Backend, own: &LeaderKey) -> Result<Option<LogIndex>, Error> {
    let waiter = Waiter::enter(backend, own);
    loop {
        let (contenders, revision) = waiter.read().await?;
        let predecessor = match contenders.iter().position(|contender| *contender == waiter.own) {
            None => return Ok(None),
            Some(0) => return Ok(Some(revision)),
            Some(place) => Bytes::copy_from_slice(&contenders[place - 1].key),
        };
        drop(contenders);
        // Each contender watches only one before it, so a release wakes few.
        wait(backend, Keys::One(predecessor), revision).await?;
    }
}

/// A call that waits for a lock, until this is dropped.
struct Waiter<'a, B: Backend> {
    backend: &'a B,
    name: &'a [u8],
    own: Contender,
}

impl<'a, B: Backend> Waiter<'a, B> {
    fn enter(backend: &'a B, key: &'a LeaderKey) -> Waiter<'a, B> {
        let own = Contender { created: LogIndex(key.rev.cast_unsigned()), key: key.key.clone() };
        backend.with_lock_waiters(|waiters| waiters.enter(&key.name, &own));
        Waiter { backend, name: &key.name, own }
    }

    /// Returns enough contenders, from the oldest on, to show whether this one is gone, is the oldest, or has
    /// another before it. Also returns the store's revision.
    async fn read(&self) -> Result<(Vec<Contender>, LogIndex), Error> {
        let Waiter { backend, name, own } = self;
        loop {
            let read = backend.with_lock_waiters(|waiters| waiters.next_read(name, own));
            let (rows, revision) = match &read {
                QueueRead::All => contenders(*backend, name, ListingContent::Keys).await?,
                QueueRead::Keys { earlier, .. } => {
                    let gets = own.read_with(earlier);
                    let (result, revision) =
                        store::transact(*backend, gets, Consistency::Linearizable).await?;
                    (Contender::rows_of(result), revision)
                }
            };
            let mut found: Vec<Contender> = rows.iter().map(Contender::of).collect();
            found.sort();
            if backend.with_lock_waiters(|waiters| waiters.learn(name, own, &read, found.clone())) {
                return Ok((found, revision));
            }
        }
    }
}

impl<B: Backend> Drop for Waiter<'_, B> {
    fn drop(&mut self) {
        self.backend.with_lock_waiters(|waiters| waiters.leave(self.name, &self.own));
    }
}

/// Waits until these keys may have changed after a revision.
async fn wait(backend: &impl Backend, keys: Keys, after: LogIndex) -> Result<(), Error> {
    match backend.next_change(keys, after).await {
        Err(error) if error != Error::COMPACTED => Err(error),
        _ => Ok(()),
    }
}

fn delete(own: &LeaderKey) -> RequestOp {
    let delete = DeleteRangeRequest { key: own.key.clone(), ..DeleteRangeRequest::default() };
    RequestOp { request_delete_range: Some(delete), ..RequestOp::default() }
}

/// Returns the contenders from the oldest on, and the store's revision.
async fn contenders(
    backend: &impl Backend,
    name: &[u8],
    show: ListingContent,
) -> Result<(Vec<kv::KeyValue>, LogIndex), Error> {
    let listing = Listing { keys: keys_of(name), descending: false, limit: u32::MAX, show };
    let (found, revision) = read_pages(backend, listing, None, Consistency::Linearizable).await?;
    let mut contenders: Vec<kv::KeyValue> = found.into_iter().flatten().collect();
    contenders.sort_by_key(|row| row.created);
    Ok((contenders, revision))
}

fn keys_of(name: &[u8]) -> Keys {
    Keys::starting_with(&[name, b"/"].concat())
}

/// Writes the caller's key. Without a `value`, the key keeps its value.
fn put(own: &LeaderKey, value: Option<Bytes>) -> RequestOp {
    let ignore_value = value.is_none();
    let value = value.unwrap_or_default();
    let put =
        PutRequest { key: own.key.clone(), value, lease: own.lease, ignore_value, ..PutRequest::default() };
    RequestOp { request_put: Some(put), ..RequestOp::default() }
}

/// Runs a transaction whose condition is that the caller's key was created at the revision that it knows.
async fn if_created(
    backend: &impl Backend,
    own: &LeaderKey,
    success: Vec<RequestOp>,
    failure: Vec<RequestOp>,
) -> Result<TxnResponse, Error> {
    let key = own.key.clone();
    let compare =
        Compare { target: CompareTarget::CREATE, key, create_revision: own.rev, ..Compare::default() };
    Box::pin(txn(backend, TxnRequest { compare: vec![compare], success, failure })).await
}
