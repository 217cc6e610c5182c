//! Takes snapshots of this server's state while it continues to serve clients (paper §7).
//!
//! A leader appends marks to the log, and every server freezes its state when it applies a mark. So servers
//! take their snapshots at the same log indexes, except for replacements (`replacing`), and the files for one
//! index are identical. After the freeze, each turn of the replica collects a bounded number of bytes and
//! writes them to the disk in the background.
//!
//! A server that is still busy with its previous snapshot skips a mark. A server that cannot write a snapshot
//! drops it, keeps the log, and retries with backoff (`replacing`).

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::super::Replica;
use super::super::background_io::BackgroundIoPurpose;
use super::receiving::IncomingSnapshot;
use crate::disk::{BackgroundOp, BackgroundOutcome, SnapshotFile};
use crate::entry::{Entry, Payload};
use crate::notice::Notice;
use crate::snapshot::{Header, Piece, Writer};
use crate::task::Task;
use crate::types::{Applied, EntryId, Level, LogIndex, Term, Time};

/// The maximum bytes of pieces collected in one turn, unless a single piece is longer.
const TURN_BYTES: usize = 128 << 10;

/// The minimum bytes in one write, except for the last.
const WRITE_BYTES: usize = 64 << 10;

/// The file is synced after this many bytes, because a sync of the log may have to wait for all unsynced
/// bytes on the disk.
const FLUSH_EVERY: u64 = 1 << 20;

/// While the log mostly adds to the state, a snapshot frees little. The log then grows by this many times the
/// size of the last snapshot before the next.
const GROWING_STATE_FACTOR: u64 = 3;

/// Snapshots are taken to free disk space once the state is smaller by this factor than it has been.
const SHRINK_FACTOR: u64 = 4;

/// How long each of them waits, so that a deletion can end and followers can finish the previous snapshot.
const SHRINK_DELAY: Duration = Duration::from_secs(10);

/// How much the log has to grow before the next snapshot is taken. One of the two limits has to be exceeded
/// since the last mark, and the growth has to exceed the size of the last snapshot. So snapshots never write
/// more to the disk than the log does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotEvery {
    /// The limit in bytes of entries.
    pub bytes: u64,
    /// The limit in entries.
    pub entries: u64,
}

impl Default for SnapshotEvery {
    /// 64 MiB, or a million entries.
    fn default() -> SnapshotEvery {
        SnapshotEvery { bytes: 64 << 20, entries: 1_000_000 }
    }
}

/// The state of this server's snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotProgress {
    /// The log index of the latest snapshot whose file is complete; 0 if there is none.
    pub index: LogIndex,
    /// The length of its file in bytes; 0 if this process neither took nor received it.
    pub bytes: u64,
    /// The log index of the snapshot that is being taken.
    pub taking: Option<LogIndex>,
    /// The number of snapshots that this process has taken.
    pub taken: u64,
    /// How long the last of them took, from freezing the state to the complete file.
    pub took: Duration,
    /// Why the last attempt failed, for the operator. `None` once a later attempt has succeeded.
    pub problem: Option<String>,
    /// The snapshot that is being received from a leader.
    pub receiving: Option<SnapshotPart>,
    /// The last mark at which this process took no snapshot, because it was busy with another or could not
    /// write it.
    pub missed: LogIndex,
}

/// How much of a snapshot has been received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// The log index of the snapshot.
    pub index: LogIndex,
    /// The number of bytes of its file received from the start without a gap.
    pub bytes: u64,
}

/// How much the log has grown since the last mark.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct LogGrowth {
    bytes: u64,
    entries: u64,
}

/// Decides when to take a snapshot, and stores the results of earlier ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in super::super) struct SnapshotScheduler {
    every: SnapshotEvery,
    growth: LogGrowth,
    /// The bytes of the entries that this process has applied before the last mark.
    earlier_bytes: u64,
    /// The largest size of the state between the last two marks, and since the last one. The kept snapshots
    /// and the log need disk space for that much.
    peak_sizes: [u64; 2],
    /// When a mark is due because the state has shrunk.
    shrunk_mark_at: Option<Time>,
    /// A mark that this server has appended as the leader and not applied yet.
    put: Option<EntryId>,
    /// Whether a mark is due now, however little the log has grown.
    is_wanted: bool,
    /// The length of the last snapshot in bytes.
    pub(super) bytes: u64,
    taken: u64,
    pub(super) problem: Option<String>,
    /// When to replace a missing snapshot.
    pub(super) replace_at: Option<Time>,
    /// How many attempts to replace one were planned since the last snapshot at a mark.
    pub(super) replacements: u32,
    /// Only reported to the operator, like `missed`. The replica's behaviour does not depend on them.
    #[serde(skip)]
    took: Duration,
    #[serde(skip)]
    missed: LogIndex,
    /// No snapshot is taken before this index. Like `found_bytes`, it is only set in a replica with objects,
    /// which no checkpoint resumes.
    #[serde(skip)]
    pub(in super::super) min_index: LogIndex,
    /// The length of the snapshot from which this process has started.
    #[serde(skip)]
    found_bytes: u64,
}

impl SnapshotScheduler {
    pub(in super::super) fn new(every: SnapshotEvery) -> SnapshotScheduler {
        SnapshotScheduler { every, ..SnapshotScheduler::default() }
    }

    /// Makes the next mark due now.
    pub(in super::super) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Notes an applied entry.
    #[inline]
    pub(in super::super) fn applied(&mut self, entry: &Entry) {
        if matches!(entry.payload, Payload::Snapshot) {
            self.earlier_bytes += (entry.cost() as u64) + core::mem::take(&mut self.growth).bytes;
            self.peak_sizes = [self.peak_sizes[1], 0];
            self.shrunk_mark_at = None;
            self.replacements = 0;
        } else {
            self.growth.bytes += entry.cost() as u64;
            self.growth.entries += 1;
        }
    }

    /// The bytes of all entries that this process has applied.
    pub(super) fn applied_bytes(&self) -> u64 {
        self.earlier_bytes + self.growth.bytes
    }

    /// Notes the size of the state after entries were applied. If it has shrunk so much since the last mark
    /// that snapshots will follow, returns by how many bytes.
    #[inline]
    pub(super) fn note_size(&mut self, size: u64, now: Time) -> u64 {
        self.peak_sizes[1] = self.peak_sizes[1].max(size);
        let peak = self.peak_sizes[0].max(self.peak_sizes[1]);
        let has_shrunk = peak > self.every.bytes && size < peak / SHRINK_FACTOR;
        self.shrunk_mark_at = has_shrunk.then(|| self.shrunk_mark_at.unwrap_or(now + SHRINK_DELAY));
        if has_shrunk { self.peak_sizes[1] - size } else { 0 }
    }

    /// Records that the state was not frozen at this mark.
    pub(in super::super) fn skipped(&mut self, mark: LogIndex) {
        self.missed = mark;
    }

    fn is_due(&self, now: Time) -> bool {
        let LogGrowth { bytes, entries } = self.growth;
        let has_grown = bytes > self.every.bytes || entries > self.every.entries;
        self.is_wanted
            || (has_grown && bytes > self.last_bytes() * self.growth_factor())
            || self.shrunk_mark_at.is_some_and(|at| at <= now)
    }

    fn last_bytes(&self) -> u64 {
        if self.bytes == 0 { self.found_bytes } else { self.bytes }
    }

    /// By how many times the size of the last snapshot the log has to grow.
    fn growth_factor(&self) -> u64 {
        let added = self.peak_sizes[1].saturating_sub(self.peak_sizes[0]);
        if added > self.growth.bytes / 2 { GROWING_STATE_FACTOR } else { 1 }
    }

    /// Whether a mark that this leader appended in `term` is not applied yet.
    fn is_put(&self, term: Term, applied: LogIndex) -> bool {
        self.put.is_some_and(|put| put.term == term && put.index > applied)
    }
}

/// A state that was frozen when a mark was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct FrozenState {
    pub(in super::super) at: EntryId,
    pub(in super::super) level: Level,
    /// Whether the other servers take a snapshot there too.
    pub(in super::super) is_mark: bool,
}

/// A snapshot that is being taken.
#[derive(Clone)]
pub(in super::super) struct SnapshotBuilder {
    at: EntryId,
    since: Time,
    writer: Writer,
    source: PieceSource,
    /// Whether an operation for this snapshot is in progress.
    is_busy: bool,
    /// Whether the state machine works on the next piece on another thread.
    awaits_piece: bool,
    unflushed: u64,
    /// Its index and state hash, if it is compared with those of the other servers.
    compared_at: Option<Applied>,
}

/// Where the next piece comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PieceSource {
    Sessions,
    Machine,
    /// There are no more pieces, and the end of the file is ready to be written.
    Collected,
    /// Everything is written, and the file is getting its final name.
    Finishing,
}

impl fmt::Debug for SnapshotBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SnapshotBuilder { at, writer, source, is_busy, .. } = self;
        let taken = writer.taken();
        write!(f, "Taking {{ at: {at}, source: {source:?}, taken: {taken}, is_busy: {is_busy} }}")
    }
}

impl SnapshotBuilder {
    fn new(at: EntryId, since: Time, header: &Header, is_mark: bool) -> SnapshotBuilder {
        SnapshotBuilder {
            at,
            since,
            writer: Writer::new(header),
            source: PieceSource::Sessions,
            is_busy: true,
            awaits_piece: false,
            unflushed: 0,
            compared_at: is_mark.then_some(Applied { index: at.index, hash: header.state_hash }),
        }
    }

    fn part(&self) -> SnapshotFile {
        SnapshotFile::Part(self.at.index)
    }

    /// Whether work can continue without waiting for the disk or the state machine.
    pub(in super::super) fn has_more(&self) -> bool {
        !self.is_busy && !self.awaits_piece
    }

    /// The next operation, if enough bytes are ready.
    fn operation(&mut self) -> Option<BackgroundOp> {
        let file = self.part().file_name();
        if self.source == PieceSource::Collected && self.writer.ready() == 0 {
            self.source = PieceSource::Finishing;
            let name = SnapshotFile::Whole(self.at.index).file_name();
            return Some(BackgroundOp::Finish { file, length: self.writer.taken(), name });
        }
        if self.source != PieceSource::Collected && self.writer.ready() < WRITE_BYTES {
            return None;
        }
        let offset = self.writer.taken();
        let data = self.writer.take();
        self.unflushed += data.len() as u64;
        let sync = self.unflushed >= FLUSH_EVERY;
        if sync {
            self.unflushed = 0;
        }
        Some(BackgroundOp::Write { file, offset, data, sync })
    }
}

impl Replica {
    /// Declares that an object's files may include all entries up to the stored commit index, so that no
    /// snapshot can be taken before it. With the length of the latest snapshot, the next one is not due
    /// earlier than without the restart. Call this before the first [`Replica::step`].
    pub fn expect_resumed_objects(&mut self, snapshot_bytes: u64) {
        let marks = &mut self.snapshots.marks;
        marks.min_index = self.consensus.commit_index;
        marks.found_bytes = snapshot_bytes;
    }

    /// Appends a mark to the log if this server leads and a mark is due.
    #[inline]
    pub(in super::super) fn mark_snapshot(&mut self) {
        let leads = self.consensus.leads() && !self.consensus.is_transferring();
        if leads && (self.snapshots.marks.is_due(self.now) || self.is_snapshot_requested()) {
            self.put_mark();
        }
    }

    /// Appends marks, one at a time, until followers get no entry before this index. Only for a leader.
    pub(in super::super) fn compact_log_before(&mut self, index: LogIndex) {
        let retained = self.consensus.snapshots.iter().rev().take(super::RETAINED_SNAPSHOTS).next_back();
        if retained.map_or(LogIndex::ZERO, |oldest| oldest.index) < index
            && self.snapshots.marks.problem.is_none()
        {
            self.put_mark_if_idle();
        }
    }

    /// Appends a mark, unless a snapshot is about to be kept, or none can be taken.
    pub(super) fn put_mark_if_idle(&mut self) {
        if self.consensus.next_snapshot.is_none()
            && !self.consensus.is_transferring()
            && !self.machine.has_halted()
        {
            self.put_mark();
        }
    }

    #[cold]
    fn put_mark(&mut self) {
        let marks = &self.snapshots.marks;
        let is_free = !self.snapshots.is_frozen() && !self.is_restoring();
        let is_put = marks.is_put(self.consensus.term(), self.handed_out);
        if !is_free || is_put || !self.machine.takes_snapshots() {
            return;
        }
        let index = self.consensus.append_own(Payload::Snapshot);
        let mark = EntryId { index, term: self.consensus.term() };
        let marks = &mut self.snapshots.marks;
        marks.put = Some(mark);
        marks.is_wanted = false;
        self.snapshot_requests_marked(mark);
    }

    /// Asks the leader for a mark if this server is a follower and wants one.
    pub(in super::super) fn request_mark_from_leader(&mut self) {
        let has_room = !self.consensus.disk.is_full();
        if !self.snapshots.marks.is_wanted || !has_room {
            return;
        }
        if self.send_task_to_leader(&Task::Snapshot) {
            self.snapshots.marks.is_wanted = false;
        }
    }

    /// Whether this leader has appended a mark, or has begun a snapshot, that is not yet durable.
    pub(super) fn is_snapshot_pending(&self) -> bool {
        self.snapshots.marks.is_put(self.consensus.term(), self.handed_out)
            || self.snapshots.is_frozen()
            || self.consensus.next_snapshot.is_some()
    }

    /// The last entry of the snapshot that is being taken.
    pub(super) fn taking_at(&self) -> Option<EntryId> {
        let frozen = self.snapshots.frozen.map(|frozen| frozen.at);
        self.snapshots.taking.as_ref().map(|taking| taking.at).or(frozen)
    }

    /// Begins to write the frozen state, if its mark has just been settled.
    pub(in super::super) fn begin_taking(&mut self) {
        let settled = self.last_applied();
        let Some(FrozenState { at, level, is_mark }) =
            self.snapshots.frozen.take_if(|frozen| frozen.at.index <= settled)
        else {
            return;
        };
        self.note_snapshot_offset(at.index);
        let state_hash = self.chain.at(at.index).expect("the latest hashes are remembered");
        // This never happens, because entry 1 of every log names the cluster.
        let Some(cluster_id) = self.consensus.cluster_id else { return self.thaw() };
        let (configuration_index, configuration) = self.consensus.configuration_at(at.index);
        let header = Header {
            cluster_id,
            index: at.index,
            term: at.term,
            state_hash,
            configuration_index,
            configuration: configuration.clone(),
            level,
        };
        // Remove what an earlier process left of this snapshot first. Later, this would remove the new file.
        let later = core::mem::take(&mut self.snapshots.later).into_iter();
        let (left, later): (Vec<_>, Vec<_>) = later.partition(|later| later.file.index() <= at.index);
        self.snapshots.later = later;
        self.remove_in_background(left.into_iter().map(|left| left.file.file_name()));
        let taking = SnapshotBuilder::new(at, self.now, &header, is_mark);
        let file = taking.part().file_name();
        self.snapshots.taking = Some(taking);
        self.consensus.next_snapshot = Some(at);
        self.background_io.push(BackgroundIoPurpose::Taking(at.index), BackgroundOp::Create { file });
    }

    /// Writes the next bytes of the snapshot that is being taken.
    pub(in super::super) fn take_snapshot(&mut self) {
        let Some(mut taking) = self.snapshots.taking.take_if(|taking| !taking.is_busy) else { return };
        let collected = self.collect_pieces(&mut taking);
        if collected.is_ok()
            && let Some(op) = taking.operation()
        {
            taking.is_busy = true;
            self.background_io.push(BackgroundIoPurpose::Taking(taking.at.index), op);
        }
        self.snapshots.taking = Some(taking);
        if let Err(problem) = collected {
            self.taking_failed(problem);
        }
    }

    /// Collects pieces until there are enough for a turn. Fails if the state cannot become a snapshot.
    fn collect_pieces(&mut self, taking: &mut SnapshotBuilder) -> Result<(), String> {
        let mut bytes = 0;
        taking.awaits_piece = false;
        while bytes < TURN_BYTES && taking.writer.ready() < WRITE_BYTES {
            let piece = match taking.source {
                PieceSource::Sessions => self.sessions.next_piece().map(Piece::Sessions),
                PieceSource::Machine => self.machine.next_piece().map(Piece::Machine),
                PieceSource::Collected | PieceSource::Finishing => return Ok(()),
            };
            match piece {
                // The next piece takes long to find, so the search continues in the next turn.
                Some(piece) if piece.bytes().is_empty() => {
                    taking.awaits_piece = taking.source == PieceSource::Machine && self.machine.is_busy();
                    return Ok(());
                }
                Some(piece) => {
                    bytes += piece.bytes().len();
                    taking.writer.piece(&piece);
                }
                None if taking.source == PieceSource::Sessions => taking.source = PieceSource::Machine,
                None => {
                    self.machine.snapshot_problem().map_or(Ok(()), Err)?;
                    taking.source = PieceSource::Collected;
                    taking.writer.finish();
                    taking.compared_at.into_iter().for_each(|at| self.compare_snapshot(at));
                    self.thaw();
                }
            }
        }
        Ok(())
    }

    /// Handles the outcome of a background operation.
    pub(in super::super) fn take_io_done(&mut self, index: LogIndex, outcome: BackgroundOutcome) {
        let Some(taking) = self.snapshots.taking.as_mut().filter(|taking| taking.at.index == index) else {
            return;
        };
        match outcome {
            Err(error) => {
                self.taking_failed(error.reason);
                self.snapshots.marks.replace_later(self.now);
            }
            Ok(_) if taking.source == PieceSource::Finishing => {
                let at = taking.at;
                let bytes = taking.writer.taken();
                let took = self.now.since(taking.since);
                self.snapshots.taking = None;
                let marks = &mut self.snapshots.marks;
                marks.bytes = bytes;
                marks.took = took;
                marks.problem = None;
                marks.taken += 1;
                marks.replace_at.take_if(|_| index >= self.consensus.log().unavailable());
                self.file_complete(at);
                self.snapshot_requests_complete(at, bytes);
                self.consensus.notify(Notice::SnapshotTaken { index, bytes });
            }
            Ok(_) => taking.is_busy = false,
        }
    }

    fn taking_failed(&mut self, reason: String) {
        let Some(SnapshotBuilder { at, .. }) = self.snapshots.taking else { return };
        self.abandon_taking();
        self.snapshot_requests_failed(at, &reason);
        let marks = &mut self.snapshots.marks;
        marks.missed = at.index;
        marks.problem = Some(reason.clone());
        self.consensus.notify(Notice::SnapshotNotTaken { index: at.index, reason });
    }

    /// Drops the snapshot that is being taken, if there is one.
    pub(in super::super) fn abandon_taking(&mut self) {
        if self.snapshots.frozen.take().is_some() {
            self.thaw();
        }
        if let Some(taking) = self.snapshots.taking.take() {
            self.thaw();
            self.consensus.next_snapshot = None;
            self.background_io.forget(BackgroundIoPurpose::Taking(taking.at.index));
            self.remove_in_background([taking.part().file_name()]);
        }
    }

    fn thaw(&mut self) {
        self.machine.thaw();
        self.sessions.thaw();
    }

    /// The state of this server's snapshots.
    #[must_use]
    pub fn snapshots(&self) -> SnapshotProgress {
        let marks = &self.snapshots.marks;
        SnapshotProgress {
            index: self.consensus.snapshots.back().map_or(LogIndex::ZERO, |last| last.index),
            bytes: marks.bytes,
            taking: self.taking_at().map(|at| at.index),
            taken: marks.taken,
            took: marks.took,
            problem: marks.problem.clone(),
            receiving: self.snapshots.receiving.as_ref().map(IncomingSnapshot::part),
            missed: marks.missed,
        }
    }
}

#[cfg(test)]
mod tests;
