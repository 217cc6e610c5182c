//! Finds the keys of locks, semaphores and elections without visiting all leases.
//!
//! Locks are a convention among clients: each contender writes the key `NAME/LEASE_ID`, and attaches it to
//! that lease. A store may have millions of other leases, one for each key with a TTL. So it keeps an index
//! of the keys that follow this convention. The index is derived from the keys, and is in no snapshot.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;

use super::keys::KeyValue;
use super::lease::LeaseId;
use super::store::Store;

/// The leases that the last part of a contender's key can name. Our clients write the lease in decimal, and
/// etcd's in signed hexadecimal.
fn leases_named_by(id: &str) -> [Option<u64>; 2] {
    [id.parse().ok(), i64::from_str_radix(id, 16).ok().map(i64::cast_unsigned)]
}

/// Returns the name of the lock for which a key with this lease contends, if it does.
#[must_use]
pub fn lock_name(key: &[u8], lease: LeaseId) -> Option<&str> {
    let (name, id) = str::from_utf8(key).ok()?.rsplit_once('/')?;
    leases_named_by(id).contains(&Some(lease.0)).then_some(name)
}

/// Whether a key is in the queue of a lock.
#[derive(Debug, PartialEq, Eq)]
pub enum Contention {
    /// It is, because it has the lease that its name gives.
    Attached(LeaseId),
    /// It is if one of these leases exists. Overwriting a key detaches it. Its owner may not notice, and
    /// relies on the lock while the lease exists. The list is empty for any other key.
    IfLeaseExists(Vec<LeaseId>),
}

impl Contention {
    /// Classifies a key for the lock whose keys begin with `prefix`. Python's `_is_contender` must agree.
    #[must_use]
    pub fn of(row: &KeyValue, prefix: &str) -> Contention {
        let id = row.key.strip_prefix(prefix.as_bytes()).unwrap_or_default();
        let named = leases_named_by(str::from_utf8(id).unwrap_or_default());
        if let Some(lease) = row.lease
            && named.contains(&Some(lease.0))
        {
            return Contention::Attached(lease);
        }
        let was_overwritten = row.version > 1;
        let former = named.into_iter().flatten().filter(|lease| was_overwritten && lease.cast_signed() > 0);
        Contention::IfLeaseExists(former.map(LeaseId).collect())
    }
}

/// The lock's name, the key and the lease of each contender. Names and keys share the memory of the stored
/// items.
///
/// The lease is part of an entry because one key can name two leases, in decimal and in hexadecimal. When the
/// key moves from one to the other, the store attaches it to the new lease before it detaches it from the
/// old one.
#[derive(Debug, Default)]
pub(super) struct LockKeys(BTreeSet<(Bytes, Bytes, LeaseId)>);

impl LockKeys {
    fn entry(lease: LeaseId, key: &Bytes) -> Option<(Bytes, Bytes, LeaseId)> {
        Some((key.slice(..lock_name(key, lease)?.len()), key.clone(), lease))
    }

    pub(super) fn attach(&mut self, lease: LeaseId, key: &Bytes) {
        if let Some(entry) = LockKeys::entry(lease, key) {
            // Unlike `insert`, this releases the memory of an overwritten item.
            self.0.replace(entry);
        }
    }

    pub(super) fn detach(&mut self, lease: LeaseId, key: &Bytes) {
        if let Some(entry) = LockKeys::entry(lease, key) {
            self.0.remove(&entry);
        }
    }
}

impl Store {
    /// The lock's name and the key of each contender, for the locks whose names begin with a prefix. They are
    /// ordered by name.
    pub fn lock_keys<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        let first = (Bytes::copy_from_slice(prefix.as_bytes()), Bytes::new(), LeaseId(0));
        self.leases.lock_keys.0.range(first..).map_while(move |(name, key, _)| {
            Some((str::from_utf8(name).ok().filter(|name| name.starts_with(prefix))?, key))
        })
    }

    /// The keys of a lease, in order. Unlike a query, this copies none of them.
    pub fn lease_keys(&self, lease: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.leases.keys_of(lease)
    }
}
