//! `client export`: prints keys as a JSON array, with one record per line.

use std::collections::HashMap;
use std::io::IsTerminal as _;

use raft_node::rows::push_key;
use raft_node::store::{self, LeaseId, Range, Store};
use raft_node::value::{BytesAs, push_json};

use super::selection::Pages;
use super::stdio::write_stdout;
use super::value_type::resembles_bytes;
use crate::failure::Failure;
use crate::progress::Progress;

/// So many leases are read individually. Listing all of them is slow if the store has far more.
const MAX_SINGLE_READS: usize = 16;

/// Exports the keys with a prefix, all at one revision. After a failure, the array is not closed, so `import`
/// rejects it.
pub(super) async fn run(store: &Store, prefix: &str) -> Result<(), Failure> {
    let mut pages = Pages::consistent(Range::new(store::prefix(prefix)));
    let mut progress = (!std::io::stdout().is_terminal()).then(Progress::new);
    let mut leases = LeaseCache::default();
    let mut count = 0_u64;
    let mut json = b"[".to_vec();
    while let Some(page) = pages.next(store).await? {
        for item in page.items {
            let mut ttl = String::new();
            if let Some(lease) = item.lease {
                // Otherwise the key has expired since that revision.
                let Some(ms) = leases.remaining_ms(store, lease).await? else { continue };
                // The ID is a string, because many tools round large numbers.
                ttl = format!(r#","ttl_ms":{},"lease":"{}""#, ms.max(1), lease.0);
            }
            json.extend_from_slice(if count == 0 { b"\n{" } else { b",\n{" });
            push_key(&mut json, &item.key);
            json.extend_from_slice(b",\"value\":");
            item.value.iter().for_each(|value| push_json(&mut json, value, BytesAs::Base64));
            if item.value.as_ref().is_some_and(resembles_bytes) {
                json.extend_from_slice(br#","type":"json""#);
            }
            json.extend(ttl.bytes().chain(*b"}"));
            count += 1;
            progress.iter_mut().for_each(|progress| progress.show(format_args!("exported {count} keys")));
        }
        if !page.more {
            json.extend_from_slice(b"\n]\n");
        }
        write_stdout(&json).map_err(|error| Failure::cannot_write("the export", &error))?;
        json.clear();
    }
    Ok(())
}

/// Looks up the leases of many keys, without a request for each.
#[derive(Debug, Default)]
struct LeaseCache {
    remaining_ms: HashMap<u64, Option<u64>>,
    has_listed: bool,
}

impl LeaseCache {
    /// Returns `None` if the lease has ended.
    async fn remaining_ms(&mut self, store: &Store, lease: LeaseId) -> Result<Option<u64>, Failure> {
        let known = &mut self.remaining_ms;
        if !self.has_listed && !known.contains_key(&lease.0) {
            if known.len() < MAX_SINGLE_READS {
                known.insert(lease.0, store.lease_info(lease).await?.map(|info| info.remaining_ms));
            } else {
                let all = store.list_leases().await?;
                known.extend(all.iter().map(|info| (info.lease.0, Some(info.remaining_ms))));
                self.has_listed = true;
            }
        }
        Ok(known.get(&lease.0).copied().flatten())
    }
}
