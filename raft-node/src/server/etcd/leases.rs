//! Keeps leases alive, and tells how long they last. The keep-alives of all streams with the same token share
//! one log entry.

use std::time::Duration;

use futures_util::future::join_all;
use raft_core::kv::LeaseId;
use raft_core::types::Level;
use raft_etcd::messages::{
    LeaseKeepAliveRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse,
};
use raft_etcd::{Backend as _, Error, calls};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::call::Call;
use super::codec::BidiStream;
use super::service::{KeepAliveResults, PendingKeepAlive};

/// About how many leases one log entry keeps at most.
const MAX_BATCH_LEASES: usize = 16_384;
/// After an entry with several leases, the next one waits this long for each further lease. So a single
/// client never waits, and many clients need few entries.
const BATCH_DELAY_PER_LEASE: Duration = Duration::from_millis(1);
const MAX_BATCH_DELAY: Duration = Duration::from_millis(20);

/// Sets a key. If both the key and the lease are missing, etcd reports the lease, except in a transaction.
pub(super) async fn put(call: &Call, request: PutRequest) -> Result<PutResponse, Error> {
    let id = request.lease;
    match calls::put(call, request).await {
        Err(error) if error == Error::KEY_NOT_FOUND && id != 0 => {
            let lease = Box::pin(calls::lease_time_to_live(call, LeaseTimeToLiveRequest { id, keys: false }));
            Err(if lease.await.is_ok_and(|lease| lease.ttl < 0) { Error::LEASE_NOT_FOUND } else { error })
        }
        result => result,
    }
}

/// Returns how long a lease still lasts by the leader's clock.
pub(super) async fn time_to_live(
    call: &Call,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Error> {
    let mut found = calls::lease_time_to_live(call, request).await?;
    let lease = LeaseId(found.id.cast_unsigned());
    if found.ttl >= 0
        && let Some(left_ms) = call.node.handle().leader_lease_ttls(lease, 1).await.get(&lease)
    {
        found.ttl = (left_ms / 1000).cast_signed();
    }
    Ok(found)
}

/// Answers each request of a stream, in order.
pub(super) async fn keep_alive(call: Call, mut stream: BidiStream) -> Result<(), Error> {
    loop {
        let requests: Vec<LeaseKeepAliveRequest> = stream.requests().await?;
        if requests.is_empty() {
            return Ok(());
        }
        for leases in requests.chunks(MAX_BATCH_LEASES) {
            let kept = keep(&call, leases.iter().map(|request| request.id).collect()).await;
            let pushed = kept.into_iter().try_for_each(|response| response.map(|kept| stream.push(&kept)));
            stream.flush().await;
            pushed?;
        }
    }
}

async fn keep(call: &Call, leases: Vec<i64>) -> KeepAliveResults {
    if call.level() < Level::STORE_REQUESTS {
        // Each lease needs an entry of its own.
        return join_all(leases.chunks(1).map(|lease| keep_now(call, lease))).await.concat();
    }
    let (respond, kept) = oneshot::channel();
    let keep_alives = PendingKeepAlive { leases, respond };
    let caller = call.node.caller().named();
    {
        let mut all = call.service.keep_alives.lock();
        match all.iter_mut().find(|(other, _)| *other == caller) {
            Some((_, waiting)) => waiting.push(keep_alives),
            None => {
                all.push((caller, vec![keep_alives]));
                tokio::spawn(keep_all(call.detached()));
            }
        }
    }
    kept.await.unwrap_or_else(|_| vec![Err(Error::STOPPED)])
}

async fn keep_now(call: &Call, leases: &[i64]) -> KeepAliveResults {
    calls::lease_keep_alive(call, leases).await.unwrap_or_else(|error| vec![Err(error); leases.len()])
}

/// Keeps the leases that wait for this caller, until none are left.
async fn keep_all(call: Call) {
    while let Some(batch) = next_batch(&call) {
        let leases: Vec<i64> = batch.iter().flat_map(|keep_alives| &keep_alives.leases).copied().collect();
        let mut kept = keep_now(&call, &leases).await.into_iter();
        for PendingKeepAlive { leases, respond } in batch {
            // Ignore the error: the stream has ended.
            let _ = respond.send(kept.by_ref().take(leases.len()).collect());
        }
        if leases.len() > 1 {
            sleep((BATCH_DELAY_PER_LEASE * (leases.len() as u32 - 1)).min(MAX_BATCH_DELAY)).await;
        }
    }
}

/// Takes the leases for the next entry. If there are none, the next stream starts another task.
fn next_batch(call: &Call) -> Option<Vec<PendingKeepAlive>> {
    let mut all = call.service.keep_alives.lock();
    let position = all.iter().position(|(caller, _)| *caller == call.node.caller().named())?;
    let waiting = &mut all[position].1;
    if waiting.is_empty() {
        all.swap_remove(position);
        return None;
    }
    let mut leases = 0;
    let mut count = 0;
    while count < waiting.len() && leases < MAX_BATCH_LEASES {
        leases += waiting[count].leases.len();
        count += 1;
    }
    Some(waiting.drain(..count).collect())
}
