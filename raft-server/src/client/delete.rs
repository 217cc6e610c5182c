//! `client delete`.

use std::collections::HashSet;

use raft_common::api::rows::push_key;
use raft_node::FailureCode;
use raft_node::store::{self, IntoKeys, Op, OperationResult, Range, Revision, Store, Txn};
use serde_json::json;

use super::args::{DeleteArgs, OutputFormat, RevisionArg};
use super::format;
use super::read::{explain_wildcard, read_keys};
use super::selection::{Selection, decode_key, not_found};
use super::stdio::{fail_with_json, print};
use crate::failure::{Failure, print_notice};
use crate::progress::Progress;

/// The size of a batch, if one request cannot delete all keys.
const BATCH_KEYS: u32 = 20_000;
/// How many keys one request names. Even the longest fit in its default size limit.
const NAMED_KEYS: usize = 256;

/// Deletes the selected keys.
pub(super) async fn run(store: &Store, args: DeleteArgs, output: OutputFormat) -> Result<(), Failure> {
    let DeleteArgs { keys, more_keys, dry_run } = args;
    if dry_run {
        return preview(store, keys.selection()?, output).await;
    }
    if !more_keys.is_empty() {
        let decode = |key: String| if keys.base64 { decode_key(&key) } else { Ok(key.into_bytes()) };
        let all: Result<_, _> = keys.key.into_iter().chain(more_keys).map(decode).collect();
        return delete_several(store, all?, output).await;
    }
    match keys.selection()? {
        Selection::Key(key) => {
            let store::Deleted { deleted, revision } = store.delete(&key).await?;
            let json = json!({ "success": true, "key": key, "deleted": deleted, "revision": revision.0 });
            match deleted {
                true => print(&format::either(output, format!("deleted, revision {revision}"), json)),
                false => fail_with_json(output, json, not_found(key)),
            }
        }
        Selection::Binary(key) => {
            let deleted = delete(store, [&key[..]]).await?;
            match deleted.count() {
                0 => Err(not_found(key)),
                count => print(&format::deleted(&key, count, deleted.revision.0, output)),
            }
        }
        Selection::Prefix(prefix) => delete_prefix(store, &prefix, output).await,
    }
}

/// Prints the keys that would be deleted as `keys` does, and their number on stderr.
async fn preview(store: &Store, selection: Selection, output: OutputFormat) -> Result<(), Failure> {
    let Selection::Prefix(prefix) = selection else {
        return Err(Failure::usage("--dry-run needs --prefix or --all: to check a single key, use get"));
    };
    let keys = read_keys(store, &prefix, RevisionArg { revision: None }, None).await?;
    let printed = print(&format::keys(&keys, output));
    print_notice(format!("would delete {}", format::key_count(keys.len() as u64)));
    printed
}

/// Deletes keys atomically. As with one key, it is a failure if one does not exist.
async fn delete_several(store: &Store, mut keys: Vec<Vec<u8>>, output: OutputFormat) -> Result<(), Failure> {
    let mut seen = HashSet::new();
    keys.retain(|key| seen.insert(key.clone()));
    let deleted = delete(store, keys.iter().map(Vec::as_slice)).await?;
    let count = deleted.count();
    let revision = deleted.revision.0;
    let json = json!({ "success": true, "deleted": count > 0, "count": count, "revision": revision });
    let printed = print(&format::either(output, format!("count {count}, revision {revision}"), json));
    let mut missing = keys.iter().zip(&deleted.counts).filter(|(_, count)| **count == 0);
    // A closed stdout must not turn the exit code into 0.
    let Some((first, _)) = missing.next() else { return printed };
    match missing.count() {
        0 => Err(not_found(first)),
        others => Err(not_found(first).with_note(format!("{} keys in all were not found", 1 + others))),
    }
}

async fn delete_prefix(store: &Store, prefix: &str, output: OutputFormat) -> Result<(), Failure> {
    let mut total = Total::default();
    let result = delete_in_batches(store, prefix, &mut total).await;
    let count = total.count;
    match (result, total.first_revision) {
        (Ok(last), Some(first)) if first != last => {
            print(&format_batches(prefix, count, first, last, output))
        }
        (Ok(revision), _) => {
            if count == 0 {
                explain_wildcard(prefix);
            }
            print(&format::deleted(prefix.as_bytes(), count, revision.0, output))
        }
        (Err(failure), None) => Err(failure.into()),
        (Err(failure), Some(first)) => Err(Failure::from(failure).with_note(format!(
            "{count} keys were deleted before, from revision {first} on: run the command again"
        ))),
    }
}

/// Formats the result of a delete in batches. As after any other delete, the text ends with the revision
/// before which all keys still existed.
fn format_batches(
    prefix: &str,
    count: u64,
    first: Revision,
    last: Revision,
    output: OutputFormat,
) -> Vec<u8> {
    let mut key = Vec::new();
    push_key(&mut key, prefix.as_bytes());
    let key = String::from_utf8_lossy(&key);
    let fields = format!(r#""deleted":true,"count":{count},"revision":{last},"first_revision":{first}"#);
    let text = format!("count {count}, revision {last}, first revision {first}");
    format::either(output, text, format!(r#"{{"success":true,{key},{fields}}}"#))
}

/// What the batches so far have deleted.
#[derive(Debug, Default)]
struct Total {
    count: u64,
    /// The revision of the first batch that deleted a key.
    first_revision: Option<Revision>,
}

impl Total {
    fn add(&mut self, batch: &Deleted) {
        self.count += batch.count();
        if self.count > 0 {
            self.first_revision.get_or_insert(batch.revision);
        }
    }
}

/// Deletes batches until one request can delete the rest. Returns the revision of that one.
async fn delete_in_batches(
    store: &Store,
    prefix: &str,
    total: &mut Total,
) -> Result<Revision, raft_node::Failure> {
    let store = &store.with_consistency(store::Consistency::Linearizable);
    let mut progress = Progress::new();
    loop {
        let refusal = match delete(store, [store::prefix(prefix)]).await {
            Ok(rest) => {
                total.add(&rest);
                return Ok(rest.revision);
            }
            Err(failure) if failure.code == FailureCode::TooLarge => failure,
            Err(failure) => return Err(failure),
        };
        let batch = store.range(Range::new(store::prefix(prefix)).keys_only().limit(BATCH_KEYS)).await?.items;
        let end = &batch.last().ok_or(refusal)?.key;
        // The bounds of a range must be UTF-8.
        if str::from_utf8(end).is_ok() {
            total.add(&delete(store, [prefix.as_bytes()..&end[..]]).await?);
        } else {
            for items in batch.chunks(NAMED_KEYS) {
                total.add(&delete(store, items.iter().map(|item| &item.key)).await?);
            }
        }
        progress.show(format_args!("deleted {} keys", total.count));
    }
}

/// The result of one request.
struct Deleted {
    /// The number of deleted keys, for each key or range of the request.
    counts: Vec<u64>,
    revision: Revision,
}

impl Deleted {
    fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// Deletes keys atomically.
async fn delete(
    store: &Store,
    keys: impl IntoIterator<Item: IntoKeys>,
) -> Result<Deleted, raft_node::Failure> {
    let response = store.txn(keys.into_iter().map(Op::delete).fold(Txn::new(), Txn::then)).await?;
    let count = |result: &OperationResult| match result {
        OperationResult::Deleted { count, .. } => *count,
        _ => 0,
    };
    Ok(Deleted { counts: response.results.iter().map(count).collect(), revision: response.revision })
}
