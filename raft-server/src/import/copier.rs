//! Makes the cluster's keys equal to etcd's, and keeps them so.

use std::time::Duration;

use raft_etcd::import::{KeyIndex, Write, leases_of};
use raft_node::core::kv::RevisionTarget;
use raft_node::core::types::ClusterId;
use tokio::time::{Instant, sleep};

use super::leases::LeaseCopier;
use super::limits;
use super::pages::{self, KeySnapshot};
use super::run::{Import, ImportError, Imported, Progress};
use super::source::{Source, Watch};
use super::target::{LEASE_LOST, Target, shown};

/// How often a copy begins before the import gives up, unless it follows.
const MAX_COPY_ATTEMPTS: usize = 3;
/// How long the import waits for changes, or after a failure, before it does other work.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often it compares the leases.
const LEASE_COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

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
        let existing = target.keys(&import.prefix, limit).await?;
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
            known: KeyIndex::new(&existing),
            deleted: 0,
            etcd_id,
            revision: 0,
            needs_full_sync: true,
            leases_compared: Instant::now(),
        };
        copier.copy_with_attempts().await?;
        copier.deleted = copier.known.count_missing(&existing);
        Ok(copier)
    }

    pub(super) fn imported(&self) -> Imported {
        Imported {
            keys: self.known.count(),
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
        pages::has_changed(self.source, self.revision, self.known.sizes()).await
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
            self.write(Write::of_events(events), |_| {}).await?;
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
            limits::check(self.target, &items, self.known.count()).await?;
            if self.import.bump_revision {
                // Clients must never see the revision decrease. The gap is for the writes that etcd accepts
                // until its clients have moved.
                let above = (revision as u64).saturating_add(RevisionTarget::GAP).min(RevisionTarget::MAX);
                self.target.bump_revision(above, self.is_migration).await?;
            }
        }
        self.leases.keep_all().await?;
        self.known.note_expired(&self.leases.take_lost());
        let writes = self.known.differences(items);
        let of = writes.len();
        self.write(writes, |done| report(Progress::Written { done, of })).await?;
        self.leases.compare().await?;
        self.revision = revision;
        self.needs_full_sync = false;
        Ok(())
    }

    /// Applies writes in order. `report` gets the number of those that are done.
    async fn write(&mut self, mut writes: Vec<Write>, report: impl Fn(usize)) -> Result<(), ImportError> {
        self.leases.copy(leases_of(&writes).into_iter()).await?;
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
            let batch = self.known.first_batch(&writes[done..]);
            self.known.note_sent(batch);
            self.target.write(batch).await?;
            self.known.note_applied(batch);
            done += batch.len();
            report(done);
        }
        Ok(())
    }
}
