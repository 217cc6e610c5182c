//! `Put` and `DeleteRange`.

use raft_core::kv::{Answer, Attach, Command, Key, Operation, OperationResult, Set, Transaction, Value};
use raft_core::replica::Consistency;
use raft_core::types::{Level, LogIndex};

use super::{store, validation};
use crate::backend::Backend;
use crate::convert;
use crate::error::Error;
use crate::messages::{DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, ResponseHeader};

/// Sets a key.
pub async fn put(backend: &impl Backend, request: PutRequest) -> Result<PutResponse, Error> {
    validation::put(&request)?;
    // Below this level, the store would not count the key's versions.
    let Some(key) = plain_key(&request).filter(|_| backend.level() >= Level::TRANSACTIONS) else {
        let (result, revision) = Box::pin(run(backend, set(&request))).await?;
        return put_response(result, backend.origin().header(revision));
    };
    // The store keeps this command as the item, so the value is copied only once.
    match backend.commit(Command::Set { key, value: Value::Bytes(request.value) }).await? {
        (Answer::Written(_), index) => {
            Ok(PutResponse { header: backend.origin().header(index), prev_kv: None })
        }
        other => Err(Error::unexpected(&other)),
    }
}

/// Deletes keys.
pub async fn delete_range(
    backend: &impl Backend,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Error> {
    validation::key(&request.key)?;
    let (result, revision) = run(backend, delete(&request)).await?;
    delete_response(result, backend.origin().header(revision))
}

/// Returns the key of a request that needs no transaction.
fn plain_key(request: &PutRequest) -> Option<Key> {
    if request.lease != 0 || request.prev_kv || request.ignore_value || request.ignore_lease {
        return None;
    }
    Key::new(str::from_utf8(&request.key).ok()?).ok()
}

async fn run(backend: &impl Backend, operation: Operation) -> Result<(OperationResult, LogIndex), Error> {
    let transaction = Transaction::new(Vec::new(), vec![operation], Vec::new());
    let (mut transacted, revision) = store::transact(backend, transaction, Consistency::Linearizable).await?;
    Ok((transacted.results.pop().ok_or_else(|| Error::unexpected(&transacted))?, revision))
}

pub(super) fn set(request: &PutRequest) -> Operation {
    let lease = match request.lease {
        _ if request.ignore_lease => Attach::Same,
        0 => Attach::Nothing,
        id => Attach::Lease(convert::lease(id)),
    };
    let value = (!request.ignore_value).then(|| Value::Bytes(request.value.clone()));
    Operation::Set(Set { key: request.key.clone(), value, lease, previous: request.prev_kv })
}

pub(super) fn delete(request: &DeleteRangeRequest) -> Operation {
    Operation::Delete { keys: convert::keys(&request.key, &request.range_end), previous: request.prev_kv }
}

pub(super) fn put_response(
    result: OperationResult,
    header: Option<ResponseHeader>,
) -> Result<PutResponse, Error> {
    let OperationResult::Set { previous, .. } = result else { return Err(Error::unexpected(&result)) };
    Ok(PutResponse { header, prev_kv: previous.map(convert::key_value) })
}

pub(super) fn delete_response(
    result: OperationResult,
    header: Option<ResponseHeader>,
) -> Result<DeleteRangeResponse, Error> {
    let OperationResult::Deleted { count, previous } = result else { return Err(Error::unexpected(&result)) };
    let prev_kvs = previous.into_iter().map(convert::key_value).collect();
    Ok(DeleteRangeResponse { header, deleted: count.cast_signed(), prev_kvs })
}
