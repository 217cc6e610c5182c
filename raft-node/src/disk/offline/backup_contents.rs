//! Reads a backup without restoring it. The objects are skipped, so their code is not needed.

use std::io;
use std::path::Path;

use raft_core::kv::{Keys, SelectedKeys, key_count};
use raft_core::parts::StorePieces;
use raft_core::snapshot::{Header, Piece};
use raft_core::state_machine::RestoreError;

use super::error::OfflineError;
use super::restore::{open_backup, unusable};

/// What an intact backup contains.
#[derive(Clone, Debug)]
pub struct VerifiedBackup {
    /// Its header.
    pub header: Header,
    /// The number of keys in its store.
    pub keys: u64,
}

/// Reads a whole backup, and checks its format and checksums as [`restore`](super::restore()) does. The path
/// `-` is stdin.
///
/// # Errors
/// When the file cannot be read, or is not a complete backup that this release can restore.
pub fn verify_backup(backup: &Path) -> Result<VerifiedBackup, OfflineError> {
    let mut keys = None;
    let header = for_each_store_piece(backup, |piece| {
        keys.get_or_insert_with(|| key_count(piece).unwrap_or(0));
        Ok(())
    })?;
    Ok(VerifiedBackup { header, keys: keys.unwrap_or(0) })
}

/// Checks a backup as [`verify_backup`] does, and returns some of its keys.
///
/// # Errors
/// As for [`verify_backup`], and when the backup is of another state machine than the store.
pub fn read_backup_keys(backup: &Path, keys: Keys) -> Result<SelectedKeys, OfflineError> {
    let mut selected = SelectedKeys::new(keys);
    for_each_store_piece(backup, |piece| selected.add_piece(piece).map_err(unreadable_store))?;
    selected.check().map_err(|error| unusable(backup, unreadable_store(error).into()))?;
    Ok(selected)
}

fn unreadable_store(error: RestoreError) -> io::Error {
    io::Error::other(format!("it has no key-value store that this release can read: {error}"))
}

/// Reads and checks a whole backup. Returns its header.
fn for_each_store_piece(
    backup: &Path,
    mut each: impl FnMut(&[u8]) -> io::Result<()>,
) -> Result<Header, OfflineError> {
    let mut source = open_backup(backup)?;
    let header = source.header().map_err(|error| unusable(backup, error))?;
    let mut of_store = StorePieces::default();
    let read = source.for_each_piece(|piece| match &piece {
        Piece::Machine(piece) => of_store.select(piece).map_or(Ok(()), &mut each),
        Piece::Sessions(_) => Ok(()),
    });
    read.map_err(|error| unusable(backup, error))?;
    Ok(header)
}
