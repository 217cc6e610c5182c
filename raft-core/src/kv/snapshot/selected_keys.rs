//! Reads keys from the store's pieces of a snapshot, without a store. Only the selected keys and the leases
//! stay in memory.

use alloc::boxed::Box;
use core::time::Duration;

use super::SnapshotRestorer;
use crate::kv::{KeyValue, Keys};
use crate::state_machine::RestoreError;

/// Some keys of a snapshot.
#[derive(Debug)]
pub struct SelectedKeys(SnapshotRestorer);

impl SelectedKeys {
    /// Begins to read these keys.
    #[must_use]
    pub fn new(keys: Keys) -> SelectedKeys {
        SelectedKeys(SnapshotRestorer { selected: Some(keys), ..SnapshotRestorer::default() })
    }

    /// Reads the store's next piece.
    ///
    /// # Errors
    /// If it is not that piece.
    pub fn add_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.0.piece(piece)
    }

    /// Checks that the pieces were complete. A snapshot has none if the store was never used.
    ///
    /// # Errors
    /// If they do not match the first piece.
    pub fn check(&self) -> Result<(), RestoreError> {
        if self.0.head.is_none() { Ok(()) } else { self.0.check() }
    }

    /// Returns the keys in order. One that has a lease comes with the time that this had left.
    pub fn items(&self) -> Box<dyn Iterator<Item = (KeyValue, Option<Duration>)> + '_> {
        let SnapshotRestorer { items, leases, .. } = &self.0;
        Box::new(items.iter().map(|stored| (stored.key_value(), stored.lease.map(|id| leases.remaining(id)))))
    }
}

/// Returns the number of keys in a snapshot, or `None` if this is not the first piece of a store.
#[must_use]
pub fn key_count(first_piece: &[u8]) -> Option<u64> {
    let mut restorer = SnapshotRestorer::default();
    restorer.piece(first_piece).ok()?;
    restorer.head.map(|head| head.keys)
}
