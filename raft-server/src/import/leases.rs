//! Copies leases with their ids, and keeps each copy alive until etcd says that the lease has ended. While
//! etcd does not respond, the copies stay: a lease may last longer than its TTL, but never shorter.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raft_node::core::kv::MAX_TTL;
use tokio::time::{Instant, sleep};

use super::run::ImportError;
use super::source::Source;
use super::target::Target;

/// The maximum number of concurrent lease requests.
const MAX_CONCURRENT_REQUESTS: usize = 64;
/// How often to check for leases that need renewal.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

struct CopiedLease {
    time: Duration,
    renewed_at: Instant,
}

/// The leases that were copied to the cluster.
pub(super) struct LeaseCopier<'a> {
    source: &'a Source,
    target: &'a Target<'a>,
    /// Whether to copy leases without keys, too.
    wants_all: bool,
    copied: RefCell<BTreeMap<i64, CopiedLease>>,
    /// Copies that have expired, with their keys, because the import could not reach the cluster.
    lost: RefCell<BTreeSet<i64>>,
}

impl<'a> LeaseCopier<'a> {
    pub(super) fn new(source: &'a Source, target: &'a Target<'a>, wants_all: bool) -> LeaseCopier<'a> {
        LeaseCopier { source, target, wants_all, copied: RefCell::default(), lost: RefCell::default() }
    }

    pub(super) fn count(&self) -> usize {
        self.copied.borrow().len()
    }

    pub(super) fn contains(&self, id: i64) -> bool {
        self.copied.borrow().contains_key(&id)
    }

    pub(super) fn has_lost(&self) -> bool {
        !self.lost.borrow().is_empty()
    }

    pub(super) fn take_lost(&self) -> BTreeSet<i64> {
        self.lost.take()
    }

    /// Copies those of these leases that the cluster lacks and etcd still has.
    pub(super) async fn copy(&self, ids: impl Iterator<Item = i64>) -> Result<(), ImportError> {
        let missing = ids.filter(|id| !self.contains(*id)).collect();
        each(missing, async |id| {
            if let Some(time) = self.source.granted_ttl(id).await? {
                let copied = CopiedLease { time: time.min(MAX_TTL), renewed_at: Instant::now() };
                self.target.grant(id, copied.time).await?;
                self.copied.borrow_mut().insert(id, copied);
            }
            Ok(())
        })
        .await
    }

    /// Copies etcd's new leases, and revokes those that have ended there. Otherwise a client could keep a
    /// lease after the switch although it has lost its keys.
    pub(super) async fn compare(&self) -> Result<(), ImportError> {
        let listed: BTreeSet<i64> = match self.source.leases().await {
            // A user with a prefix may not list them.
            Err(ImportError::Refused(_)) if !self.wants_all => BTreeSet::new(),
            listed => listed?.into_iter().collect(),
        };
        if self.wants_all {
            self.copy(listed.range(1..).copied()).await?;
        }
        let unlisted = self.copied.borrow().keys().copied().filter(|id| !listed.contains(id)).collect();
        each(unlisted, async |id| {
            // The list comes from one member, which may be behind.
            if self.source.granted_ttl(id).await?.is_none() {
                self.target.revoke(id).await?;
                self.copied.borrow_mut().remove(&id);
                self.lost.borrow_mut().remove(&id);
            }
            Ok(())
        })
        .await
    }

    /// Renews each lease after a quarter of its TTL.
    pub(super) async fn keep_alive(&self) -> ! {
        loop {
            sleep(RENEWAL_CHECK_INTERVAL).await;
            // The next round tries again.
            let _ = self.keep(|copied| copied.renewed_at.elapsed() >= copied.time / 4).await;
        }
    }

    /// Renews all leases.
    pub(super) async fn keep_all(&self) -> Result<(), ImportError> {
        self.keep(|_| true).await
    }

    async fn keep(&self, is_due: impl Fn(&CopiedLease) -> bool) -> Result<(), ImportError> {
        let due =
            self.copied.borrow().iter().filter(|(_, copied)| is_due(copied)).map(|(id, _)| *id).collect();
        each(due, async |id| {
            let began = Instant::now();
            if self.target.keep(id).await? {
                self.copied.borrow_mut().entry(id).and_modify(|copied| copied.renewed_at = began);
            } else if self.copied.borrow_mut().remove(&id).is_some() {
                self.lost.borrow_mut().insert(id);
            }
            Ok(())
        })
        .await
    }
}

/// Does something for each lease, for several at a time. Stops at the first error.
async fn each(
    ids: BTreeSet<i64>,
    work: impl AsyncFn(i64) -> Result<(), ImportError>,
) -> Result<(), ImportError> {
    stream::iter(ids).map(|id| work(id)).buffer_unordered(MAX_CONCURRENT_REQUESTS).try_collect().await
}
