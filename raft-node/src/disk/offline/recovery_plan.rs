//! Recovery after quorum loss: compares the surviving data directories, and creates a new cluster from them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use raft_common::system::unix_micros;
use raft_core::access::revision_bump_after_loss;
use raft_core::consensus::Configuration;
use raft_core::disk::SnapshotFile;
use raft_core::entry::{Entry, Payload};
use raft_core::log::{
    IDENTITY_FILE, Identity, LogOptions, NewCluster, Overlap, RebuildError, Recovered, Recovery, rebuild,
    recover,
};
use raft_core::snapshot::Header;
use raft_core::types::{ClusterId, EntryId, Incarnation, Level, LogIndex, NodeId, Term};
use raft_platform::permissions::chown_like;

use super::error::OfflineError;
use super::snapshot_copy::{CopyError, SnapshotReader};
use crate::disk::DataDir;
use crate::disk::atomic_replace::{
    FileSystem, clear_staging_dir, commit, complete, is_committed, staged_identity,
};
use crate::disk::file_names::is_log_file;

/// A member whose data directory still exists.
#[derive(Clone, Debug)]
pub struct SurvivingMember {
    /// The member.
    pub node_id: NodeId,
    /// The directory.
    pub path: PathBuf,
    /// The latest term that it has seen.
    pub term: Term,
    /// The last entry of its log.
    pub last: EntryId,
    /// The last log index that it knows to be committed. The real one may be higher, because it is stored
    /// only from time to time.
    pub committed: LogIndex,
    /// When the log was last modified.
    pub written: Option<SystemTime>,
    /// How the log compares with the most up-to-date one.
    pub overlap: Overlap,
}

/// The remaining directories of a cluster, locked and compared. The first survivor has the most up-to-date
/// log, from which a new cluster can be created.
#[derive(Debug)]
pub struct RecoveryPlan {
    survivors: Vec<SurvivingMember>,
    opened: Vec<LockedDataDir>,
    cluster_id: ClusterId,
    configuration: Configuration,
    completed: Vec<PathBuf>,
    bumps_revision: bool,
}

#[derive(Debug)]
struct LockedDataDir {
    dir: DataDir,
    log: Box<Recovered>,
    /// The header of its latest intact snapshot.
    snapshot: Option<Header>,
}

impl LockedDataDir {
    /// Returns the cluster version at the end of the log.
    fn level(&self) -> Level {
        let raises = self.log.entries.iter().filter_map(|entry| match entry.payload {
            Payload::Level(level) => Some(level),
            _ => None,
        });
        raises.chain(self.snapshot.as_ref().map(|header| header.level)).fold(Level::FIRST, Level::max)
    }

    /// Appends a revision bump to the log in memory, after the cluster version that it needs.
    fn append_revision_bump(&mut self) {
        let needed = Level::REVISION_BUMPS;
        let level = (self.level() < needed).then_some(Payload::Level(needed));
        for payload in level.into_iter().chain([revision_bump_after_loss(unix_micros())]) {
            let last = self.log.last();
            self.log.entries.push(Entry { index: last.index.next(), term: last.term, payload });
        }
    }

    /// Returns the cluster that the directory belongs to.
    fn cluster_id(&self) -> Option<ClusterId> {
        let named = self.log.genesis().map(|genesis| genesis.cluster_id);
        named.or(self.snapshot.as_ref().map(|snapshot| snapshot.cluster_id))
    }

    /// Returns the latest configuration in the directory.
    fn configuration(&self) -> Option<&Configuration> {
        let message = self.snapshot.as_ref().map(|snapshot| &snapshot.configuration);
        self.log.configuration().or(message)
    }
}

/// A cluster that was created.
#[derive(Clone, Debug)]
pub struct RecoveredCluster {
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// The last log index that its members start with.
    pub last_index: LogIndex,
}

impl RecoveryPlan {
    /// Locks and reads the directories of stopped members. With `complete`, finishes an earlier recovery that
    /// was interrupted. Otherwise changes nothing.
    ///
    /// # Errors
    /// When a directory is not a member's, is in use or is corrupt, or if they belong to different clusters.
    pub fn of(paths: &[PathBuf], complete: bool) -> Result<RecoveryPlan, OfflineError> {
        let mut opened = paths.iter().map(|path| open(path)).collect::<Result<Vec<_>, _>>()?;
        let completed = if complete { complete_interrupted(&opened)? } else { Vec::new() };
        if !completed.is_empty() {
            opened = opened.into_iter().map(|one| read(one.dir)).collect::<Result<_, _>>()?;
        }
        let cluster_id = check_one_cluster(&opened, complete)?;
        check_each_once(&opened)?;
        opened.sort_by(|a, b| b.log.compare_up_to_date(&a.log));
        let best = &opened[0];
        let survivors = opened.iter().map(|other| survivor(&best.log, other)).collect::<Result<_, _>>()?;
        // Use the members in the most up-to-date log.
        let configuration = best.configuration().cloned().unwrap_or_default();
        Ok(RecoveryPlan { survivors, opened, cluster_id, configuration, completed, bumps_revision: true })
    }

    /// Keeps the revision and the cluster version as they are, so that an older release can open the new
    /// cluster. New writes then reuse the revisions and lease ids of lost ones.
    #[must_use]
    pub fn without_revision_bump(self) -> RecoveryPlan {
        RecoveryPlan { bumps_revision: false, ..self }
    }

    /// Returns the remaining members, the most up-to-date first.
    #[must_use]
    pub fn survivors(&self) -> &[SurvivingMember] {
        &self.survivors
    }

    /// Returns the id of the old cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// Returns the cluster version of the old cluster, and that of the new one.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_versions(&self) -> (Level, Level) {
        let old = self.opened[0].level();
        (old, if self.bumps_revision { old.max(Level::REVISION_BUMPS) } else { old })
    }

    /// Returns the old cluster's members, according to the most up-to-date log.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &NodeId> {
        self.configuration.members().map(|(id, _)| id)
    }

    /// Returns the members whose directory was not given.
    pub fn missing(&self) -> impl Iterator<Item = &NodeId> {
        self.members().filter(|id| !self.is_here(id))
    }

    /// Returns the directories in which an interrupted recovery was completed.
    #[must_use]
    pub fn completed(&self) -> &[PathBuf] {
        &self.completed
    }

    /// Whether the intact members are a majority, so that the old cluster can continue.
    #[must_use]
    pub fn is_majority(&self) -> bool {
        self.configuration.has_majority(|id| self.intact().any(|intact| intact == id))
    }

    /// Returns the remaining members that still have everything that they acknowledged, as far as the other
    /// directories tell.
    pub fn intact(&self) -> impl Iterator<Item = &NodeId> {
        self.members().filter(|id| self.log_of(id).is_some_and(|log| self.is_intact(log)))
    }

    /// Returns the remaining members whose disks were rolled back or replaced. They cannot vote until a
    /// majority of intact members admits them again.
    pub fn rolled_back(&self) -> impl Iterator<Item = &NodeId> {
        self.members().filter(|id| self.log_of(id).is_some_and(|log| !self.is_intact(log)))
    }

    /// Returns the address that a member had in the old cluster, if the most up-to-date log has it.
    #[must_use]
    pub fn address_of(&self, id: &NodeId) -> Option<&str> {
        self.configuration.member(id).map(|member| member.address.as_str()).filter(|found| !found.is_empty())
    }

    fn log_of(&self, id: &NodeId) -> Option<&Recovered> {
        self.opened.iter().map(|one| &*one.log).find(|log| log.identity.node_id == *id)
    }

    fn is_intact(&self, log: &Recovered) -> bool {
        let named = self.configuration.member(&log.identity.node_id).and_then(|member| member.incarnation);
        named.map_or(log.admitted, |named| named == log.incarnation)
            && !self.opened.iter().any(|other| log.is_rolled_back_according_to(&other.log))
    }

    fn is_here(&self, id: &NodeId) -> bool {
        self.log_of(id).is_some()
    }

    /// Checks whether a cluster with these members can be created. Refuses if the old cluster can continue,
    /// unless `force` is true.
    ///
    /// # Errors
    /// The reason.
    pub fn check(&self, members: &BTreeMap<NodeId, String>, force: bool) -> Result<(), OfflineError> {
        if self.is_majority() && !force {
            let here = self.intact().count();
            let members = self.members().len();
            return Err(OfflineError::Majority { here, members });
        }
        match members.keys().find(|id| !self.is_here(id)) {
            Some(node_id) => Err(OfflineError::NoDirectoryOf { node_id: node_id.clone() }),
            None => Ok(()),
        }
    }

    /// Creates the new cluster. Each member gets the most up-to-date log and a new identity. Its old data is
    /// kept in `replaced-<new cluster id>`. New revisions and lease ids are above those of lost writes, which
    /// raises the cluster version to at least 6.
    ///
    /// # Errors
    /// As [`RecoveryPlan::check`], or when a file cannot be written. After that, either all directories are
    /// unchanged, or the same call completes the recovery.
    pub fn rebuild(
        mut self,
        members: &BTreeMap<NodeId, String>,
        force: bool,
    ) -> Result<RecoveredCluster, OfflineError> {
        self.check(members, force)?;
        if self.bumps_revision {
            self.opened[0].append_revision_bump();
        }
        let best = &self.opened[0];
        let last = best.log.last();
        let term = self.survivors.iter().map(|survivor| survivor.term).max().unwrap_or(last.term);
        let cluster_id = random_cluster_id()?;
        let mut incarnations = BTreeMap::new();
        for id in members.keys() {
            incarnations.insert(id.clone(), Incarnation(random()?));
        }
        let configuration = Configuration::with_addresses(members.clone()).naming(&incarnations);
        let to = NewCluster { cluster_id, configuration, incarnations, term: term.max(last.term) };
        let theirs = || self.opened.iter().filter(|o| members.contains_key(&o.log.identity.node_id));
        for member in theirs() {
            write(best, member, &to)?;
        }
        for member in theirs() {
            replace_contents(member.dir.path())?;
        }
        Ok(RecoveredCluster { cluster_id, last_index: last.index })
    }
}

fn open(path: &Path) -> Result<LockedDataDir, OfflineError> {
    match path.join(IDENTITY_FILE).try_exists() {
        Ok(true) => {}
        Err(error) if error.kind() != ErrorKind::NotADirectory => {
            return Err(system("read the identity in", path, NOTHING_CHANGED)(error));
        }
        _ if is_committed(path) => {}
        _ => return Err(OfflineError::NoDataDirectory { path: path.to_owned() }),
    }
    read(DataDir::open(path)?)
}

fn read(dir: DataDir) -> Result<LockedDataDir, OfflineError> {
    let path = dir.path().to_owned();
    let text =
        fs::read(path.join(IDENTITY_FILE)).map_err(system("read the identity in", &path, NOTHING_CHANGED))?;
    let damaged = |error| OfflineError::Damaged { path: path.clone(), error: Box::new(error) };
    let identity = Identity::decode(&text)
        .map_err(|problem| damaged(raft_core::log::RecoveryError::Identity { problem }))?;
    let mut log = match recover(&dir, &identity.node_id, LogOptions::default()).map_err(damaged)? {
        Recovery::Found(log) if log.last().index > LogIndex::ZERO => log,
        _ => return Err(OfflineError::Blank { path, node_id: identity.node_id }),
    };
    let snapshot = choose_snapshot(&path, &mut log).map_err(|error| OfflineError::Backup { path, error })?;
    Ok(LockedDataDir { dir, log, snapshot })
}

/// Lets the log continue from its latest intact snapshot, or else from its first entry. Returns the header.
fn choose_snapshot(dir: &Path, log: &mut Recovered) -> Result<Option<Header>, CopyError> {
    log.commit_hint = log.known_committed();
    while let Some(snapshot) = log.snapshot {
        match verify_snapshot(dir, snapshot.index) {
            Ok(header) => return Ok(Some(header)),
            Err(error) if log.earlier.is_empty() && log.genesis().is_none() => return Err(error),
            Err(_) => log.snapshot = log.earlier.pop(),
        }
    }
    Ok(None)
}

/// Reads the whole file of the snapshot at an index.
pub(crate) fn verify_snapshot(dir: &Path, index: LogIndex) -> Result<Header, CopyError> {
    snapshot_of(dir, index)?.verify()
}

/// Opens the file of the snapshot that the log continues.
fn snapshot_of(dir: &Path, index: LogIndex) -> Result<SnapshotReader<File>, CopyError> {
    let name = SnapshotFile::Whole(index).file_name();
    let file = File::open(dir.join(&name))?;
    Ok(SnapshotReader::new(&name, file))
}

/// Completes an interrupted recovery, which has moved only some of the directories to the new cluster.
fn complete_interrupted(opened: &[LockedDataDir]) -> Result<Vec<PathBuf>, OfflineError> {
    let clusters: Vec<_> = opened.iter().filter_map(|o| o.log.identity.cluster_id).collect();
    let mut completed = Vec::new();
    for one in opened {
        let path = one.dir.path().to_owned();
        let decided = staged_identity(&path).and_then(|identity| identity.cluster_id);
        if decided.is_some_and(|id| clusters.contains(&id)) {
            replace_contents(&path)?;
            completed.push(path);
        }
    }
    Ok(completed)
}

fn check_each_once(opened: &[LockedDataDir]) -> Result<(), OfflineError> {
    let mut known: BTreeMap<&NodeId, &Path> = BTreeMap::new();
    for LockedDataDir { dir, log, snapshot: _ } in opened {
        let node_id = &log.identity.node_id;
        if let Some(before) = known.insert(node_id, dir.path()) {
            let paths = Box::new((before.to_owned(), dir.path().to_owned()));
            return Err(OfflineError::Twice { node_id: node_id.clone(), paths });
        }
    }
    Ok(())
}

/// Returns the cluster that all directories belong to.
fn check_one_cluster(opened: &[LockedDataDir], completing: bool) -> Result<ClusterId, OfflineError> {
    let mut found: Vec<(&LockedDataDir, ClusterId)> = Vec::new();
    for one in opened {
        let path = one.dir.path().to_owned();
        let Some(cluster_id) = one.cluster_id() else {
            return Err(OfflineError::Useless { path, error: RebuildError::NoGenesis });
        };
        found.push((one, cluster_id));
    }
    let (first, cluster_id) = found[0];
    if let Some((other, theirs)) = found.iter().find(|(_, theirs)| *theirs != cluster_id) {
        let waits = |one: &LockedDataDir, of| {
            staged_identity(one.dir.path()).is_some_and(|id| id.cluster_id == Some(of))
        };
        let interrupted =
            [(first, *theirs), (other, cluster_id)].into_iter().find(|(one, of)| waits(one, *of));
        if let (Some((one, _)), false) = (interrupted, completing) {
            return Err(OfflineError::Interrupted { path: one.dir.path().to_owned() });
        }
        let paths = [(first, cluster_id), (other, *theirs)].map(|(one, id)| (one.dir.path().to_owned(), id));
        return Err(OfflineError::OtherCluster(Box::new(paths)));
    }
    Ok(cluster_id)
}

fn survivor(best: &Recovered, opened: &LockedDataDir) -> Result<SurvivingMember, OfflineError> {
    let LockedDataDir { dir, log, snapshot: _ } = opened;
    Ok(SurvivingMember {
        node_id: log.identity.node_id.clone(),
        path: dir.path().to_owned(),
        term: log.hard_state.term,
        last: log.last(),
        committed: log.known_committed(),
        written: last_written(dir.path()),
        overlap: best.overlap(log)?,
    })
}

fn last_written(path: &Path) -> Option<SystemTime> {
    let files = fs::read_dir(path).ok()?.filter_map(Result::ok);
    let logs = files.filter(|file| is_log_file(&file.file_name().to_string_lossy()));
    logs.filter_map(|file| file.metadata().ok()?.modified().ok()).max()
}

/// Writes a member's new data beside the old.
fn write(best: &LockedDataDir, member: &LockedDataDir, to: &NewCluster) -> Result<(), OfflineError> {
    let path = member.dir.path();
    let place = clear_staging_dir(path).map_err(system("clear", path, NOTHING_CHANGED))?;
    let new = DataDir::open(&place)?;
    let node_id = &member.log.identity.node_id;
    let useless = |error| OfflineError::Useless { path: path.to_owned(), error };
    if let Some(snapshot) = best.log.snapshot {
        let copied = snapshot_of(best.dir.path(), snapshot.index)
            .and_then(|source| source.copy(&place, to.cluster_id, &to.configuration, None));
        let unusable = |error| OfflineError::Backup { path: best.dir.path().to_owned(), error };
        copied.map_err(unusable)?;
    }
    let from = best.log.old_log();
    for batch in rebuild(from, node_id, to, LogOptions::default()).map_err(useless)? {
        new.apply(&batch)?;
    }
    Ok(())
}

pub(super) fn replace_contents(path: &Path) -> Result<(), OfflineError> {
    commit(path, &mut FileSystem).map_err(system("exchange the content of", path, RETRY_ADVICE))?;
    complete(path).map_err(system("exchange the content of", path, RETRY_ADVICE))?;
    chown_like(path, path).map_err(system("change the owner of", path, RETRY_ADVICE))
}

pub(super) const NOTHING_CHANGED: &str = "Nothing was changed";
const RETRY_ADVICE: &str = "Nothing is lost: the same command, with the same directories, completes it";

pub(super) fn system(
    what: &'static str,
    path: &Path,
    then: &'static str,
) -> impl FnOnce(std::io::Error) -> OfflineError {
    let path = path.to_owned();
    move |source| OfflineError::System { what, path, source, then }
}

pub(super) fn random_cluster_id() -> Result<ClusterId, OfflineError> {
    Ok(ClusterId(u128::from(random()?) << 64 | u128::from(random()?)))
}

pub(super) fn random() -> Result<u64, OfflineError> {
    let unreadable = system("read a random number from", Path::new("/dev/random"), NOTHING_CHANGED);
    getrandom::u64().map_err(|error| unreadable(std::io::Error::other(error.to_string())))
}
