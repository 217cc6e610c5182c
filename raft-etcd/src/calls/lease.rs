//! The calls of the Lease service. etcd counts a TTL in seconds, the store in milliseconds.

use raft_core::kv::{
    Answer, Command, LeaseId, LeaseInfo, MAX_TTL, Query, QueryAnswer, Refusal, Reply, Request,
};
use raft_core::replica::Consistency;
use raft_core::types::{Level, LogIndex};

use super::store;
use crate::backend::Backend;
use crate::convert;
use crate::error::Error;
use crate::messages::{
    HeaderResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeRequest, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

/// etcd makes shorter leases this long.
const MIN_TTL_SECONDS: i64 = 2;
/// Longer leases get this time.
const MAX_TTL_SECONDS: i64 = MAX_TTL.as_secs().cast_signed();
/// etcd refuses longer leases.
const MAX_REQUESTED_TTL: i64 = 9_000_000_000;
/// This bit separates random ids from those that the store generates.
const ABOVE_GENERATED: u64 = 1 << 62;
/// The maximum number of leases that one query lists.
const LEASES_PER_PAGE: u32 = 1 << 12;

/// Creates a lease. The response has the time that it really got.
pub async fn lease_grant(
    backend: &impl Backend,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Error> {
    if request.ttl > MAX_REQUESTED_TTL {
        return Err(Error::TTL_TOO_LARGE);
    }
    let ttl = request.ttl.clamp(MIN_TTL_SECONDS, MAX_TTL_SECONDS);
    // CoreDNS takes the lower bits of the id for a time, and those of a generated id are a small number.
    let id =
        if request.id == 0 { (backend.random() >> 1 | ABOVE_GENERATED).cast_signed() } else { request.id };
    let grant = Request::Grant { lease: Some(convert::lease(id)), ttl_ms: ttl.cast_unsigned() * 1000 };
    let (_, revision) = store::answer(backend, grant, Consistency::Linearizable).await?;
    Ok(LeaseGrantResponse { header: backend.origin().header(revision), id, ttl })
}

/// Revokes a lease, and deletes its keys.
pub async fn lease_revoke(
    backend: &impl Backend,
    request: LeaseRevokeRequest,
) -> Result<HeaderResponse, Error> {
    let revoke = Request::Revoke { lease: convert::lease(request.id) };
    let (_, revision) = store::answer(backend, revoke, Consistency::Linearizable).await?;
    Ok(HeaderResponse { header: backend.origin().header(revision) })
}

/// Renews leases, with one log entry. Returns a result for each, in order. A lease that does not exist is no
/// error: its TTL is 0.
///
/// Below [`Level::STORE_REQUESTS`], this renews the leases sequentially.
pub async fn lease_keep_alive(
    backend: &impl Backend,
    ids: &[i64],
) -> Result<Vec<Result<LeaseKeepAliveResponse, Error>>, Error> {
    let leases = ids.iter().copied().map(convert::lease).collect();
    let (kept, revision) = if backend.level() >= Level::STORE_REQUESTS {
        let response = backend.execute(Request::KeepAll { leases }, Consistency::Linearizable).await?;
        let Reply::Kept(kept) = response.reply else { return Err(Error::unexpected(&response)) };
        (kept.into_iter().map(|kept| kept.map_err(Error::from)).collect(), response.revision)
    } else {
        Box::pin(keep_all_alive(backend, leases)).await?
    };
    let header = backend.origin().header(revision);
    let response = |(&id, kept): (&i64, Result<u64, Error>)| match kept {
        Err(error) if error != Error::LEASE_NOT_FOUND => Err(error),
        kept => Ok(LeaseKeepAliveResponse { header: header.clone(), id, ttl: kept.map_or(0, seconds) }),
    };
    Ok(ids.iter().zip(kept).map(response).collect())
}

async fn keep_all_alive(
    backend: &impl Backend,
    leases: Vec<LeaseId>,
) -> Result<(Vec<Result<u64, Error>>, LogIndex), Error> {
    // Read first, as etcd does: a lease must not seem alive at a revision after its end.
    let revision = store::revision(backend, Consistency::Stale).await?;
    let mut kept = Vec::new();
    for lease in leases {
        kept.push(match backend.commit(Command::Keep { lease }).await {
            Ok((Answer::Leased { ttl_ms, .. }, _)) => Ok(ttl_ms),
            Ok((Answer::Refused(refusal @ (Refusal::NoSuchLease(_) | Refusal::LeaseOfOthers(_))), _)) => {
                Err(refusal.into())
            }
            Ok(other) => return Err(Error::unexpected(&other)),
            Err(error) => Err(error),
        });
    }
    Ok((kept, revision))
}

/// Rounds up, because 0 would mean that the lease has ended.
fn seconds(ttl_ms: u64) -> i64 {
    ttl_ms.div_ceil(1000).cast_signed()
}

/// Returns how long a lease still lasts by this member's clock. A lease that does not exist is no error: its
/// time is -1.
pub async fn lease_time_to_live(
    backend: &impl Backend,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Error> {
    let LeaseTimeToLiveRequest { id, keys } = request;
    let lease = convert::lease(id);
    let (found, revision) = leases(backend, LeaseId(lease.0.saturating_sub(1)), 1, keys).await?;
    let header = backend.origin().header(revision);
    Ok(match found.into_iter().find(|found| found.lease == lease) {
        Some(LeaseInfo { ttl_ms, remaining_ms, keys, .. }) => {
            let ttl = (remaining_ms / 1000).cast_signed();
            LeaseTimeToLiveResponse { header, id, ttl, granted_ttl: seconds(ttl_ms), keys }
        }
        None => LeaseTimeToLiveResponse { header, id, ttl: -1, granted_ttl: 0, keys: Vec::new() },
    })
}

/// Lists all leases.
pub async fn lease_leases(backend: &impl Backend) -> Result<LeaseLeasesResponse, Error> {
    let mut all: Vec<LeaseStatus> = Vec::new();
    loop {
        let after = convert::lease(all.last().map_or(0, |last| last.id));
        let (part, revision) = leases(backend, after, LEASES_PER_PAGE, false).await?;
        all.extend(part.iter().map(|found| LeaseStatus { id: found.lease.0.cast_signed() }));
        if part.len() < LEASES_PER_PAGE as usize {
            return Ok(LeaseLeasesResponse { header: backend.origin().header(revision), leases: all });
        }
    }
}

async fn leases(
    backend: &impl Backend,
    after: LeaseId,
    limit: u32,
    keys: bool,
) -> Result<(Vec<LeaseInfo>, LogIndex), Error> {
    match store::query(backend, Query::Leases { after, limit, keys }, Consistency::Linearizable).await? {
        (QueryAnswer::Leases(leases), revision) => Ok((leases, revision)),
        other => Err(Error::unexpected(&other)),
    }
}
