//! Creates a new cluster from a backup, with one member. Others can then be added to it.

use std::fs::{self, File};
use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};

use raft_common::system::unix_micros;
use raft_core::consensus::Configuration;
use raft_core::disk::SnapshotFile;
use raft_core::kv::RevisionTarget;
use raft_core::log::{LogOptions, NewCluster, OldLog, rebuild};
use raft_core::parts::Address;
use raft_core::snapshot::{Header, SnapshotError};
use raft_core::types::{ClusterId, EntryId, Incarnation, LogIndex, NodeId, StateHash};
use raft_platform::permissions::chown_like;

use super::envelope::Unwrapped;
use super::error::OfflineError;
use super::recovery_plan::{NOTHING_CHANGED, random, random_cluster_id, replace_contents, system};
use super::snapshot_copy::{CopyError, SnapshotReader};
use crate::disk::DataDir;
use crate::disk::atomic_replace::clear_staging_dir;
use crate::disk::file_names::is_log_file;

/// The result of restoring a backup.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The cluster that the backup comes from.
    pub from: ClusterId,
    /// The new cluster.
    pub cluster_id: ClusterId,
    /// The log index and term of the state in the old cluster.
    pub at: EntryId,
    /// The state hash at that index.
    pub state_hash: StateHash,
}

/// Creates the data directory of a new cluster's only member, with the state of a backup. The cluster has
/// only one member because others, restored one by one, could not know whether one of them has forgotten a
/// vote.
///
/// # Errors
/// When the file is not a complete backup, or the directory contains a node's data. Nothing is created then.
pub fn restore(
    backup: &Path,
    node_id: &NodeId,
    path: &Path,
    address: &str,
) -> Result<Restored, OfflineError> {
    let mut source = open_backup(backup)?;
    let old = source.header().map_err(|error| unusable(backup, error))?;
    let missing: Vec<&Path> =
        path.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists()).collect();
    let dir = DataDir::open(path)?;
    let restored = fill(&dir, backup, source, &old, node_id, address);
    if restored.is_err() {
        // Ignore errors while cleaning up: the first error is more important.
        let _ = clear_staging_dir(path);
        if !missing.is_empty() && dir.remove_empty().is_ok() {
            let _ = missing[1..].iter().try_for_each(fs::remove_dir);
        }
        return restored;
    }
    if let Some(created) = missing.last() {
        let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty());
        let chowned = chown_like(created, parent.unwrap_or(Path::new(".")));
        chowned.map_err(system("change the owner of", path, CHOWN_ADVICE))?;
    }
    restored
}

/// Opens a backup. The path `-` is stdin.
pub(super) fn open_backup(backup: &Path) -> Result<SnapshotReader<impl Read>, OfflineError> {
    let unreadable = || system("read", backup, NOTHING_CHANGED);
    let mut file: Box<dyn Read> = match backup == Path::new("-") {
        true => Box::new(std::io::stdin()),
        false => Box::new(File::open(backup).map_err(unreadable())?),
    };
    // Read the file only once, because it may be a pipe.
    let mut head = Vec::new();
    file.by_ref().take(MAGIC_BYTES).read_to_end(&mut head).map_err(unreadable())?;
    refuse_other_formats(backup, &head)?;
    let content = Unwrapped::new(Cursor::new(head).chain(file));
    Ok(SnapshotReader::new(&backup.display().to_string(), content))
}

/// Returns the custom state machines in a data directory that [`restore`] has just created. Only a program
/// that has them all can start the node.
///
/// # Errors
/// When the directory's snapshot cannot be read.
pub fn restored_objects(path: &Path) -> Result<Vec<Address>, CopyError> {
    for file in fs::read_dir(path)? {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        if matches!(SnapshotFile::from_file_name(&name), Some(SnapshotFile::Whole(_))) {
            return SnapshotReader::new(&name, File::open(file.path())?).objects();
        }
    }
    Ok(Vec::new())
}

const CHOWN_ADVICE: &str = "The data is complete: give it to the user as whom the node runs";

/// Creates the new data within the directory, and moves it into place when it is complete.
fn fill(
    dir: &DataDir,
    backup: &Path,
    source: SnapshotReader<impl Read>,
    old: &Header,
    node_id: &NodeId,
    address: &str,
) -> Result<Restored, OfflineError> {
    let path = dir.path();
    refuse_used(path)?;
    let place = clear_staging_dir(path).map_err(system("clear", path, NOTHING_CHANGED))?;
    let new = DataDir::open(&place)?;

    let incarnations = [(node_id.clone(), Incarnation(random()?))].into();
    let configuration = Configuration::with_addresses([(node_id.clone(), address.to_owned())]);
    let configuration = configuration.naming(&incarnations);
    let cluster_id = random_cluster_id()?;
    let index = first_index_after_restore(old.index);
    source.copy(&place, cluster_id, &configuration, Some(index)).map_err(|error| unusable(backup, error))?;
    let at = EntryId { index: old.index, term: old.term };
    let to = NewCluster { cluster_id, configuration, incarnations, term: at.term };
    let from = OldLog { snapshot: Some(EntryId { index, ..at }), entries: &[] };
    let useless = |error| OfflineError::Useless { path: backup.to_owned(), error };
    for batch in rebuild(from, node_id, &to, LogOptions::default()).map_err(useless)? {
        new.apply(&batch)?;
    }
    // Windows cannot rename a directory with open files.
    drop(new);
    replace_contents(path)?;
    Ok(Restored { from: old.cluster_id, cluster_id, at, state_hash: old.state_hash })
}

/// Returns the index at which the log of the new cluster continues. Clients may remember revisions that the
/// old cluster, or another one from this backup, has reached since. Every new revision must be above them.
pub(super) fn first_index_after_restore(backup: LogIndex) -> LogIndex {
    RevisionTarget::UnixMicros(unix_micros()).resolve(backup)
}

/// How many bytes show whether a file is compressed, or from etcd.
const MAGIC_BYTES: u64 = 20;

/// The first bytes of compressed files, the format, and the program that unpacks it.
const COMPRESSED: [(&[u8], &str, &str); 5] = [
    (b"\x1f\x8b", "gzip", "gunzip"),
    (b"\x28\xb5\x2f\xfd", "zstd", "unzstd"),
    (b"\xfd7zXZ", "xz", "unxz"),
    (b"BZh", "bzip2", "bunzip2"),
    (b"PK\x03\x04", "zip", "unzip"),
];

/// The magic number of bbolt, etcd's storage engine. It follows the 16-byte header of the first page.
const BBOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();

/// Refuses a file whose first bytes show a format that is often mistaken for a backup.
fn refuse_other_formats(backup: &Path, head: &[u8]) -> Result<(), OfflineError> {
    let refuse = |what: &str, advice: &str| {
        let cause = format!("{} {what}", backup.display());
        Err(OfflineError::NoBackup { cause, advice: advice.to_owned() })
    };
    if let Some((_, with, unpack)) = COMPRESSED.iter().find(|(mark, ..)| head.starts_with(mark)) {
        refuse(&format!("is compressed with {with}"), &format!("Unpack it with {unpack} first"))
    } else if head.get(16..20) == Some(&BBOLT_MAGIC) {
        let advice = "Restore it with etcdutl, start etcd, and copy the keys with raft-server import";
        refuse("is a snapshot that etcd has written", advice)
    } else if head.starts_with(b"\xff\xfe") {
        let advice = "That cannot be undone. Take backups with --output";
        refuse("was converted to UTF-16, as by > in PowerShell", advice)
    } else {
        Ok(())
    }
}

/// Explains what is wrong with a backup, and what to do.
pub(super) fn unusable(backup: &Path, error: CopyError) -> OfflineError {
    let (cause, advice) = match &error {
        CopyError::Unusable(error @ SnapshotError::CutShort { .. }) => {
            (error.cause(), "It is truncated: copy the backup again, or use another one")
        }
        CopyError::Unusable(error @ SnapshotError::Damaged { .. }) => {
            (error.cause(), "Copy the backup again, or use another one")
        }
        _ => return OfflineError::Backup { path: backup.to_owned(), error },
    };
    OfflineError::NoBackup { cause, advice: advice.to_owned() }
}

/// Refuses a directory that already contains a node's data.
fn refuse_used(path: &Path) -> Result<(), OfflineError> {
    let names = fs::read_dir(path).map_err(system("list", path, NOTHING_CHANGED))?;
    let used = names.filter_map(Result::ok).any(|file| is_log_file(&file.file_name().to_string_lossy()));
    if used { Err(OfflineError::InUse { path: PathBuf::from(path) }) } else { Ok(()) }
}
