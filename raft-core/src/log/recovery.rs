//! Recovers the log: reads the segments in order, frame by frame, until the log ends.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::entries::{RecoveredEntries, ResolvedLog};
use super::error::RecoveryError;
use super::format::{FrameSeq, SEGMENT_HEADER, SegmentNumber};
use super::identity::{IDENTITY_FILE, Identity};
use super::preamble::Preamble;
use super::records::{self, PayloadError};
use super::repair::{Tail, search, settle};
use super::segment::{Frame, Segment};
use super::writer::{LogEnd, SegmentExtents, Writer};
use super::{LogOptions, Record, segments_among};
use crate::disk::{DiskOp, FileName, ReadDisk, SnapshotFile, UnrecordedSnapshot};
use crate::entry::Entry;
use crate::rollback_detection::{DiskRecords, Writers};
use crate::snapshot::{self, Reader};
use crate::types::{ClusterId, EntryId, HardState, Incarnation, Level, LogIndex, NodeId, Term};

/// What recovery found in a data directory.
#[derive(Clone, Debug)]
pub enum Recovery {
    /// No server's data: the directory is empty, or an interrupted [`create`](super::create) left files in
    /// it. Create the log (again).
    Empty,
    /// A server's log.
    Found(Box<Recovered>),
}

/// A recovered log.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The server that the directory belongs to.
    pub identity: Identity,
    /// Continues the log. Use it only after the repairs have been executed.
    pub writer: Writer,
    /// The last hard state stored.
    pub hard_state: HardState,
    /// The entry before the first of `entries`.
    pub base: EntryId,
    /// All entries after the base, without a gap.
    pub entries: Vec<Entry>,
    /// The last entry that the latest snapshot covers: not before the base, and not after the last entry.
    /// The snapshot's file exists, but recovery has not read it.
    pub snapshot: Option<EntryId>,
    /// A lower bound of the commit index, not after the last entry.
    pub commit_hint: LogIndex,
    /// The peers' incarnations.
    pub peers: BTreeMap<NodeId, Incarnation>,
    /// Whether the server may vote.
    pub admitted: bool,
    /// The server's incarnation: the directory's, unless the server has been given a new one since.
    pub incarnation: Incarnation,
    /// The cluster's level, as recorded in the log.
    pub level: Level,
    /// The members' durable positions.
    pub disks: DiskRecords,
    /// The processes that wrote the end of the log.
    pub writers: Writers,
    /// Older complete snapshots from which the log can also continue, the oldest first. A follower may
    /// still be receiving one of them.
    pub earlier: Vec<EntryId>,
    /// Files of snapshots newer than the latest one recorded in the log, the oldest first. Such a file is a
    /// partly received snapshot whose transfer can resume, or one completed just before the process ended.
    pub later: Vec<UnrecordedSnapshot>,
    /// Other snapshot files. They have no use and can be removed at any time.
    pub leftovers: Vec<FileName>,
    /// What recovery truncated from the end of the log, if anything. It held nothing acknowledged, but should
    /// be logged.
    pub torn: Option<TornTail>,
    /// Operations to run as one synced batch before anything acts on the recovered state. They clear the
    /// cut-off tail. They also rewrite frames that an earlier process wrote but may not have flushed:
    /// recovery may have read these from the operating system's cache, so a power failure could still lose
    /// them.
    pub repairs: Vec<DiskOp>,
}

impl Recovered {
    /// The last entry of the log, or its base if it has no entries.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.base, |last| EntryId { index: last.index, term: last.term })
    }
}

/// The end of a log that a crash left incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment.
    pub file: FileName,
    /// Offset of the cut, in bytes.
    pub offset: u64,
    /// How many bytes were dropped, in this segment and those after it.
    pub dropped_bytes: u64,
    /// How many frame headers were found among them.
    pub frames: u64,
}

/// Reads a data directory. It changes nothing: see [`Recovered::repairs`].
///
/// # Errors
/// When the directory belongs to another server, or anything in it is missing, corrupt or out of place in a
/// way that a crash does not explain. The server must not start from such a directory.
pub fn recover(
    disk: &dyn ReadDisk,
    node_id: &NodeId,
    options: LogOptions,
) -> Result<Recovery, RecoveryError> {
    let found = recover_partly(disk, node_id, options, usize::MAX)?;
    Ok(found.map_or(Recovery::Empty, |found| Recovery::Found(Box::new(found.recovered))))
}

/// A recovered log whose older commands were left on the disk. A replica that starts from it reads them as it
/// applies them.
#[derive(Clone, Debug)]
pub struct PartlyLoaded {
    pub(crate) recovered: Recovered,
    /// The last entry whose command may be missing. It is committed.
    pub(crate) unloaded: LogIndex,
}

impl PartlyLoaded {
    /// What recovery found. Among its entries, no-ops stand in for the commands that were left on the disk.
    /// The first command for a state machine is always there, because it shows whose log this is.
    #[must_use]
    pub fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// The last entry whose command may have been left on the disk.
    #[must_use]
    pub fn unloaded(&self) -> LogIndex {
        self.unloaded
    }
}

/// Like [`recover`], but keeps only about `max_bytes` of committed commands in memory. Returns `None` in
/// place of [`Recovery::Empty`].
///
/// # Errors
/// As [`recover`].
pub fn recover_partly(
    disk: &dyn ReadDisk,
    node_id: &NodeId,
    options: LogOptions,
    max_bytes: usize,
) -> Result<Option<PartlyLoaded>, RecoveryError> {
    let found = read_partly(disk, node_id, options, max_bytes)?;
    found.iter().try_for_each(|found| check_last_term(&found.recovered))?;
    Ok(found)
}

fn check_last_term(found: &Recovered) -> Result<(), RecoveryError> {
    let last = found.last();
    let term = found.hard_state.term;
    if last.term > term {
        return Err(RecoveryError::EntryAhead { entry: last.index, found: last.term, term });
    }
    Ok(())
}

/// Like [`recover_partly`], but accepts a last entry whose term is higher than the stored term.
pub(super) fn read_partly(
    disk: &dyn ReadDisk,
    node_id: &NodeId,
    options: LogOptions,
    max_bytes: usize,
) -> Result<Option<PartlyLoaded>, RecoveryError> {
    let names = disk.list()?;
    let numbers = segments_among(&names);
    if !names.iter().any(|name| name == IDENTITY_FILE) {
        return check_unused(disk, &numbers).map(|()| None);
    }
    let identity = Identity::decode(&disk.read(IDENTITY_FILE)?)
        .map_err(|problem| RecoveryError::Identity { problem })?;
    if identity.node_id != *node_id {
        return Err(RecoveryError::WrongNode { found: identity.node_id, expected: node_id.clone() });
    }
    // Even an empty log has its first segment.
    let first = numbers.first().copied().unwrap_or(SegmentNumber::FIRST);
    let last = numbers.last().copied().unwrap_or(SegmentNumber::FIRST);
    let mut walk = RecoveryScan::new(first);
    // The segments from the one with the last valid frame on. Only after the last segment is read is it
    // clear where the log ends.
    let mut tail: Vec<Segment> = Vec::new();
    let mut offset = SEGMENT_HEADER;
    let mut incomplete = None;
    let mut expected = first;
    for number in numbers {
        if number != expected {
            return Err(RecoveryError::SegmentMissing { file: expected.file_name() });
        }
        expected = number.next();
        let segment = Segment::load(disk, number, identity.incarnation)?;
        if let Err(error) = segment.check_header() {
            check_uninitialized(&segment, first, last, error)?;
            incomplete = Some(number);
            continue;
        }
        let highest = walk.extents.take_highest();
        let end = walk.segment(&segment)?;
        walk.entries.unload(walk.preamble.commit_hint, max_bytes);
        if end.is_none() {
            walk.extents.note(highest);
        }
        if let Some(end) = end {
            for passed in tail.drain(..) {
                // Frame 0 counts as durable: all frames found here are durable once the repairs are executed.
                walk.extents.close(passed.number, highest, FrameSeq(0));
            }
            offset = end;
        }
        tail.push(segment);
        // Check after each segment, so that a log corrupt near its start fails before it is all in memory.
        search(&tail, offset, walk.last.next())?;
    }
    if tail.is_empty() {
        return Err(RecoveryError::SegmentMissing { file: last.file_name() });
    }
    let snapshots = names.iter().filter_map(|name| SnapshotFile::from_file_name(name)).collect();
    let unloaded = walk.entries.unloaded;
    let recovered =
        finish(disk, identity, options, walk, Tail { segments: tail, offset, incomplete }, snapshots)?;
    Ok(Some(PartlyLoaded { recovered, unloaded }))
}

/// Without an identity file, the directory may hold only the empty first segment of an interrupted
/// creation.
fn check_unused(disk: &dyn ReadDisk, numbers: &[SegmentNumber]) -> Result<(), RecoveryError> {
    let Some(&last) = numbers.last() else { return Ok(()) };
    let unused = last == SegmentNumber::FIRST
        && Segment::load(disk, last, Incarnation(0)).map(|segment| segment.is_unused())?;
    if unused { Ok(()) } else { Err(RecoveryError::IdentityMissing { file: last.file_name() }) }
}

/// Accepts a segment with an invalid header or length if a crash interrupted its creation: it must be the
/// last segment, not the first, and hold no data.
fn check_uninitialized(
    segment: &Segment,
    first: SegmentNumber,
    last: SegmentNumber,
    error: RecoveryError,
) -> Result<(), RecoveryError> {
    let explained =
        matches!(error, RecoveryError::SegmentHeader { .. } | RecoveryError::SegmentLength { .. });
    let in_use = segment.number == first || segment.number != last || !segment.is_unused();
    if explained && !in_use { Ok(()) } else { Err(error) }
}

/// What recovery has read so far.
struct RecoveryScan {
    first_segment: SegmentNumber,
    last: FrameSeq,
    last_crc: u32,
    /// The highest frame that another frame names as durable.
    proven: FrameSeq,
    /// The frames after `proven`, each with the operation that writes it again.
    unproven: VecDeque<(FrameSeq, DiskOp)>,
    preamble: Preamble,
    entries: RecoveredEntries,
    extents: SegmentExtents,
}

impl RecoveryScan {
    fn new(first_segment: SegmentNumber) -> RecoveryScan {
        RecoveryScan {
            first_segment,
            last: FrameSeq(0),
            last_crc: 0,
            proven: FrameSeq(0),
            unproven: VecDeque::new(),
            preamble: Preamble::default(),
            entries: RecoveredEntries::from(first_segment),
            extents: SegmentExtents::default(),
        }
    }

    /// Reads the frames of a segment that continue the log. Returns the offset after the last one, or
    /// `None` if there is none.
    fn segment(&mut self, segment: &Segment) -> Result<Option<usize>, RecoveryError> {
        let mut offset = SEGMENT_HEADER;
        if segment.number == self.first_segment && segment.number != SegmentNumber::FIRST {
            self.begin_after_compaction(segment)?;
        }
        while let Some(frame) = self.continuation(segment, offset)? {
            self.frame(segment, offset, &frame)?;
            offset = frame.end;
        }
        Ok((offset > SEGMENT_HEADER).then_some(offset))
    }

    /// The segments before this one were removed. That happens only after this segment's first frame is
    /// durable, so it must be readable.
    fn begin_after_compaction(&mut self, segment: &Segment) -> Result<(), RecoveryError> {
        let Some(first) = segment.frame(SEGMENT_HEADER) else {
            return Err(RecoveryError::FirstFrame { file: segment.file() });
        };
        self.last = FrameSeq(first.header.seq.0.saturating_sub(1));
        self.last_crc = first.header.previous;
        Ok(())
    }

    fn continuation(&self, segment: &Segment, offset: usize) -> Result<Option<Frame>, RecoveryError> {
        let expected = self.last.next();
        // Within a segment, a frame is only ever followed by the next one. If a segment's first frame is
        // not the next one, `settle` decides: the frames before it may have been in flight.
        if offset > SEGMENT_HEADER
            && let Some((header, _)) = segment.frame_header(offset)
            && header.seq != expected
        {
            let file = segment.file();
            let found = header.seq;
            return Err(RecoveryError::FrameGap { file, offset: offset as u64, found, expected });
        }
        let continues =
            |frame: &Frame| frame.header.seq == expected && frame.header.previous == self.last_crc;
        Ok(segment.frame(offset).filter(continues))
    }

    fn frame(&mut self, segment: &Segment, offset: usize, frame: &Frame) -> Result<(), RecoveryError> {
        let failed = |reason| reason_at(segment.file(), offset as u64, reason);
        records::decode(&frame.payload, |record| self.record(record)).map_err(failed)?;
        self.last = frame.header.seq;
        self.last_crc = frame.crc;
        self.proven = self.proven.max(frame.header.synced);
        let data = segment.bytes.slice(offset..frame.end);
        let again = DiskOp::Write { file: segment.file(), offset: offset as u64, data };
        self.unproven.push_back((frame.header.seq, again));
        while self.unproven.pop_front_if(|(seq, _)| *seq <= self.proven).is_some() {}
        Ok(())
    }

    fn record(&mut self, record: Record) -> Result<(), FrameError> {
        if let Record::HardState(hard_state) = &record {
            FrameError::check_term(hard_state.term, Term(0))?;
        }
        if let Record::Level(found) = record
            && found > Level::LATEST
        {
            return Err(FrameError::Level { found });
        }
        self.preamble.note(&record);
        match record {
            Record::Snapshot { index, term } => self.entries.snapshot(EntryId { index, term }),
            Record::Entry(entry) => {
                self.extents.note(entry.index);
                self.entries.entry(entry)
            }
            _ => Ok(()),
        }
    }
}

/// No server reaches this term: peers' messages stop at [`Term::MAX`], and each election of its own adds
/// one.
const MAX_STORED_TERM: Term = Term(2 * Term::MAX.0);

pub(super) enum FrameError {
    Unreadable(PayloadError),
    Gap { found: LogIndex, last: LogIndex },
    Term { found: Term, min: Term, max: Term },
    Level { found: Level },
}

impl FrameError {
    pub(super) fn check_term(found: Term, min: Term) -> Result<(), FrameError> {
        let max = MAX_STORED_TERM;
        if (min..=max).contains(&found) { Ok(()) } else { Err(FrameError::Term { found, min, max }) }
    }
}

impl From<PayloadError> for FrameError {
    fn from(unreadable: PayloadError) -> FrameError {
        FrameError::Unreadable(unreadable)
    }
}

fn reason_at(file: FileName, offset: u64, reason: FrameError) -> RecoveryError {
    match reason {
        FrameError::Unreadable(PayloadError::Version(found)) => {
            RecoveryError::Version { file, found: u32::from(found) }
        }
        FrameError::Unreadable(PayloadError::Record) => RecoveryError::UnknownRecord { file, offset },
        FrameError::Gap { found, last } => RecoveryError::EntryGap { file, offset, found, last },
        FrameError::Level { found } => RecoveryError::Level { file, found },
        FrameError::Term { found, min, max } => RecoveryError::Term { file, offset, found, min, max },
    }
}

fn finish(
    disk: &dyn ReadDisk,
    identity: Identity,
    options: LogOptions,
    walk: RecoveryScan,
    tail: Tail,
    snapshots: Vec<SnapshotFile>,
) -> Result<Recovered, RecoveryError> {
    let settled = settle(&tail, walk.last)?;
    let found = walk.entries.settle()?;
    let SnapshotFiles { earlier, later, leftovers } =
        classify_snapshot_files(disk, snapshots, &found, identity.cluster_id)?;
    let ResolvedLog { base, entries, snapshot } = found;
    let again = walk.unproven.into_iter().map(|(_, write)| write);
    let repairs = settled.removals.into_iter().chain(settled.clearing).chain(again).collect();
    let ending = &tail.segments[0];
    let end = LogEnd {
        segment: ending.number,
        size: ending.bytes.len() as u64,
        offset: tail.offset as u64,
        prepared: settled.prepared,
        last: walk.last,
        last_crc: walk.last_crc,
        extents: walk.extents,
    };
    let preamble = walk.preamble;
    let last_index = LogIndex(base.index.0 + entries.len() as u64);
    let known = preamble.commit_hint.max(snapshot.unwrap_or_default().index);
    Ok(Recovered {
        hard_state: preamble.hard_state.clone(),
        base,
        commit_hint: known.min(last_index),
        peers: preamble.peers.clone(),
        admitted: preamble.admitted,
        incarnation: preamble.incarnation.unwrap_or(identity.incarnation),
        level: preamble.level,
        disks: preamble.disks.clone(),
        writers: preamble.writers,
        writer: Writer::resume(identity.incarnation, options, end, preamble),
        entries,
        snapshot,
        earlier,
        later,
        leftovers,
        torn: settled.torn,
        repairs,
        identity,
    })
}

/// Snapshot files, sorted by use.
struct SnapshotFiles {
    earlier: Vec<EntryId>,
    later: Vec<UnrecordedSnapshot>,
    leftovers: Vec<FileName>,
}

/// Sorts the snapshot files. The latest recorded snapshot must exist. For newer files, reads which snapshot
/// they belong to.
fn classify_snapshot_files(
    disk: &dyn ReadDisk,
    mut files: Vec<SnapshotFile>,
    settled: &ResolvedLog,
    cluster_id: Option<ClusterId>,
) -> Result<SnapshotFiles, RecoveryError> {
    let latest = settled.snapshot.unwrap_or_default().index;
    let whole = SnapshotFile::Whole(latest);
    if settled.snapshot.is_some() && !files.contains(&whole) {
        return Err(RecoveryError::SnapshotMissing { file: whole.file_name() });
    }
    files.sort_unstable_by_key(|file| (file.index(), *file));
    let mut reported = SnapshotFiles { earlier: Vec::new(), later: Vec::new(), leftovers: Vec::new() };
    for file in files {
        match (file, settled.term_at(file.index())) {
            _ if file.index() > latest => match unrecorded(disk, file, cluster_id) {
                Some(later) => reported.later.push(later),
                None => reported.leftovers.push(file.file_name()),
            },
            _ if file == whole => {}
            (SnapshotFile::Whole(index), Some(term)) => reported.earlier.push(EntryId { index, term }),
            _ => reported.leftovers.push(file.file_name()),
        }
    }
    Ok(reported)
}

/// Reads which snapshot an unrecorded file belongs to. Returns `None` if the header is unreadable or names
/// another cluster. That does not prevent a start, because nothing ever relied on such a file.
fn unrecorded(
    disk: &dyn ReadDisk,
    file: SnapshotFile,
    cluster_id: Option<ClusterId>,
) -> Option<UnrecordedSnapshot> {
    let name = file.file_name();
    let start = disk.read_start(&name, snapshot::MAX_HEADER_BYTES).ok()?;
    let mut reader = Reader::new(name);
    reader.feed(start);
    let header = reader.header().ok()??;
    let is_ours = cluster_id.is_none_or(|ours| ours == header.cluster_id) && header.index == file.index();
    let snapshot = EntryId { index: header.index, term: header.term };
    is_ours.then_some(UnrecordedSnapshot { file, snapshot })
}
