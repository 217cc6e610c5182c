//! Encodes records and decides where they go. It returns disk operations and performs none itself.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::format::{
    ALIGNMENT, FRAME_HEADER, FrameHeader, FramePosition, FrameSeq, SEGMENT_HEADER, SegmentHeader,
    SegmentNumber, align,
};
use super::identity::Identity;
use super::preamble::Preamble;
use super::records::{self, RECORD_VERSION};
use super::{LogOptions, Record};
use crate::checksum::checksum;
use crate::disk::{DiskOp, FileName};
use crate::entry::Entry;
use crate::types::{Incarnation, LogIndex};

/// Encodes the frames of the log.
///
/// The writer requires that operations run in the order given, and that a flush covers all operations
/// before it, whatever their file. After a failed operation the writer must not be used again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Writer {
    incarnation: Incarnation,
    /// Zero if the server keeps no log on a disk.
    segment_size: u64,
    /// The current segment, its length, and the offset of the next frame: a multiple of 8, at most `size`.
    segment: SegmentNumber,
    size: u64,
    offset: u64,
    /// Length of the next segment, if its creation was requested.
    prepared: Option<u64>,
    /// The last frame encoded, and the crc of its header.
    last: FrameSeq,
    last_crc: u32,
    /// `durable <= last`.
    durable: FrameSeq,
    preamble: Preamble,
    extents: SegmentExtents,
}

/// The highest entry index in each segment, which decides when the segment can be removed. Truncated
/// entries count too.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SegmentExtents {
    /// The segments before the current one, the oldest first.
    closed: VecDeque<ClosedSegment>,
    /// The highest entry index in the current segment; zero if it has no entry.
    highest: LogIndex,
}

/// A segment that is full.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ClosedSegment {
    number: SegmentNumber,
    /// Its highest entry index; zero if it has no entry.
    highest: LogIndex,
    /// The first frame of the next segment, whose preamble repeats the state that is not in entries.
    next: FrameSeq,
}

impl SegmentExtents {
    /// Records that the current segment holds an entry at `index`.
    pub(super) fn note(&mut self, index: LogIndex) {
        self.highest = self.highest.max(index);
    }

    /// Returns the highest entry index of the current segment and resets it for the next segment.
    pub(super) fn take_highest(&mut self) -> LogIndex {
        core::mem::take(&mut self.highest)
    }

    /// Records a full segment. `next` is the first frame of the segment after it.
    pub(super) fn close(&mut self, number: SegmentNumber, highest: LogIndex, next: FrameSeq) {
        self.closed.push_back(ClosedSegment { number, highest, next });
    }
}

/// Where recovery found the end of the log.
pub(super) struct LogEnd {
    pub(super) segment: SegmentNumber,
    pub(super) size: u64,
    pub(super) offset: u64,
    pub(super) prepared: Option<u64>,
    pub(super) last: FrameSeq,
    pub(super) last_crc: u32,
    pub(super) extents: SegmentExtents,
}

/// Creates a new log. Returns the writer, and the operations that create the files: run them as one synced
/// batch before using the writer.
///
/// The identity file is written last. If a directory has none and its first segment holds no frame,
/// [`recover`](super::recover) treats it as an interrupted creation and reports it as empty.
#[must_use]
pub fn create(identity: &Identity, options: LogOptions) -> (Writer, Vec<DiskOp>) {
    let size = segment_size(options);
    let first = SegmentNumber::FIRST;
    let end = LogEnd {
        segment: first,
        size,
        offset: SEGMENT_HEADER as u64,
        prepared: None,
        last: FrameSeq(0),
        last_crc: 0,
        extents: SegmentExtents::default(),
    };
    let writer = Writer::resume(identity.incarnation, options, end, Preamble::default());
    // These zeros change nothing. But a write waits until its file exists, so the identity file is written
    // after the segment even if segments are prepared in the background. An identity without a segment
    // therefore means that the segment was lost.
    let wait = DiskOp::Write {
        file: first.file_name(),
        offset: writer.offset,
        data: Bytes::from_static(&[0; ALIGNMENT]),
    };
    let ops = vec![writer.prepare(first, size), wait, identity.store()];
    (writer, ops)
}

impl Writer {
    /// Continues a log after `end`. Everything before it must be durable when the first new frame is
    /// written.
    pub(super) fn resume(
        incarnation: Incarnation,
        options: LogOptions,
        end: LogEnd,
        preamble: Preamble,
    ) -> Writer {
        let LogEnd { segment, size, offset, prepared, last, last_crc, extents } = end;
        let writer = Writer {
            incarnation,
            segment_size: segment_size(options),
            segment,
            size,
            offset,
            prepared,
            last,
            last_crc,
            durable: last,
            preamble,
            extents,
        };
        writer.check();
        writer
    }

    /// Makes the writer count frames without encoding them, for a server that keeps no log on a disk. It then
    /// returns no operations.
    #[must_use]
    pub fn without_disk(self) -> Writer {
        Writer { segment_size: 0, ..self }
    }

    /// Encodes the records as the next frame. Run the operations in this order, after those of all earlier
    /// calls. The caller decides whether to flush them.
    ///
    /// After a flush that started after these operations has completed, call [`Writer::note_durable`].
    ///
    /// # Panics
    /// When a snapshot record follows an entry. If the frame starts a segment, the preamble already names
    /// that snapshot, and no entry after a snapshot record may be one that the snapshot covers.
    pub fn append(&mut self, records: &[Record]) -> (FrameSeq, Vec<DiskOp>) {
        self.append_entries(records, core::iter::empty(), &[])
    }

    /// Like [`Writer::append`], for `records`, then `entries`, then `rest`. Copies no entry except into the
    /// frame.
    pub(crate) fn append_entries<'a>(
        &mut self,
        records: &[Record],
        entries: impl Iterator<Item = &'a Entry> + Clone,
        rest: &[Record],
    ) -> (FrameSeq, Vec<DiskOp>) {
        let mut after_entries = records.iter().skip_while(|it| !matches!(it, Record::Entry(_))).chain(rest);
        let is_snapshot = |record: &Record| matches!(record, Record::Snapshot { .. });
        assert!(!after_entries.any(is_snapshot), "a snapshot is recorded before a frame's entries");
        let mut size_hint = 0;
        for record in records.iter().chain(rest) {
            self.preamble.note(record);
            size_hint += records::size_hint(record);
        }
        if self.segment_size == 0 {
            self.last = self.last.next();
            return (self.last, Vec::new());
        }
        let mut ops = Vec::with_capacity(2);
        let mut frame = start_frame(size_hint + entries.clone().map(Entry::cost).sum::<usize>());
        if self.starts_segment() {
            frame = self.encode_preamble(frame);
        }
        let mut highest = LogIndex::ZERO;
        for record in records {
            records::encode(record, &mut frame);
            if let Record::Entry(entry) = record {
                highest = highest.max(entry.index);
            }
        }
        entries.for_each(|entry| {
            records::encode_entry(entry, &mut frame);
            highest = highest.max(entry.index);
        });
        for record in rest {
            records::encode(record, &mut frame);
        }
        if !self.fits(&frame) {
            frame = self.rotate_segment(frame, &mut ops);
        }
        self.extents.note(highest);
        let length = frame.len() - FRAME_HEADER;
        frame.extend_from_slice(&[0; ALIGNMENT]);
        frame.truncate(FRAME_HEADER + align(length));
        let header = FrameHeader {
            length: length as u64,
            payload_crc: checksum(&frame[FRAME_HEADER..FRAME_HEADER + length]),
            previous: self.last_crc,
            seq: self.last.next(),
            synced: self.durable,
        };
        let place =
            FramePosition { incarnation: self.incarnation, segment: self.segment, offset: self.offset };
        let (raw, crc) = header.encode(place);
        frame[..FRAME_HEADER].copy_from_slice(&raw);

        self.last = header.seq;
        self.last_crc = crc;
        self.offset += frame.len() as u64;
        ops.push(DiskOp::Write {
            file: self.segment.file_name(),
            offset: place.offset,
            data: Bytes::from(frame),
        });
        if self.prepared.is_none() && self.offset >= self.size / 2 {
            ops.push(self.prepare_next(self.segment_size));
        }
        self.check();
        (self.last, ops)
    }

    /// All frames up to this one are durable: a flush that began after their operations has completed.
    /// After a crash, recovery uses this number to decide whether an unreadable frame was only in flight.
    /// So never call this because an unsynced batch completed.
    pub fn note_durable(&mut self, frame: FrameSeq) {
        assert!(frame <= self.last, "frame {frame} is durable and was never laid out");
        self.durable = self.durable.max(frame);
    }

    /// The last frame encoded.
    #[must_use]
    pub fn last_frame(&self) -> FrameSeq {
        self.last
    }

    /// The last frame known to be durable.
    #[cfg(test)]
    pub(crate) fn durable_frame(&self) -> FrameSeq {
        self.durable
    }

    /// The segment that holds the last frame.
    #[must_use]
    pub fn segment(&self) -> SegmentNumber {
        self.segment
    }

    /// The oldest segment, if all its entries are before `up_to` and the next segment is known to begin
    /// with a durable frame. It may be removed once the record of a snapshot that covers `up_to` is
    /// durable. Remove one segment at a time, and call [`Writer::segment_removed`] after each. State that
    /// is not in entries is not lost: later segments repeat it.
    ///
    /// # Panics
    /// When no recorded snapshot covers `up_to`.
    #[must_use]
    pub fn oldest_dispensable(&self, up_to: LogIndex) -> Option<FileName> {
        let snapshot = self.preamble.snapshot.unwrap_or_default();
        assert!(up_to <= snapshot.index, "what is removed is in a snapshot");
        let oldest = self.extents.closed.front()?;
        (oldest.highest < up_to && oldest.next <= self.durable).then(|| oldest.number.file_name())
    }

    /// The segments that may have the entry at an index, the oldest first.
    #[must_use]
    pub(crate) fn segments_with(&self, index: LogIndex) -> Vec<FileName> {
        let closed = self.extents.closed.iter().filter(|closed| closed.highest >= index);
        closed.map(|closed| closed.number).chain([self.segment]).map(SegmentNumber::file_name).collect()
    }

    /// The oldest segment was removed, and its removal is durable.
    pub fn segment_removed(&mut self) {
        self.extents.closed.pop_front();
    }

    fn starts_segment(&self) -> bool {
        self.offset == SEGMENT_HEADER as u64
    }

    fn fits(&self, frame: &[u8]) -> bool {
        self.offset + align(frame.len()) as u64 <= self.size
    }

    fn encode_preamble(&self, mut frame: Vec<u8>) -> Vec<u8> {
        for record in self.preamble.records() {
            records::encode(&record, &mut frame);
        }
        frame
    }

    /// Starts the next segment with a frame that does not fit into the current one.
    fn rotate_segment(&mut self, frame: Vec<u8>, ops: &mut Vec<DiskOp>) -> Vec<u8> {
        let frame = if self.starts_segment() {
            frame
        } else {
            let records = &frame[FRAME_HEADER + 1..];
            let mut longer = self.encode_preamble(start_frame(records.len() + 256));
            longer.extend_from_slice(records);
            longer
        };
        let needed = (SEGMENT_HEADER + align(frame.len())) as u64;
        if self.prepared.is_none_or(|size| size < needed) {
            // A prepared segment that is too short is created again with the length needed: it holds no
            // data yet.
            ops.push(self.prepare_next(needed.max(self.segment_size)));
        }
        let highest = self.extents.take_highest();
        self.extents.close(self.segment, highest, self.last.next());
        self.segment = self.segment.next();
        self.size = self.prepared.take().unwrap_or(needed);
        self.offset = SEGMENT_HEADER as u64;
        frame
    }

    fn prepare_next(&mut self, size: u64) -> DiskOp {
        self.prepared = Some(size);
        self.prepare(self.segment.next(), size)
    }

    fn prepare(&self, number: SegmentNumber, size: u64) -> DiskOp {
        let head = SegmentHeader { number, incarnation: self.incarnation, size }.encode();
        DiskOp::Prepare { file: number.file_name(), size, head }
    }

    fn check(&self) {
        assert!(self.offset >= SEGMENT_HEADER as u64 && self.offset <= self.size, "beyond the segment");
        assert!(self.offset.is_multiple_of(ALIGNMENT as u64), "a frame that is not aligned");
        assert!(self.durable <= self.last, "a durable frame that was never laid out");
    }
}

/// A frame with space for its header, followed by the version of its records.
#[inline]
fn start_frame(hint: usize) -> Vec<u8> {
    let mut frame = Vec::with_capacity(FRAME_HEADER + 1 + hint + ALIGNMENT);
    frame.resize(FRAME_HEADER, 0);
    frame.push(RECORD_VERSION);
    frame
}

fn segment_size(options: LogOptions) -> u64 {
    options.segment_size.max(LogOptions::MIN_SEGMENT_SIZE).next_multiple_of(ALIGNMENT as u64)
}
