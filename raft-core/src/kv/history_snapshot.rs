//! The history's part of a snapshot: the last compaction, and the changes of the last revision.
//!
//! etcd's clients read keys, and then watch from the revision of the response itself. A server that has
//! restored a snapshot needs the changes of that revision for them.
//!
//! All servers must write the same snapshot, although their histories differ. So a snapshot has the changes
//! only if every server knows them: they were made at a level with such snapshots, and they fit into the
//! smallest history.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::history::{Change, ChangeHistory};
use super::store::Store;
use super::stored_item::StoredItem;
use crate::encoding;
use crate::snapshot::PIECE_BYTES;
use crate::types::LogIndex;

/// No less than what the history counts for a change besides the old item, on any machine.
const OVERHEAD: usize = 256;

/// The part of a snapshot's first piece that is about the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HistoryHead {
    /// The revision of the last compaction.
    pub(super) compacted: LogIndex,
    /// The store's revision. [`raise_revision`](super::raise_revision) leaves this one as it is.
    revision: LogIndex,
    /// The number of keys that changed at it; `None` if the snapshot lacks the changes.
    changes: Option<u64>,
}

/// A key that has changed, with its item before. The snapshot has the current item anyway.
#[derive(Debug)]
pub(super) struct ChangedKey {
    key: Bytes,
    before: Option<StoredItem>,
}

impl Store {
    /// Returns the head, and the changes that follow it.
    pub(super) fn freeze_history(&self) -> (HistoryHead, Vec<ChangedKey>) {
        let changes = self.last_changes();
        let count = changes.as_ref().map(|changes| changes.len() as u64);
        let head = HistoryHead { compacted: self.compacted, revision: self.revision, changes: count };
        (head, changes.unwrap_or_default())
    }

    fn last_changes(&self) -> Option<Vec<ChangedKey>> {
        if self.revision <= self.shared_after.max(self.history.begins()) {
            return None;
        }
        let mut changes = Vec::new();
        let mut bytes = 0;
        for change in self.history.after(LogIndex(self.revision.0 - 1)) {
            let before = change.before().cloned();
            bytes += OVERHEAD + change.key().len() + before.as_ref().map_or(0, StoredItem::len);
            if bytes > ChangeHistory::MIN_HISTORY_BYTES {
                return None;
            }
            changes.push(ChangedKey { key: change.shared_key(), before });
        }
        Some(changes)
    }

    /// Begins the history anew, once the items and the revision of a snapshot are in place. If they are the
    /// same as before, a longer history stays.
    pub(super) fn restore_history(
        &mut self,
        head: Option<&HistoryHead>,
        changes: Vec<ChangedKey>,
        is_unchanged: bool,
    ) {
        let revision = self.revision;
        // A restored backup continues at a revision at which nothing has changed.
        let is_raised = head.is_some_and(|head| head.revision < revision);
        let is_known = is_raised || head.is_some_and(|head| head.changes.is_some());
        self.has_requests = head.is_some();
        self.compacted = head.map_or(LogIndex::ZERO, |head| head.compacted);
        self.shared_after = if is_known { LogIndex(revision.0.saturating_sub(1)) } else { revision };
        if is_unchanged && self.history.evicted() <= self.shared_after {
            return;
        }
        self.history.begin_at(self.shared_after);
        if is_raised || revision == self.shared_after {
            return;
        }
        let restored = changes.into_iter().filter_map(|ChangedKey { key, before }| {
            let after = self.stored(&key).cloned();
            (before.is_some() || after.is_some()).then(|| Change::new(revision, before, after))
        });
        self.history.add(&mut restored.collect());
    }
}

impl HistoryHead {
    /// The number of changes in the snapshot.
    pub(super) fn changes(&self) -> u64 {
        self.changes.unwrap_or(0)
    }
}

/// Returns the next piece with changes, or `None` after the last one.
pub(super) fn next_piece(head: [u8; 2], changes: &mut impl Iterator<Item = ChangedKey>) -> Option<Bytes> {
    let mut piece = head.to_vec();
    for ChangedKey { key, before } in changes {
        // The old item has the key.
        piece = match before {
            Some(before) => before.encode(encoding::append(&None::<Bytes>, piece), true),
            None => encoding::append(&Some(key), piece),
        };
        if piece.len() >= PIECE_BYTES {
            break;
        }
    }
    (piece.len() > head.len()).then(|| piece.into())
}

/// Adds the changes of a piece. Returns `None` if they cannot be read.
pub(super) fn restore_piece(mut piece: &[u8], changes: &mut Vec<ChangedKey>) -> Option<()> {
    while !piece.is_empty() {
        let (created, rest) = postcard::take_from_bytes::<Option<Bytes>>(piece).ok()?;
        piece = rest;
        changes.push(match created {
            Some(key) => ChangedKey { key, before: None },
            None => {
                let (before, rest) = StoredItem::decode(piece, true)?;
                piece = rest;
                ChangedKey { key: before.shared_key(), before: Some(before) }
            }
        });
    }
    Some(())
}

const _: () = assert!(size_of::<Change>() <= OVERHEAD);
