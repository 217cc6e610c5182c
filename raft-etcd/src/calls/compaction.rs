//! `Compact` and `HashKV`.

use raft_core::kv::{Reply, Request};
use raft_core::replica::Consistency;
use raft_core::types::LogIndex;

use crate::backend::Backend;
use crate::convert;
use crate::error::Error;
use crate::header::FIRST;
use crate::messages::{CompactionRequest, HashKvRequest, HashKvResponse, HeaderResponse};

/// Makes all members refuse reads and new watches below a revision.
pub async fn compact(backend: &impl Backend, request: CompactionRequest) -> Result<HeaderResponse, Error> {
    let revision = LogIndex(u64::try_from(request.revision).map_err(|_| Error::COMPACTED)?);
    let response = backend.execute(Request::Compact { revision }, Consistency::Linearizable).await?;
    match response.reply {
        Reply::Done => {}
        // Nothing is below the revision of a new store, which clients see as 1.
        Reply::Future if revision == FIRST => {}
        Reply::Compacted { oldest: LogIndex::ZERO } => {}
        Reply::Future => return Err(Error::FUTURE),
        Reply::Compacted { .. } => return Err(Error::COMPACTED),
        other => return Err(Error::unexpected(&other)),
    }
    Ok(HeaderResponse { header: backend.origin().header(response.revision) })
}

/// Returns this member's hash of all keys at a revision. Members compute the same, but not the same as etcd.
pub async fn hash_kv(backend: &impl Backend, request: HashKvRequest) -> Result<HashKvResponse, Error> {
    let revision = convert::revision(request.revision);
    let mut response = backend.execute(Request::Hash { revision }, Consistency::Stale).await?;
    if response.reply == Reply::Future && revision == Some(FIRST) {
        let first = Request::Hash { revision: Some(LogIndex::ZERO) };
        response = backend.execute(first, Consistency::Stale).await?;
    }
    match response.reply {
        Reply::Hash { hash, compacted } => Ok(HashKvResponse {
            header: backend.origin().header(response.revision),
            hash: (hash ^ (hash >> 32)) as u32,
            compact_revision: if compacted == LogIndex::ZERO { -1 } else { compacted.0.cast_signed() },
            hash_revision: revision.unwrap_or(response.revision).max(FIRST).0.cast_signed(),
        }),
        Reply::Future => Err(Error::FUTURE),
        Reply::Compacted { .. } => Err(Error::COMPACTED),
        other => Err(Error::unexpected(&other)),
    }
}
