//! Collects the entries that recovery reads, and determines where the log begins.

use alloc::vec::Vec;

use super::error::RecoveryError;
use super::format::SegmentNumber;
use super::recovery::FrameError;
use crate::access::machine_command;
use crate::entry::{Entry, Payload};
use crate::types::{EntryId, LogIndex, Term};

/// The entries read so far.
pub(super) struct RecoveredEntries {
    /// The first segment.
    first_segment: SegmentNumber,
    /// The log's beginning was removed and no entry has been read yet, so `base` is unknown until the first
    /// one.
    is_open: bool,
    /// Index of the entry before the first.
    base: LogIndex,
    /// The term of that entry; `None` if it was in a removed segment.
    base_term: Option<Term>,
    entries: Vec<Entry>,
    snapshot: Option<EntryId>,
    /// The commands up to this index were dropped to save memory.
    pub(super) unloaded: LogIndex,
    /// The cost of the entries after it.
    loaded_bytes: usize,
    /// Whether the first command for a state machine was passed, which is never dropped.
    has_first_command: bool,
}

/// The result.
pub(super) struct ResolvedLog {
    pub(super) base: EntryId,
    pub(super) entries: Vec<Entry>,
    pub(super) snapshot: Option<EntryId>,
}

impl ResolvedLog {
    /// The term of an entry in the log, or of its base.
    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        let position = usize::try_from(index.0.checked_sub(self.base.index.0 + 1)?).ok()?;
        self.entries.get(position).map(|entry| entry.term)
    }
}

impl RecoveredEntries {
    /// Starts reading a log whose first existing segment is this one.
    pub(super) fn from(first_segment: SegmentNumber) -> RecoveredEntries {
        RecoveredEntries {
            first_segment,
            is_open: first_segment != SegmentNumber::FIRST,
            base: LogIndex::ZERO,
            base_term: Some(Term(0)),
            entries: Vec::new(),
            snapshot: None,
            unloaded: LogIndex::ZERO,
            loaded_bytes: 0,
            has_first_command: false,
        }
    }

    fn last(&self) -> LogIndex {
        LogIndex(self.base.0 + self.entries.len() as u64)
    }

    fn snapshot_index(&self) -> LogIndex {
        self.snapshot.unwrap_or_default().index
    }

    /// The term of the entry at an index, if known.
    fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base {
            return self.base_term;
        }
        let position = usize::try_from(index.0.checked_sub(self.base.0 + 1)?).ok()?;
        self.entries.get(position).map(|entry| entry.term)
    }

    /// Adds the next entry. A checksum only proves that a frame is unchanged since it was written, so this
    /// also checks what the replica assumes about the order of indexes and terms.
    pub(super) fn entry(&mut self, entry: Entry) -> Result<(), FrameError> {
        if core::mem::take(&mut self.is_open) {
            self.begin_before(entry.index);
        }
        let last = self.last();
        let gap = FrameError::Gap { found: entry.index, last };
        // Entries that a snapshot covers are committed, so nothing may replace them.
        if entry.index <= self.snapshot_index() || entry.index > last.next() {
            return Err(gap);
        }
        if entry.index <= self.base {
            if self.base_term.is_some() {
                return Err(gap);
            }
            self.truncate(0);
            self.begin_before(entry.index);
        }
        // `kept` is at most the number of entries, so it fits `usize`.
        let kept = entry.index.0 - self.base.0 - 1;
        self.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
        let before = self.entries.last().map(|before| before.term).or(self.base_term).unwrap_or_default();
        FrameError::check_term(entry.term, before)?;
        self.unloaded = self.unloaded.min(entry.index.prev());
        self.loaded_bytes += entry.cost();
        self.entries.push(entry);
        Ok(())
    }

    /// Keeps the first `count` entries.
    fn truncate(&mut self, count: usize) {
        let removed = self.entries.drain(count.min(self.entries.len())..);
        self.loaded_bytes -=
            removed.filter(|entry| entry.index > self.unloaded).map(|entry| entry.cost()).sum::<usize>();
        self.has_first_command &= count > 0;
    }

    /// Drops the oldest commands up to `committed`, while the loaded entries cost more than `max_bytes`.
    pub(super) fn unload(&mut self, committed: LogIndex, max_bytes: usize) {
        while self.loaded_bytes > max_bytes {
            let position = usize::try_from(self.unloaded.0.saturating_sub(self.base.0)).unwrap_or(usize::MAX);
            let Some(entry) = self.entries.get_mut(position).filter(|entry| entry.index <= committed) else {
                return;
            };
            self.unloaded = entry.index;
            self.loaded_bytes -= entry.cost();
            match &entry.payload {
                Payload::Command(_) if self.has_first_command => entry.payload = Payload::Noop,
                Payload::Command(command) => {
                    self.has_first_command = machine_command(&command.data).is_some()
                }
                _ => {}
            }
        }
    }

    fn begin_before(&mut self, first: LogIndex) {
        self.base = first.prev();
        let known = self.snapshot.unwrap_or_default();
        self.base_term = (known.index == self.base).then_some(known.term);
    }

    /// Handles a snapshot record: see [`Record::Snapshot`](super::Record::Snapshot).
    pub(super) fn snapshot(&mut self, snapshot: EntryId) -> Result<(), FrameError> {
        if snapshot.index == LogIndex::ZERO {
            return Err(FrameError::Gap { found: snapshot.index, last: self.last() });
        }
        FrameError::check_term(snapshot.term, Term(0))?;
        if snapshot.index <= self.snapshot_index() {
            // The preamble of a segment repeats the record.
            return Ok(());
        }
        self.snapshot = Some(snapshot);
        // At the base there is no term to compare: only a snapshot record could have supplied the base's
        // term, and this function would have returned above.
        let keeps = snapshot.index <= self.base || self.term_at(snapshot.index) == Some(snapshot.term);
        if !keeps && !self.is_open {
            self.truncate(0);
            self.unloaded = LogIndex::ZERO;
            (self.base, self.base_term) = (snapshot.index, Some(snapshot.term));
        }
        Ok(())
    }

    /// Ends the reading. Checks that the log is complete from its first entry or from a snapshot.
    pub(super) fn settle(mut self) -> Result<ResolvedLog, RecoveryError> {
        let snapshot = self.snapshot_index();
        if self.first_segment != SegmentNumber::FIRST {
            let file = self.first_segment.prev().file_name();
            if self.snapshot.is_none() {
                return Err(RecoveryError::SegmentMissing { file });
            }
            if self.is_open {
                self.begin_before(snapshot.next());
            }
            if self.base > snapshot {
                return Err(RecoveryError::BeginningMissing { file, first: self.base.next(), snapshot });
            }
        }
        assert!(snapshot <= self.last(), "the log reaches as far as its snapshot");
        let base = match self.base_term {
            Some(term) => EntryId { index: self.base, term },
            None if snapshot == self.base => self.snapshot.unwrap_or_default(),
            // The base needs an index and a term. The removed entry's term is unknown, so the first entry
            // becomes the base.
            None => {
                let first = self.entries.remove(0);
                EntryId { index: first.index, term: first.term }
            }
        };
        Ok(ResolvedLog { base, entries: self.entries, snapshot: self.snapshot })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noop(index: u64, term: u64) -> Entry {
        Entry { index: LogIndex(index), term: Term(term), payload: Payload::Noop }
    }

    fn id(index: u64, term: u64) -> EntryId {
        EntryId { index: LogIndex(index), term: Term(term) }
    }

    #[test]
    fn every_entry_has_its_own_term() {
        let mut read = RecoveredEntries::from(SegmentNumber::FIRST);
        for n in 1..=3 {
            assert!(read.entry(noop(n, n)).is_ok());
        }
        let settled = read.settle().expect("it is whole");
        let terms = [0, 1, 2, 3, 4].map(|index| settled.term_at(LogIndex(index)));
        assert_eq!(terms, [Some(Term(0)), Some(Term(1)), Some(Term(2)), Some(Term(3)), None]);
    }

    /// The snapshot's record comes after entries that the snapshot covers, and after the entries that follow
    /// it.
    #[test]
    fn a_compacted_log_continues_from_the_first_entry_with_a_known_term() {
        for (snapshot, base, kept) in [(id(6, 2), id(6, 2), 2), (id(8, 3), id(7, 2), 1)] {
            let mut read = RecoveredEntries::from(SegmentNumber::FIRST.next());
            for entry in [noop(7, 2), noop(8, 3)] {
                assert!(read.entry(entry).is_ok());
            }
            assert!(read.snapshot(snapshot).is_ok());
            let settled = read.settle().expect("it is whole");
            assert_eq!((settled.base, settled.entries.len()), (base, kept));
            assert_eq!(settled.snapshot, Some(snapshot));
        }
    }
}
