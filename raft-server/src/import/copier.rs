//! Makes the cluster's keys equal to etcd's, and keeps them so.
//!
//! etcd's locks and elections belong to the key that was created first. So the cluster gets the keys that
//! have leases in the order of their creation, each at a revision of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raft_core::kv::RevisionTarget;
use raft_core::types::ClusterId;
use raft_etcd::messages::{Event, EventType, KeyValue};
use tokio::time::{Instant, sleep};

use super::leases::LeaseCopier;
use super::pages::{self, KeySnapshot};
use super::source::{Source, Watch};
use super::target::{LEASE_LOST, Target, Write, shown};
use super::{Import, ImportError, Imported, Progress, limits};

/// The limits of one transaction: writes, and bytes of keys and values.
const MAX_BATCH_WRITES: usize = 1000;
const MAX_BATCH_BYTES: usize = 512 << 10;
/// How often a copy begins before the import gives up, unless it follows.
const MAX_COPY_ATTEMPTS: usize = 3;
/// How long the import waits for changes, or after a failure, before it does other work.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often it compares the leases.
const LEASE_COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

/// What the cluster has of a key, in etcd's revisions. The default stands for a key that may have any
/// value, or be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeyVersion {
    created: i64,
    changed: i64,
    lease: i64,
    /// The size of key and value.
    bytes: usize,
}

impl KeyVersion {
    fn of(item: &KeyValue) -> KeyVersion {
        KeyVersion {
            created: item.create_revision,
            changed: item.mod_revision,
            lease: item.lease,
            bytes: pages::size(item),
        }
    }
}

/// All keys that the cluster may have.
type KeyIndex = BTreeMap<Bytes, KeyVersion>;

pub(super) struct Copier<'a> {
    import: &'a Import,
    source: &'a Source,
    target: &'a Target<'a>,
    leases: &'a LeaseCopier<'a>,
    report: &'a dyn Fn(Progress),
    known: KeyIndex,
    /// How many of the cluster's keys the first copy has deleted.
    deleted: usize,
    etcd_id: u64,
    /// The cluster has all of etcd's changes up to this revision.
    revision: i64,
    /// Whether the cluster had no keys, and gets all of etcd's.
    is_migration: bool,
    /// Whether only a comparison of all keys can bring the cluster up to date.
    needs_full_sync: bool,
    leases_compared: Instant,
}

impl<'a> Copier<'a> {
    /// Checks the cluster, and makes the first copy.
    pub(super) async fn begin(
        import: &'a Import,
        source: &'a Source,
        target: &'a Target<'a>,
        leases: &'a LeaseCopier<'a>,
        report: &'a dyn Fn(Progress),
    ) -> Result<Copier<'a>, ImportError> {
        let etcd_id = source.position().await?.cluster_id;
        let limit = if import.replace { usize::MAX } else { 1 };
        let existing = target.client.binary_keys(&import.prefix, limit).await?;
        let status = target.client.status().await?;
        let own_id = status.cluster_id.and_then(|id| u128::from_str_radix(&id, 16).ok());
        if own_id.is_some_and(|id| raft_etcd::cluster_id(ClusterId(id)) == etcd_id) {
            return Err(ImportError::Refused("--from-etcd and --endpoints name the same cluster".to_owned()));
        }
        if let Some(key) = existing.first().filter(|_| !import.replace) {
            return Err(ImportError::Refused(format!(
                "the cluster has keys already, such as {}: choose a --prefix that has none, or give \
                 --replace, which deletes those that etcd lacks",
                shown(key)
            )));
        }
        let mut copier = Copier {
            import,
            source,
            target,
            leases,
            report,
            is_migration: import.prefix.is_empty() && existing.is_empty(),
            known: existing.iter().map(|key| (key.clone(), KeyVersion::default())).collect(),
            deleted: 0,
            etcd_id,
            revision: 0,
            needs_full_sync: true,
            leases_compared: Instant::now(),
        };
        copier.copy_with_attempts().await?;
        copier.deleted = existing.iter().filter(|key| !copier.known.contains_key(*key)).count();
        Ok(copier)
    }

    pub(super) fn imported(&self) -> Imported {
        Imported {
            keys: self.known.len(),
            leases: self.leases.count(),
            deleted: self.deleted,
            revision: self.revision,
        }
    }

    /// Copies etcd's changes until `is_over` returns true.
    pub(super) async fn follow(&mut self, is_over: &dyn Fn() -> bool) -> Result<(), ImportError> {
        let mut watch = None;
        let mut waits = false;
        while !is_over() {
            match self.step(&mut watch).await {
                Ok(()) if waits => {
                    waits = false;
                    (self.report)(Progress::Continues);
                }
                Ok(()) => {}
                Err(ImportError::Overtaken(reason)) => self.require_full_sync(reason),
                Err(ImportError::Unavailable(reason)) => {
                    if !waits {
                        waits = true;
                        (self.report)(Progress::Waits(reason));
                    }
                    sleep(POLL_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Renews the leases, and checks that etcd has the same keys. After following, it first copies what is
    /// missing, and fails if etcd's keys still change.
    pub(super) async fn finish(&mut self, has_followed: bool) -> Result<Imported, ImportError> {
        self.check_source().await?;
        self.leases.compare().await?;
        self.leases.keep_all().await?;
        if self.needs_full_sync || self.leases.has_lost() {
            self.copy_with_attempts().await?;
        } else if has_followed {
            if !self.is_outdated().await? {
                return Ok(self.imported());
            }
            self.copy_with_attempts().await?;
        }
        if self.is_outdated().await? {
            if has_followed {
                return Err(ImportError::Unavailable(format!(
                    "etcd's keys have changed since revision {}, and the cluster lacks these changes: stop \
                     etcd's clients",
                    self.revision
                )));
            }
            (self.report)(Progress::Outdated);
        }
        Ok(self.imported())
    }

    async fn is_outdated(&self) -> Result<bool, ImportError> {
        let copied = self.known.iter().map(|(key, known)| (key, known.bytes));
        pages::has_changed(self.source, self.revision, copied).await
    }

    fn require_full_sync(&mut self, reason: &'static str) {
        self.needs_full_sync = true;
        (self.report)(Progress::Compares(reason));
    }

    /// Waits briefly for changes, and copies them. After an error, the next step opens a new watch.
    async fn step(&mut self, place: &mut Option<Watch>) -> Result<(), ImportError> {
        let watch = place.take();
        if self.needs_full_sync {
            return self.copy().await;
        }
        if self.leases.has_lost() {
            return Err(LEASE_LOST);
        }
        let mut watch = match watch {
            Some(watch) => watch,
            None => {
                self.check_source().await?;
                self.source.watch(self.revision).await?
            }
        };
        let Some(events) = watch.next(Instant::now() + POLL_INTERVAL).await? else {
            sleep(POLL_INTERVAL).await;
            return Ok(());
        };
        if let Some(last) = events.last().and_then(|event| event.kv.as_ref()).map(|item| item.mod_revision) {
            self.write(events.into_iter().filter_map(write_of).collect(), |_| {}).await?;
            self.revision = last;
            (self.report)(Progress::Followed(last));
        }
        if self.leases_compared.elapsed() >= LEASE_COMPARISON_INTERVAL {
            self.leases.compare().await?;
            self.leases_compared = Instant::now();
        }
        *place = Some(watch);
        Ok(())
    }

    /// Finds a member that is up to date, and checks that its revisions are those of the copy.
    async fn check_source(&self) -> Result<(), ImportError> {
        let position = self.source.position().await?;
        if position.cluster_id == self.etcd_id && position.revision >= self.revision {
            return Ok(());
        }
        Err(ImportError::Refused(format!(
            "etcd is now another cluster, or has gone back: the copy is of revision {}, and etcd is at {}. \
             To copy it as it is now, run the import again with --replace",
            self.revision, position.revision
        )))
    }

    async fn copy_with_attempts(&mut self) -> Result<(), ImportError> {
        for _ in 1..MAX_COPY_ATTEMPTS {
            match self.copy().await {
                Err(ImportError::Overtaken(reason)) => self.require_full_sync(reason),
                copied => return copied,
            }
        }
        self.copy().await
    }

    /// Reads all of etcd's keys, and writes those that differ.
    async fn copy(&mut self) -> Result<(), ImportError> {
        let report = self.report;
        self.check_source().await?;
        let KeySnapshot { revision, items } =
            pages::read_all(self.source, |done, of| report(Progress::Read { done, of })).await?;
        if self.revision == 0 {
            limits::check(self.target, &items, self.known.len()).await?;
            if self.import.bump_revision {
                // Clients must never see the revision decrease. The gap is for the writes that etcd accepts
                // until its clients have moved.
                let above = (revision as u64).saturating_add(RevisionTarget::GAP).min(RevisionTarget::MAX);
                self.target.bump_revision(above, self.is_migration).await?;
            }
        }
        self.leases.keep_all().await?;
        let lost = self.leases.take_lost();
        for known in self.known.values_mut().filter(|known| lost.contains(&known.lease)) {
            *known = KeyVersion::default();
        }
        let writes = differences(&self.known, items);
        let of = writes.len();
        self.write(writes, |done| report(Progress::Written { done, of })).await?;
        self.leases.compare().await?;
        self.revision = revision;
        self.needs_full_sync = false;
        Ok(())
    }

    /// Applies writes in order. `report` gets the number of those that are done.
    async fn write(&mut self, mut writes: Vec<Write>, report: impl Fn(usize)) -> Result<(), ImportError> {
        let leases = writes.iter().filter_map(|write| match write {
            Write::Put(item) => Some(item.lease),
            Write::Delete(_) => None,
        });
        self.leases.copy(leases).await?;
        for write in &mut writes {
            // etcd has ended the lease meanwhile, and the key with it.
            if matches!(write, Write::Put(item) if item.lease != 0 && !self.leases.contains(item.lease)) {
                *write = Write::Delete(write.key().clone());
            }
        }
        if self.leases.has_lost() {
            return Err(LEASE_LOST);
        }
        let mut done = 0;
        while done < writes.len() {
            let batch = first_batch(&self.known, &writes[done..]);
            self.known.extend(batch.iter().map(|write| (write.key().clone(), KeyVersion::default())));
            self.target.write(batch).await?;
            for write in batch {
                match write {
                    Write::Put(item) => self.known.insert(item.key.clone(), KeyVersion::of(item)),
                    Write::Delete(key) => self.known.remove(key),
                };
            }
            done += batch.len();
            report(done);
        }
        Ok(())
    }
}

fn write_of(event: Event) -> Option<Write> {
    let item = event.kv?;
    Some(if event.kind == EventType::DELETE { Write::Delete(item.key) } else { Write::Put(item) })
}

/// Whether writing this item creates a key with a lease.
fn creates_leased_key(known: &KeyIndex, item: &KeyValue) -> bool {
    item.lease != 0 && known.get(&item.key).is_none_or(|known| known.created != item.create_revision)
}

/// Returns the writes that turn the known keys into `items`, which are in the order of their keys.
fn differences(known: &KeyIndex, mut items: Vec<KeyValue>) -> Vec<Write> {
    let is_gone = |key: &&Bytes| items.binary_search_by(|item| item.key.cmp(key)).is_err();
    let mut writes: Vec<Write> = known.keys().filter(is_gone).cloned().map(Write::Delete).collect();
    // Keys with leases must be created in the same order as in etcd. If one is missing, delete those that
    // etcd created after it, and create them again.
    let first_new =
        items.iter().filter(|item| creates_leased_key(known, item)).map(|item| item.create_revision).min();
    let is_later =
        |item: &KeyValue| item.lease != 0 && first_new.is_some_and(|first| item.create_revision >= first);
    let again = items.iter().filter(|item| is_later(item) && known.contains_key(&item.key));
    writes.extend(again.map(|item| Write::Delete(item.key.clone())));
    items.retain(|item| is_later(item) || known.get(&item.key) != Some(&KeyVersion::of(item)));
    items.sort_by_key(|item| (item.lease != 0).then_some(item.create_revision));
    writes.extend(items.into_iter().map(Write::Put));
    writes
}

/// Returns the first writes, as many as can be one transaction.
fn first_batch<'a>(known: &KeyIndex, writes: &'a [Write]) -> &'a [Write] {
    let mut keys = BTreeSet::new();
    let mut bytes = 0;
    let mut leased_keys = 0;
    let mut count = 0;
    for write in writes.iter().take(MAX_BATCH_WRITES) {
        bytes += write.size();
        leased_keys += usize::from(matches!(write, Write::Put(item) if creates_leased_key(known, item)));
        let is_new_key = keys.insert(write.key());
        if !is_new_key || bytes > MAX_BATCH_BYTES || leased_keys > 1 {
            break;
        }
        count += 1;
    }
    &writes[..count.max(1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &'static str, created: i64, changed: i64, lease: i64) -> KeyValue {
        KeyValue {
            key: key.into(),
            create_revision: created,
            mod_revision: changed,
            lease,
            ..KeyValue::default()
        }
    }

    /// The transactions, with a dash before each deleted key.
    fn planned(known: &[KeyValue], items: &[KeyValue]) -> Vec<String> {
        let mut known: KeyIndex = known.iter().map(|item| (item.key.clone(), KeyVersion::of(item))).collect();
        let writes = differences(&known, items.to_vec());
        let name = |write: &Write| {
            let sign = if matches!(write, Write::Delete(_)) { "-" } else { "" };
            format!("{sign}{}", write.key().escape_ascii())
        };
        let mut rest = &writes[..];
        let mut batches = Vec::new();
        while !rest.is_empty() {
            let batch = first_batch(&known, rest);
            batches.push(batch.iter().map(name).collect::<Vec<_>>().join(" "));
            known.retain(|key, _| batch.iter().all(|write| write.key() != key));
            rest = &rest[batch.len()..];
        }
        batches
    }

    #[test]
    fn keys_with_leases_are_created_sequentially_in_order() {
        let items = [item("a", 9, 9, 1), item("b", 8, 8, 0), item("c", 3, 12, 2), item("d", 2, 2, 0)];
        assert_eq!(planned(&[], &items), ["b d c", "a"]);
    }

    #[test]
    fn a_comparison_writes_only_what_differs() {
        let known = [item("a", 2, 2, 0), item("b", 3, 3, 0), item("c", 4, 4, 1), item("d", 5, 5, 0)];
        let items = [item("a", 2, 2, 0), item("b", 3, 7, 0), item("c", 4, 4, 1), item("e", 8, 8, 1)];
        assert_eq!(planned(&known, &items), ["-d b e"]);
    }

    #[test]
    fn a_lost_key_stays_ahead_of_later_ones() {
        let known = [item("first", 2, 2, 1), item("lost", 0, 0, 0), item("next", 4, 4, 3)];
        let items = [item("first", 2, 2, 1), item("lost", 3, 3, 2), item("next", 4, 4, 3)];
        assert_eq!(planned(&known, &items), ["-lost -next", "lost", "next"]);
    }

    #[test]
    fn a_transaction_may_have_the_maximum_of_writes_and_bytes() {
        let batched = |writes: &[Write]| first_batch(&KeyIndex::new(), writes).len();
        for count in MAX_BATCH_WRITES - 1..=MAX_BATCH_WRITES + 1 {
            let writes = Vec::from_iter((0..count).map(|key| Write::Delete(key.to_string().into())));
            assert_eq!(batched(&writes), count.min(MAX_BATCH_WRITES));
        }
        let pair = |bytes: usize| [1, bytes - 1].map(|length| Write::Delete(vec![0; length].into()));
        let sizes = [MAX_BATCH_BYTES - 1, MAX_BATCH_BYTES, MAX_BATCH_BYTES + 1];
        assert_eq!(sizes.map(|bytes| batched(&pair(bytes))), [2, 2, 1]);
    }
}
