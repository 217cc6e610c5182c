//! The event history as it is reported to clients.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::event::{Heartbeat, HistoryRecord};
use super::metrics::MetricsSample;
use super::ring_buffer::{MAX_HISTORY_RECORDS, MAX_SAMPLES};
use crate::consensus::{Consensus, EntryLog};
use crate::entry::{Command, Payload};
use crate::kv::{self, display};
use crate::notice::Role;
use crate::types::{LogIndex, NodeId, Term};
use crate::{access, describe};

/// How many log entries a report has.
const MAX_ENTRIES: u64 = 12;
/// The maximum length of the text of an entry, in characters.
const MAX_CHARACTERS: usize = 40;
/// A larger command is not decoded for its text, because the replica waits meanwhile.
const MAX_DECODED_BYTES: usize = 64 << 10;

/// The event history of one run of a server's process. Times are microseconds on the replica's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The server.
    pub node_id: NodeId,
    /// Distinguishes the runs of the server. The event history leaves it 0.
    pub run: u64,
    /// The Unix time at which the replica's clock was 0. The event history leaves it 0.
    pub origin_us: u64,
    /// The time of the report.
    pub now_us: u64,
    /// The number of the event history's last change. Pass it as `since` to get only later changes.
    pub seq: u64,
    /// The server's timing.
    pub timing: TimingSettings,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
    /// Its vote in this term.
    pub voted_for: Option<NodeId>,
    /// The highest index that it knows to be committed.
    pub commit_index: LogIndex,
    /// The members that vote.
    pub voters: Vec<NodeId>,
    /// The other members.
    pub learners: Vec<NodeId>,
    /// Its election deadline. `None` on a leader.
    pub timer_us: Option<u64>,
    /// The last heartbeats that it has heard from its leader, or sent as the leader.
    pub beats: Vec<Heartbeat>,
    /// The last entries of its log, oldest first.
    pub log: Vec<LogEntry>,
    /// The samples, oldest first.
    pub samples: Vec<MetricsSample>,
    /// The events, in the order in which the server noted them.
    pub events: Vec<HistoryRecord>,
}

/// A server's timing, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimingSettings {
    /// The heartbeat interval.
    pub heartbeat_us: u64,
    /// The shortest election timeout.
    pub timeout_min_us: u64,
    /// The maximum election timeout.
    pub timeout_max_us: u64,
}

/// An entry of the log, in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// Whether the server knows that it is committed.
    pub committed: bool,
    /// Its kind.
    pub kind: EntryKind,
    /// What a write does, such as `x=9`. `None` unless the reader may see keys and values.
    pub text: Option<String>,
}

/// The kinds of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryKind {
    /// A leader's first entry.
    Start,
    /// A command.
    Write,
    /// A configuration.
    Members,
    /// A mark for a snapshot.
    Snapshot,
    /// A higher level.
    Level,
    /// The entry is only on the disk, or only a later release knows its kind.
    #[serde(other)]
    Unknown,
}

impl Report {
    /// Adds a later report, which may have only the changes since this one. A report of another run replaces
    /// this one.
    pub fn absorb(&mut self, later: Report) {
        let earlier = core::mem::replace(self, later);
        if earlier.run != self.run {
            return;
        }
        let mut events = earlier.events;
        events.retain(|note| self.events.iter().all(|new| new.id != note.id));
        self.events = joined(events, core::mem::take(&mut self.events), MAX_HISTORY_RECORDS);
        let mut samples = earlier.samples;
        samples.retain(|sample| self.samples.first().is_none_or(|new| sample.seq < new.seq));
        self.samples = joined(samples, core::mem::take(&mut self.samples), MAX_SAMPLES);
    }
}

fn joined<T>(mut earlier: Vec<T>, later: Vec<T>, max: usize) -> Vec<T> {
    earlier.extend(later);
    earlier.drain(..earlier.len().saturating_sub(max));
    earlier
}

/// Returns the voters and the other members.
pub(super) fn members(consensus: &Consensus) -> (Vec<NodeId>, Vec<NodeId>) {
    let configuration = consensus.configuration();
    configuration.members().map(|(id, _)| id.clone()).partition(|id| configuration.is_voter(id))
}

/// Returns the last entries of a log.
pub(super) fn tail(log: &EntryLog, committed: LogIndex, with_text: bool) -> Vec<LogEntry> {
    let last = log.last_index().0;
    let before = last.saturating_sub(MAX_ENTRIES).max(log.base().index.0);
    let entry = |index: LogIndex| {
        let payload = log.get(index).map(|entry| &entry.payload);
        let kind = match payload {
            Some(Payload::Noop | Payload::Genesis(_)) => EntryKind::Start,
            Some(Payload::Command(_)) => EntryKind::Write,
            Some(Payload::Configuration(_)) => EntryKind::Members,
            Some(Payload::Snapshot) => EntryKind::Snapshot,
            Some(Payload::Level(_)) => EntryKind::Level,
            None => EntryKind::Unknown,
        };
        let text = match payload {
            Some(Payload::Command(command)) if with_text => Some(shortened(text_of(command))),
            _ => None,
        };
        Some(LogEntry { index, term: log.term_at(index)?, committed: index <= committed, kind, text })
    };
    (before + 1..=last).map(LogIndex).filter_map(entry).collect()
}

fn text_of(command: &Command) -> String {
    // The right to read all keys does not include the commands of objects.
    if crate::parts::is_for_object(&command.data) {
        return "a command for an object".to_owned();
    }
    if command.data.len() > MAX_DECODED_BYTES {
        return format!("a command of {} bytes", command.data.len());
    }
    match kv::Command::decode(&access::without_caller(&command.data)) {
        Some(kv::Command::Set { key, value }) => {
            format!("{}={}", display::text(key.as_str().as_bytes()), display::value(&value))
        }
        _ => describe::command(command),
    }
}

fn shortened(text: String) -> String {
    if text.chars().nth(MAX_CHARACTERS).is_none() {
        return text;
    }
    text.chars().take(MAX_CHARACTERS - 1).chain(['…']).collect()
}
