//! The tracks of one server.

use std::collections::BTreeMap;

use raft_core::event_history::{EventHistory, HistoryRecord};
use raft_core::replica::{Action, Event, Replica, Role};
use raft_core::types::{LogIndex, NodeId, Term, Time};
use serde::Serialize;

use super::descriptions;
use super::track::{TimeWindow, Track};

/// A replica at one moment.
#[derive(Clone, Copy)]
pub(crate) struct ReplicaSample<'a> {
    pub(crate) replica: &'a Replica,
    /// Distinguishes the server's processes.
    pub(crate) run: u64,
    /// The time of the timeline.
    pub(crate) now: Time,
    /// The time on the replica's clock.
    pub(crate) local: Time,
    /// The election deadline in the time of the timeline.
    pub(crate) deadline: Time,
}

/// The state of a server's host and network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct HostState {
    pub(crate) up: bool,
    pub(crate) paused: bool,
    pub(crate) empty: bool,
    pub(crate) full: bool,
    /// Whether the server has lost its disk, and has not got its vote back.
    pub(crate) recovering: bool,
    pub(crate) slow: bool,
    /// The positions of the servers that its messages do not reach.
    pub(crate) cut: Vec<usize>,
}

/// The state of a replica.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct ReplicaState {
    role: Role,
    term: Term,
    voted_for: Option<NodeId>,
    may_vote: bool,
    commit: LogIndex,
    durable: LogIndex,
    /// `None` on a leader.
    deadline: Option<u64>,
    /// Empty unless it leads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    followers: Vec<FollowerProgress>,
}

/// A leader's `nextIndex` and `matchIndex` for one follower.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct FollowerProgress {
    id: NodeId,
    next: LogIndex,
    matched: LogIndex,
}

/// The end of a log.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct LogTail {
    entries: Vec<LogCell>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct LogCell {
    index: LogIndex,
    term: Term,
    label: String,
}

/// An entry of a server's event history.
#[derive(Debug, Serialize)]
struct NodeEvent {
    run: u64,
    /// The time of the timeline minus the time on the replica's clock.
    offset: i128,
    note: HistoryRecord,
}

/// The last known state of a process, so that only changes are described.
struct ProcessState {
    run: u64,
    history: EventHistory,
    seq: u64,
    last: (LogIndex, Term),
    commit: LogIndex,
    /// While it leads: how far it knows the followers' logs to match.
    matched: BTreeMap<NodeId, LogIndex>,
}

#[derive(Serialize)]
pub(super) struct ServerTracks {
    pub(super) id: NodeId,
    pub(super) machines: Track<HostState>,
    states: Track<ReplicaState>,
    logs: Track<LogTail>,
    notes: Track<NodeEvent>,
    #[serde(skip)]
    process: Option<ProcessState>,
}

impl ServerTracks {
    pub(super) fn new(id: NodeId) -> ServerTracks {
        ServerTracks {
            id,
            machines: Track::new(300),
            states: Track::new(400),
            logs: Track::new(150),
            notes: Track::new(400),
            process: None,
        }
    }

    fn process(&mut self, sample: ReplicaSample<'_>) -> &mut ProcessState {
        self.process.take_if(|process| process.run != sample.run);
        let consensus = sample.replica.consensus();
        self.process.get_or_insert_with(|| ProcessState {
            run: sample.run,
            history: EventHistory::new(sample.local, sample.replica),
            seq: 0,
            last: (consensus.log().last_index(), consensus.log().last_term()),
            commit: consensus.commit_index(),
            matched: BTreeMap::new(),
        })
    }

    pub(super) fn before_step(&mut self, sample: ReplicaSample<'_>, event: &Event) {
        self.process(sample).history.before_step(sample.local, sample.replica, event);
    }

    pub(super) fn note_state(&mut self, window: &mut TimeWindow, sample: ReplicaSample<'_>) {
        let consensus = sample.replica.consensus();
        let progress = consensus.leadership().into_iter().flat_map(|leadership| leadership.progress());
        let followers = progress.map(|(id, progress)| FollowerProgress {
            id: id.clone(),
            next: progress.next_index,
            matched: progress.match_index,
        });
        let state = ReplicaState {
            role: consensus.role(),
            term: consensus.term(),
            voted_for: consensus.hard_state().voted_for.clone(),
            may_vote: consensus.admission().is_admitted() && consensus.configuration().votes(consensus.id()),
            commit: consensus.commit_index(),
            durable: consensus.log().durable(),
            deadline: consensus.leadership().is_none().then_some(sample.deadline.as_micros()),
            followers: followers.collect(),
        };
        self.states.change(window, sample.now.as_micros(), state);
    }

    /// Notes the end of a turn, and returns sentences about the changes of the log.
    pub(super) fn after_drain(
        &mut self,
        window: &mut TimeWindow,
        sample: ReplicaSample<'_>,
        actions: &[Action],
    ) -> Vec<String> {
        self.note_state(window, sample);
        let now = sample.now.as_micros();
        let log = sample.replica.consensus().log();
        let last = (log.last_index(), log.last_term());
        let process = self.process(sample);
        process.history.after_drain(sample.local, sample.replica, actions);
        let progress = process.progress(sample.replica);
        let is_new = process.seq == 0;
        let has_changed = std::mem::replace(&mut process.last, last) != last;
        if !has_changed && process.seq == process.history.seq() {
            return progress;
        }
        let report = process.history.report(sample.local, sample.replica, process.seq, true);
        process.seq = report.seq;
        let offset = i128::from(now) - i128::from(sample.local.as_micros());
        for note in report.events {
            self.notes.add(window, now, NodeEvent { run: sample.run, offset, note });
        }
        let cell =
            |entry| LogCell { label: descriptions::label(entry), index: entry.index, term: entry.term };
        let entries: Vec<LogCell> = report.log.iter().map(cell).collect();
        let mut lines =
            if has_changed && !is_new { self.differences(sample.replica, &entries) } else { Vec::new() };
        lines.extend(progress);
        self.logs.change(window, now, LogTail { entries });
        lines
    }

    /// Says which entries the log has lost and gained since it was last noted.
    fn differences(&self, replica: &Replica, entries: &[LogCell]) -> Vec<String> {
        let id = &self.id;
        let log = replica.consensus().log();
        let before = self.logs.last().map_or(&[][..], |log| &log.entries);
        let is_gone =
            |cell: &&LogCell| cell.index > log.base().index && log.term_at(cell.index) != Some(cell.term);
        let dropped: Vec<&LogCell> = before.iter().filter(is_gone).collect();
        let is_added = |cell: &&LogCell| {
            before.first().is_none_or(|first| cell.index >= first.index)
                && !before.iter().any(|known| (known.index, known.term) == (cell.index, cell.term))
        };
        let added: Vec<&LogCell> = entries.iter().filter(is_added).collect();
        let dropped = listed(&dropped).map(|list| format!("{id} drops {list}: the leader's log differs."));
        let added = listed(&added).map(|list| format!("{id} appends {list}."));
        dropped.into_iter().chain(added).collect()
    }
}

impl ProcessState {
    /// Says what a leader has learned of its followers' logs, and what a server knows to be committed.
    fn progress(&mut self, replica: &Replica) -> Vec<String> {
        let consensus = replica.consensus();
        let id = consensus.id();
        let mut lines = Vec::new();
        let Some(leadership) = consensus.leadership() else {
            self.matched.clear();
            let commit = consensus.commit_index();
            if self.commit < commit {
                lines.push(format!("{id} learns that the log is committed up to index {commit}."));
            }
            self.commit = commit;
            return lines;
        };
        for (peer, progress) in leadership.progress() {
            let index = progress.match_index;
            if self.matched.insert(peer.clone(), index).unwrap_or_default() < index {
                lines.push(format!("{id} learns that {peer} has stored its log: matchIndex is {index}."));
            }
        }
        let commit = consensus.commit_index();
        if self.commit < commit {
            lines.push(format!("{id} commits its log up to index {commit}."));
        }
        self.commit = commit;
        lines
    }
}

fn listed(cells: &[&LogCell]) -> Option<String> {
    match cells {
        [] => None,
        [one] => Some(format!("“{}” at index {}", one.label, one.index)),
        [first, .., last] => Some(format!("the entries at index {} to {}", first.index, last.index)),
    }
}
