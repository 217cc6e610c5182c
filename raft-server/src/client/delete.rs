//! `client delete`.

use raft_node::FailureCode;
use raft_node::store::{self, IntoKeys, Op, OperationResult, Range, Revision, Store, Txn};
use serde_json::json;

use super::args::OutputFormat;
use super::format;
use super::read::explain_wildcard;
use super::selection::{Selection, not_found};
use super::stdio::{fail_with_json, print};
use crate::failure::Failure;
use crate::progress::Progress;

/// The size of a batch, if one request cannot delete all keys.
const BATCH_KEYS: u32 = 20_000;
/// How many keys one request names. Even the longest fit in its default size limit.
const NAMED_KEYS: usize = 256;

/// Deletes the selected keys.
pub(super) async fn run(store: &Store, keys: Selection, output: OutputFormat) -> Result<(), Failure> {
    match keys {
        Selection::Key(key) => {
            let store::Deleted { deleted, revision } = store.delete(&key).await?;
            let json = json!({ "success": true, "key": key, "deleted": deleted, "revision": revision.0 });
            match deleted {
                true => print(&format::either(output, format!("deleted, revision {revision}"), json)),
                false => fail_with_json(output, json, not_found(key)),
            }
        }
        Selection::Binary(key) => match delete(store, [&key[..]]).await? {
            (0, _) => Err(not_found(key)),
            (count, revision) => print(&format::deleted(&key, count, revision.0, output)),
        },
        Selection::Prefix(prefix) => {
            let mut count = 0;
            match delete_prefix(store, &prefix, &mut count).await {
                Ok(revision) => {
                    if count == 0 {
                        explain_wildcard(&prefix);
                    }
                    print(&format::deleted(prefix.as_bytes(), count, revision.0, output))
                }
                Err(failure) if count == 0 => Err(failure.into()),
                Err(failure) => Err(Failure::from(failure)
                    .with_note(format!("{count} keys were deleted before: run the command again"))),
            }
        }
    }
}

/// Deletes batches until one request can delete the rest. Adds the deleted keys to `count`.
async fn delete_prefix(store: &Store, prefix: &str, count: &mut u64) -> Result<Revision, raft_node::Failure> {
    let store = &store.with_consistency(store::Consistency::Linearizable);
    let mut progress = Progress::new();
    loop {
        let refusal = match delete(store, [store::prefix(prefix)]).await {
            Ok((deleted, revision)) => {
                *count += deleted;
                return Ok(revision);
            }
            Err(failure) if failure.code == FailureCode::TooLarge => failure,
            Err(failure) => return Err(failure),
        };
        let batch = store.range(Range::new(store::prefix(prefix)).keys_only().limit(BATCH_KEYS)).await?.items;
        let end = &batch.last().ok_or(refusal)?.key;
        // The bounds of a range must be UTF-8.
        if str::from_utf8(end).is_ok() {
            *count += delete(store, [prefix.as_bytes()..&end[..]]).await?.0;
        } else {
            for items in batch.chunks(NAMED_KEYS) {
                *count += delete(store, items.iter().map(|item| &item.key)).await?.0;
            }
        }
        progress.show(format_args!("deleted {count} keys"));
    }
}

/// Deletes keys atomically. Returns their number, and the revision.
async fn delete(
    store: &Store,
    keys: impl IntoIterator<Item: IntoKeys>,
) -> Result<(u64, Revision), raft_node::Failure> {
    let response = store.txn(keys.into_iter().map(Op::delete).fold(Txn::new(), Txn::then)).await?;
    let count = |result: &OperationResult| match result {
        OperationResult::Deleted { count, .. } => *count,
        _ => 0,
    };
    Ok((response.results.iter().map(count).sum(), response.revision))
}
