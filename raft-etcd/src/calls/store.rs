//! Sends requests to the store, at any cluster version, and returns its revision.

use raft_core::kv::{
    Answer, Attach, Command, Operation, OperationResult, Query, QueryAnswer, Reply, Request, Response, Set,
    Transaction, TransactionResult,
};
use raft_core::replica::Consistency;
use raft_core::types::{Level, LogIndex};

use crate::backend::Backend;
use crate::error::Error;

/// Returns the store's revision.
pub async fn revision(backend: &impl Backend, consistency: Consistency) -> Result<LogIndex, Error> {
    let (_, revision) = query(backend, Query::revision(), consistency).await?;
    Ok(revision)
}

/// Returns the response to a query, and the store's revision.
pub(super) async fn query(
    backend: &impl Backend,
    query: Query,
    consistency: Consistency,
) -> Result<(QueryAnswer, LogIndex), Error> {
    match backend.execute(Request::Query(query), consistency).await? {
        Response { revision, reply: Reply::Found(answer) } => Ok((answer, revision)),
        other => Err(Error::unexpected(&other)),
    }
}

/// Runs a transaction. Returns its results, and the store's revision after it.
pub(super) async fn transact(
    backend: &impl Backend,
    transaction: Transaction,
    consistency: Consistency,
) -> Result<(TransactionResult, LogIndex), Error> {
    match answer(backend, Request::Transact(transaction), consistency).await? {
        (Answer::Transacted(transacted), revision) => Ok((transacted, revision)),
        other => Err(Error::unexpected(&other)),
    }
}

/// Executes a transaction, a grant or a revocation. Returns its response, and the store's revision after it.
pub(super) async fn answer(
    backend: &impl Backend,
    request: Request,
    consistency: Consistency,
) -> Result<(Answer, LogIndex), Error> {
    let has_level = backend.level() >= Level::STORE_REQUESTS || request.is_read();
    let older = match request {
        Request::Transact(transaction) if !has_level && !keeps_lease(&transaction) => {
            Command::Transact(transaction)
        }
        Request::Grant { lease, ttl_ms } if !has_level => Command::Grant { lease, ttl_ms },
        Request::Revoke { lease } if !has_level => Command::Revoke { lease },
        request => {
            return match backend.execute(request, consistency).await? {
                Response { reply: Reply::Answer(Answer::Refused(refusal)), .. } => Err(refusal.into()),
                Response { revision, reply: Reply::Answer(answer) } => Ok((answer, revision)),
                other => Err(Error::unexpected(&other)),
            };
        }
    };
    Box::pin(commit_older(backend, older)).await
}

/// Whether a transaction has `ignore_lease`. The older command would create a missing key instead of failing.
fn keeps_lease(transaction: &Transaction) -> bool {
    transaction
        .operations()
        .any(|operation| matches!(operation, Operation::Set(Set { lease: Attach::Same, .. })))
}

/// Commits a command whose response lacks the store's revision.
async fn commit_older(backend: &impl Backend, command: Command) -> Result<(Answer, LogIndex), Error> {
    let (answer, index) = backend.commit(command).await?;
    let has_changed = match &answer {
        Answer::Refused(refusal) => return Err(refusal.clone().into()),
        Answer::Transacted(transacted) => transacted.results.iter().any(is_change),
        Answer::Ended { keys } => *keys > 0,
        _ => false,
    };
    if has_changed {
        return Ok((answer, index));
    }
    // The store may never reach this index, and would refuse to be read at it. Once the store is beyond it,
    // the index stands for the state that the command saw.
    let current = revision(backend, Consistency::Linearizable).await.map_err(after_write)?;
    Ok((answer, index.min(current)))
}

/// Whether an operation has changed a key.
pub(super) fn is_change(result: &OperationResult) -> bool {
    matches!(result, OperationResult::Set { .. } | OperationResult::Deleted { count: 1.., .. })
}

/// Replaces the error of a read that follows a write. The caller must not conclude that nothing happened.
pub(super) fn after_write(_: Error) -> Error {
    Error::TIMEOUT
}
