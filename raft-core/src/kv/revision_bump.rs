//! Raises the store's revision above all that clients have seen in a lost log, or in another system.
//!
//! A command's revision is its log index plus the store's *revision offset*. The offset is zero until the
//! first bump, and never decreases. Generated lease ids follow the revision (`lease_ids.rs`).
//!
//! An [`Answer`] has no revision, and the server that decodes it may not have applied the bump yet. So with
//! an offset, the encoding begins with the revision:
//!
//! ```text
//! version u8 · 65 u8 · revision (postcard) · the encoded answer
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::command::{Answer, VERSION};
use super::store::Store;
use crate::encoding;
use crate::types::LogIndex;

const WITH_REVISION: [u8; 2] = [VERSION, 65];

/// A clock before this time, a day in 2023 in microseconds since 1970, is considered unset.
const MIN_PLAUSIBLE_UNIX_MICROS: u64 = 1_700_000_000_000_000;

/// How far [`Request::BumpRevision`](super::Request::BumpRevision) raises the revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RevisionTarget {
    /// To this revision, unless the store is beyond it.
    AtLeast(u64),
    /// Above all revisions that any copy of the store has reached by this time. The revision becomes the
    /// number of microseconds since 1970, because no cluster writes faster than that. If the clock is unset
    /// or behind the revision, the revision grows by [`RevisionTarget::GAP`] instead.
    UnixMicros(u64),
}

impl RevisionTarget {
    /// The assumed upper bound of an unknown number of writes.
    pub const GAP: u64 = 1_000_000_000;

    /// The highest target. It leaves as many revisions again that JavaScript can represent exactly.
    pub const MAX: u64 = 1 << 52;

    /// Returns the revision that follows from this target. It is at least `current`.
    #[must_use]
    pub fn resolve(self, current: LogIndex) -> LogIndex {
        LogIndex(match self {
            RevisionTarget::AtLeast(revision) => current.0.max(revision.min(Self::MAX)),
            // No gap here: a revision ahead of a correct clock would exceed that of the next bump.
            RevisionTarget::UnixMicros(now)
                if now > current.0.max(MIN_PLAUSIBLE_UNIX_MICROS) && now <= Self::MAX =>
            {
                now
            }
            RevisionTarget::UnixMicros(_) => current.0.saturating_add(Self::GAP),
        })
    }
}

impl Answer {
    /// Returns the revision of the command at this log index, given its encoded answer.
    #[must_use]
    pub fn revision(data: &[u8], index: LogIndex) -> LogIndex {
        split_revision(data).map_or(index, |(revision, _)| revision)
    }
}

/// Splits an encoded answer that begins with a revision.
pub(super) fn split_revision(data: &[u8]) -> Option<(LogIndex, &[u8])> {
    postcard::take_from_bytes(data.strip_prefix(&WITH_REVISION)?).ok()
}

impl Store {
    /// How far the revisions of new commands are above their log indexes.
    #[must_use]
    pub fn revision_offset(&self) -> u64 {
        self.revision_offset
    }

    /// Executes a bump, which would otherwise have the revision `current`.
    pub(super) fn bump_revision(&mut self, current: LogIndex, to: RevisionTarget, mark_compacted: bool) {
        self.revision = to.resolve(current);
        self.revision_offset += self.revision.0 - current.0;
        self.leases.reset_ages(self.revision);
        if mark_compacted {
            self.compacted = self.revision;
            // Unlike a compaction, this also ends running watches: their clients may have seen lost writes.
            self.history.begin_at(self.revision.prev());
        }
    }

    #[inline]
    pub(super) fn encode_result(&self, result: &Answer, revision: LogIndex) -> Bytes {
        if self.revision_offset == 0 {
            return result.encode();
        }
        encoding::append(&(revision, VERSION, result), WITH_REVISION.to_vec()).into()
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::kv::{Command, Key, Request, Value, raise_revision};
    use crate::state_machine::{Committed, StateMachine};
    use crate::types::Level;

    const NOW: u64 = 1_800_000_000_000_000;

    fn apply(store: &mut Store, index: u64, command: &Bytes) -> Bytes {
        store.apply(&[Committed { index: LogIndex(index), command }]).remove(0)
    }

    /// Returns the revision of a write at this log index.
    fn write(store: &mut Store, index: u64) -> u64 {
        let set = Command::Set { key: Key::new("k").unwrap(), value: Value::Bytes(Bytes::new()) };
        let result = apply(store, index, &set.encode());
        assert_matches!(Answer::decode(&result), Answer::Written(_));
        assert_eq!(Answer::revision(&result, LogIndex(index)), store.revision());
        store.revision().0
    }

    /// A store with a write at index 5, and a bump at index 6.
    fn bumped(to: RevisionTarget, mark_compacted: bool) -> Store {
        let mut store = Store::new();
        store.level_raised(Level::LATEST);
        assert_eq!(write(&mut store, 5), 5);
        apply(&mut store, 6, &Request::BumpRevision { to, mark_compacted }.encode());
        store
    }

    #[test]
    fn revisions_continue_from_the_target_also_after_a_snapshot() {
        for (to, expected) in [
            (RevisionTarget::AtLeast(2), 6),
            (RevisionTarget::AtLeast(900), 900),
            (RevisionTarget::AtLeast(u64::MAX), RevisionTarget::MAX),
            (RevisionTarget::UnixMicros(NOW), NOW),
            (RevisionTarget::UnixMicros(77), 6 + RevisionTarget::GAP),
            (RevisionTarget::UnixMicros(u64::MAX), 6 + RevisionTarget::GAP),
        ] {
            let mut store = bumped(to, false);
            let mut copy = store.copied();
            assert_eq!([write(&mut store, 8), write(&mut copy, 8)], [expected + 2; 2], "{to:?}");
            assert_eq!(store.digest(), copy.digest());
        }
    }

    #[test]
    fn the_history_is_kept_unless_it_is_marked_as_compacted() {
        let oldest = |mark_compacted| bumped(RevisionTarget::AtLeast(900), mark_compacted).oldest().0;
        assert_eq!([oldest(false), oldest(true)], [0, 899]);
    }

    #[test]
    fn a_restore_replaces_the_offset_and_never_lowers_the_revision() {
        for (index, expected) in [(NOW + 50, NOW + 50), (1000, NOW + RevisionTarget::GAP)] {
            let (mut store, mut restored) = (bumped(RevisionTarget::UnixMicros(NOW), true), Store::new());
            store.freeze();
            while let Some(piece) = store.next_piece() {
                if !piece.is_empty() {
                    let piece = raise_revision(&piece, LogIndex(index)).unwrap_or(piece);
                    restored.restore_piece(&piece).unwrap();
                }
            }
            restored.restored().unwrap();
            assert_eq!(write(&mut restored, index + 1), expected + 1);
        }
    }
}
