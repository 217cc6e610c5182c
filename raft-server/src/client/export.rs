//! `client export`: prints keys as a JSON array, with one record per line.

use std::io::IsTerminal as _;

use raft_node::rows::push_key;
use raft_node::store::{self, Range, Store};
use raft_node::value::{BytesAs, push_json};

use super::lease_cache::LeaseCache;
use super::selection::Pages;
use super::stdio::write_stdout;
use crate::failure::Failure;
use crate::progress::Progress;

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
                let Some(times) = leases.get(store, lease).await? else { continue };
                // `import` takes less than the full TTL as a reason to keep the key's lease.
                let ms = times.remaining_ms.min(times.ttl_ms.saturating_sub(1)).max(1);
                ttl = format!(",\"ttl_ms\":{ms}");
            }
            json.extend_from_slice(if count == 0 { b"\n{" } else { b",\n{" });
            push_key(&mut json, &item.key);
            json.extend_from_slice(b",\"value\":");
            item.value.iter().for_each(|value| push_json(&mut json, value, BytesAs::Base64));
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
