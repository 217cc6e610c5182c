//! Reads the committed entries that are only on the disk, part by part, as they are applied: those that
//! recovery has left there, and those that were evicted while an object was behind. So neither a restart nor
//! a blocked object makes the memory grow with the log.
//!
//! To the log these entries are cold. They are applied from a second log, which has only the current parts.

use alloc::boxed::Box;
use alloc::format;

use super::Replica;
use super::background_io::BackgroundIoPurpose;
use crate::consensus::EntryLog;
use crate::disk::{BackgroundOp, BackgroundOutcome};
use crate::entry::Entry;
use crate::log::StoredEntries;
use crate::types::{EntryId, LogIndex};

/// How many bytes of entries to read at a time. Each read passes over a whole segment.
const PART_BYTES: u32 = 8 << 20;

/// The cold entries that are being applied.
#[derive(Clone, Debug, Default)]
pub(super) struct LogReplay {
    /// The entries that were read, or evicted after they were dispatched, and are not settled yet.
    entries: Option<Box<EntryLog>>,
    /// The first entry of the latest part. The next part is read while this one is applied.
    latest_part: LogIndex,
    is_reading: bool,
}

impl LogReplay {
    /// Drops what was read, because the replay begins again at an earlier entry.
    pub(super) fn rewind(&mut self) {
        self.entries = None;
        self.latest_part = LogIndex::ZERO;
    }

    /// Keeps an evicted entry that is dispatched, because an object's response and the state hash need it.
    /// `settled` is the last entry that is not needed any more.
    #[cold]
    pub(super) fn keep(&mut self, settled: EntryId, entry: Entry) {
        let entries = self.entries_after(settled);
        entries.append(entry);
        entries.mark(entries.last_index(), entries.last_index());
    }

    /// The entries so far, which continue from the last settled one.
    fn entries_after(&mut self, settled: EntryId) -> &mut EntryLog {
        // A snapshot from the leader may have replaced the state.
        self.entries.take_if(|entries| entries.last_index() < settled.index);
        self.entries.get_or_insert_with(|| Box::new(EntryLog::after(settled, [].into())))
    }

    /// The log that has the content of an entry that is not settled yet.
    #[inline]
    pub(super) fn log_with<'a>(&'a self, index: LogIndex, log: &'a EntryLog) -> &'a EntryLog {
        self.entries.as_deref().filter(|_| index <= log.cold()).unwrap_or(log)
    }
}

impl Replica {
    /// Whether entries that are only on the disk have yet to be applied, or are being read.
    pub(super) fn is_replaying(&self) -> bool {
        self.last_applied() < self.consensus.log.cold() || self.storage.replay.is_reading
    }

    /// How far entries can be dispatched without reading from the disk.
    #[inline]
    pub(super) fn last_loaded(&self) -> LogIndex {
        if self.handed_out >= self.consensus.log.cold() {
            return self.consensus.log.last_index();
        }
        let read = self.storage.replay.entries.as_ref().map(|entries| entries.last_index());
        read.unwrap_or_default().max(self.handed_out)
    }

    /// Frees the entries that are settled, and reads the next part.
    #[inline]
    pub(super) fn read_for_replay(&mut self) {
        if !self.is_replaying() {
            self.storage.replay.entries = None;
        } else if !self.reads_own_snapshot() {
            self.continue_replay();
        }
    }

    #[cold]
    fn continue_replay(&mut self) {
        let settled = self.last_applied();
        let Some(term) = self.consensus.log.term_at(settled) else { return };
        let replay = &mut self.storage.replay;
        let entries = replay.entries_after(EntryId { index: settled, term });
        entries.compact(settled);
        entries.evict_through(settled);
        let next = entries.last_index().next();
        if replay.is_reading || self.handed_out.next() < replay.latest_part {
            return;
        }
        let Some(StoredEntries { first, files }) = self.stored_entries(next) else { return };
        self.storage.replay.latest_part = next;
        self.storage.replay.is_reading = true;
        self.background_io.push(
            BackgroundIoPurpose::Replaying,
            BackgroundOp::Entries { files, first, max_bytes: PART_BYTES },
        );
    }

    /// Handles the entries that were read.
    pub(super) fn replay_part_read(&mut self, outcome: BackgroundOutcome) {
        let read = self.decode_entries(outcome);
        let settled = self.last_applied();
        let cold = self.consensus.log.cold();
        let replay = &mut self.storage.replay;
        replay.is_reading = false;
        let first = replay.latest_part;
        // Unless a snapshot has replaced them meanwhile.
        let is_needed =
            |entries: &&mut Box<EntryLog>| first > settled && entries.last_index().next() == first;
        let Some(entries) = replay.entries.as_mut().filter(is_needed) else { return };
        match read {
            Ok(read) => {
                read.into_iter()
                    .take_while(|entry| entry.index <= cold)
                    .for_each(|entry| entries.append(entry));
                entries.mark(entries.last_index(), entries.last_index());
            }
            Err(reason) => self.fail(format!("entry {first} cannot be read from the log: {reason}")),
        }
    }
}
