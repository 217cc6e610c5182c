//! Checks that servers of the first release keep working in a mixed-version cluster. They must not receive
//! anything that they cannot read. Until the cluster version (`Level`) rises, the first release must be able
//! to start from every disk.
//!
//! This file lists separately what the first release can read. If you add a kind of message, entry or
//! record, list it here as unreadable.

use raft_core::disk::DiskOp;
use raft_core::entry::{Entry, Payload};
use raft_core::kv::Store;
use raft_core::log::{Record, SegmentNumber};
use raft_core::message::{ForwardOutcome, Message};
use raft_core::state_machine::StateMachine;
use raft_core::types::{Level, LogIndex};

use super::ServerView;
use super::log_records::{records, written};
use crate::disk::Files;

/// Offset of the first frame in a segment.
const SEGMENT_HEADER: usize = 64;

#[derive(Default)]
pub(crate) struct BackwardCompatibility {
    /// Whether a leader has appended a higher cluster version to its log.
    is_over: bool,
}

impl BackwardCompatibility {
    /// Checks a server's log, which has not changed up to `kept`. Returns the new cluster version if this
    /// server has just raised it as leader.
    pub(crate) fn check(&mut self, server: &ServerView<'_>, kept: LogIndex) -> Option<Level> {
        let consensus = server.replica.consensus();
        let log = consensus.log();
        let from = kept.next().max(log.first_index());
        let mut raised = None;
        for entry in log.range(from..=log.last_index()) {
            let Payload::Level(level) = entry.payload else { continue };
            self.is_over = true;
            let is_own = consensus.leadership().is_some() && entry.term == consensus.term();
            raised = is_own.then_some(level).or(raised);
        }
        raised
    }

    /// Checks that the first release can read what the server writes. Until the cluster version rises, an
    /// operator may downgrade the server to that release.
    pub(crate) fn writes(&self, server: &ServerView<'_>, ops: &[DiskOp]) {
        if self.is_over && server.replica.consensus().supported_level() > Level::FIRST {
            return;
        }
        let unreadable = written(ops).find(|record| !can_read_record(record));
        assert_eq!(unreadable, None, "First Release: {} writes what that cannot read", server.id);
    }
}

/// Whether the first release can read a message. `level_at` is the level at which the cluster ran at a
/// log index.
pub(crate) fn can_read_message(message: &Message, level_at: impl Fn(LogIndex) -> Level) -> bool {
    match message {
        Message::Hello(_)
        | Message::Welcome { .. }
        | Message::HelloRejected(_)
        | Message::RequestVote(_)
        | Message::VoteReply(_)
        | Message::AppendReply(_)
        | Message::InstallReply(_)
        | Message::TimeoutNow { .. }
        | Message::ReadIndex { .. }
        | Message::ReadIndexReply { .. }
        | Message::Administer { .. }
        | Message::AdministerReply { .. }
        | Message::Diverged { .. } => true,
        // As leader, it would append a command that it cannot apply.
        Message::Forward { command, .. } => Store::new().level_of(&command.data) == Level::FIRST,
        Message::AppendEntries(append) => append.entries.iter().all(can_read_entry),
        Message::ForwardReply { outcome, .. } => !matches!(outcome, ForwardOutcome::LevelTooLow(_)),
        // The snapshot's file contains the cluster version at its index.
        Message::InstallSnapshot(install) => {
            install.chunk.is_none() || level_at(install.snapshot.index) == Level::FIRST
        }
        Message::Durable { .. } | Message::Disks { .. } => false,
    }
}

fn can_read_entry(entry: &Entry) -> bool {
    match entry.payload {
        Payload::Noop
        | Payload::Genesis(_)
        | Payload::Command(_)
        | Payload::Configuration(_)
        | Payload::Snapshot => true,
        Payload::Level(_) => false,
    }
}

fn can_read_record(record: &Record) -> bool {
    match record {
        Record::Entry(entry) => can_read_entry(entry),
        Record::HardState(_)
        | Record::Peer { .. }
        | Record::Admitted
        | Record::CommitHint(_)
        | Record::Snapshot { .. } => true,
        Record::Level(_) | Record::Renewed(_) | Record::Disks(_) | Record::Run(_) => false,
    }
}

/// Whether the first release can start from these files.
pub(crate) fn can_read_disk(files: &Files) -> bool {
    let segments = files.iter().filter(|(name, _)| SegmentNumber::from_file_name(name).is_some());
    let frames = segments.filter_map(|(_, file)| file.get(SEGMENT_HEADER..));
    frames.flat_map(records).all(|record| can_read_record(&record))
}
