//! Tests the flight recorder of `raft_core::recording`. From some turn on, a recording of a process is made
//! until the process ends. Then the recording is replayed. The replay must return the same actions, and
//! reach the same state to the last byte.

use bytes::Bytes;
use raft_core::disk::SnapshotFile;
use raft_core::kv::{self, ListingResult, QueryAnswer, Store};
use raft_core::recording::{Header, Observer, Recorder, ReplayError, ReplayStep, replay_observed};
use raft_core::replica::{Action, CheckpointBase, Event, Observation, Replica, Reply, ResumeError};
use raft_core::state_machine::StateMachine;
use raft_core::types::{EntryId, NodeId, Time};

use super::World;
use crate::checks::unsynced_bytes;

/// In worlds that make recordings, a recording begins at one in this many turns.
const START_ONE_IN: u64 = 400;

/// A new file begins after each snapshot, as in a node, and also at one in this many turns.
const NEW_FILE_ONE_IN: u64 = 50;

const PROGRAM: &str = "the simulator's";

/// A recording that is being made.
pub(crate) struct Recording {
    recorder: Recorder,
    bytes: Vec<u8>,
    /// The log before the first file.
    base: CheckpointBase,
    /// The actions that the replica returned.
    actions: Vec<Action>,
    /// The number of actions before each file.
    files: Vec<usize>,
    /// The latest snapshot when the last file began.
    snapshot: Option<EntryId>,
    /// The number of the first file that began after that snapshot.
    file_after_snapshot: usize,
    /// Whether the replica has had input since its last drain. Only whole turns are recorded.
    is_in_turn: bool,
}

impl Recording {
    pub(crate) fn step(&mut self, now: Time, event: &Event) {
        self.is_in_turn = true;
        self.recorder.step(now, event);
    }

    pub(crate) fn observe(&mut self, now: Time, observation: &Observation) {
        self.is_in_turn = true;
        self.recorder.observe(now, observation);
    }

    fn begin(&mut self, node_id: &NodeId, replica: &Replica) {
        self.bytes.extend_from_slice(self.recorder.begin(&header(node_id), &replica.checkpoint()));
        let latest = replica.consensus().latest_snapshot();
        if latest != self.snapshot {
            self.snapshot = latest;
            self.file_after_snapshot = self.files.len();
        }
        self.files.push(self.actions.len());
    }
}

/// Collects the actions of a replay, and checks the log of the replica that it resumes.
struct ReplayedServer {
    at: usize,
    actions: Vec<Action>,
}

impl Observer for ReplayedServer {
    fn tell(&mut self, _: Time, step: ReplayStep<'_>) {
        if let ReplayStep::Action(action) = step {
            self.actions.push(action.clone());
        }
    }

    fn after_drain(&mut self, _: Time, replica: &Replica, _: &[Action]) {
        unsynced_bytes::check(self.at, replica.consensus().log());
    }
}

fn header(node_id: &NodeId) -> Header {
    Header { program: PROGRAM.to_owned(), node_id: node_id.clone(), began_unix_ms: 0 }
}

/// Whether both actions respond to one query, and a server has compacted the requested revision. A store has
/// the changes since the snapshot with which its process began, and a replay may begin with a later one.
fn forgets(then: &Action, now: &Action) -> bool {
    let answer = |action: &Action| match action {
        Action::Answer { token, reply: Reply::Found(answer) } => Some((*token, is_forgotten(answer))),
        _ => None,
    };
    let (Some(then), Some(now)) = (answer(then), answer(now)) else { return false };
    then.0 == now.0 && (then.1 || now.1)
}

fn is_forgotten(result: &[u8]) -> bool {
    let result = match kv::Response::decode(result).map(|response| response.reply) {
        Some(kv::Reply::Found(result)) => result,
        Some(reply) => return matches!(reply, kv::Reply::Compacted { .. }),
        None => QueryAnswer::decode(result),
    };
    matches!(result, QueryAnswer::Compacted { .. } | QueryAnswer::Listed(ListingResult::Compacted { .. }))
}

impl World {
    /// Records the end of a server's turn, which returned these actions. Or decides whether to begin a
    /// recording.
    pub(super) fn record_turn(&mut self, at: usize, actions: &[Action]) {
        if !self.is_recorded {
            return;
        }
        let Some(mut recording) = self.nodes[at].recording.take() else {
            // A replay cannot repeat the effects of corrupted memory. It has the committed entries, not
            // corrupted ones.
            let is_whole = !self.is_damaged(at);
            let is_whole = is_whole && self.nodes[at].replica.as_ref().is_some_and(Replica::has_checkpoint);
            if is_whole && self.recording_rng.one_in(START_ONE_IN) {
                self.begin_recording(at);
            }
            return;
        };
        let replica = self.nodes[at].replica.as_ref().expect("it is up");
        recording.bytes.extend_from_slice(recording.recorder.drained(replica, actions.len()));
        recording.actions.extend_from_slice(actions);
        recording.is_in_turn = false;
        let has_new_snapshot = replica.consensus().latest_snapshot() != recording.snapshot;
        let is_due = self.recording_rng.one_in(NEW_FILE_ONE_IN) || has_new_snapshot;
        if is_due && replica.has_checkpoint() {
            recording.begin(&self.nodes[at].id, replica);
        }
        self.nodes[at].recording = Some(recording);
    }

    fn begin_recording(&mut self, at: usize) {
        let base = self.beginning_at(at);
        let recorder = Recorder::new();
        let mut recording = Recording {
            recorder,
            bytes: Vec::new(),
            base,
            actions: Vec::new(),
            files: Vec::new(),
            snapshot: None,
            file_after_snapshot: 0,
            is_in_turn: false,
        };
        let node = &self.nodes[at];
        recording.begin(&node.id, node.replica.as_ref().expect("it is up"));
        self.log_story(|| format!("n{} is recorded from here on", at + 1));
        self.nodes[at].recording = Some(recording);
    }

    /// Whether a process keeps the snapshot that its log continues from. While it installs one, it does not.
    fn begins_with_a_snapshot(&self, at: usize) -> bool {
        let consensus = self.nodes[at].replica.as_ref().expect("it is up").consensus();
        consensus.log().base().index <= consensus.oldest_snapshot().unwrap_or_default().index
    }

    /// Returns the process's log, and the snapshot that it continues from.
    fn beginning_at(&self, at: usize) -> CheckpointBase {
        let log = self.nodes[at].replica.as_ref().expect("it is up").consensus().log();
        // Those that are only on the disk are committed.
        let committed = self.checks.committed().iter().map(|(entry, _)| entry);
        let cold = committed.filter(|entry| entry.index > log.base().index && entry.index <= log.cold());
        let entries = cold.chain(log.range(log.first_index()..=log.last_index())).cloned().collect();
        CheckpointBase { base: log.base(), entries, snapshot: self.snapshot_at(at) }
    }

    /// Returns the file of the oldest snapshot that a process keeps.
    fn snapshot_at(&self, at: usize) -> Option<Bytes> {
        let oldest = self.nodes[at].replica.as_ref().expect("it is up").consensus().oldest_snapshot()?;
        let name = SnapshotFile::Whole(oldest.index).file_name();
        Some(self.nodes[at].disk.seen().remove(&name).expect("a snapshot that is kept is there").into())
    }

    /// Ends the recording of a process, and replays it.
    pub(super) fn end_recording(&mut self, at: usize) {
        let Some(mut recording) = self.nodes[at].recording.take() else { return };
        // A process can die after a snapshot, before it has a checkpoint for the next file.
        let latest = self.consensus(at).expect("it is up").latest_snapshot();
        let file_after_snapshot = (recording.snapshot == latest).then_some(recording.file_after_snapshot);
        // End with a checkpoint, so that the replay compares the whole state. A process can die between a
        // handshake and the turn for it, and a node makes checkpoints only between turns.
        let node = &self.nodes[at];
        if let Some(replica) = node.replica.as_ref().filter(|it| it.has_checkpoint() && !recording.is_in_turn)
        {
            recording.begin(&node.id, replica);
        }
        // Sometimes replay with the present log, as a user would later find it. A snapshot may have replaced
        // its beginning.
        let is_late = self.recording_rng.one_in(2) && self.begins_with_a_snapshot(at);
        let base = if is_late { self.beginning_at(at) } else { recording.base };
        let mut machine = || -> Box<dyn StateMachine> { Box::new(Store::new()) };
        let mut replayed = ReplayedServer { at, actions: Vec::new() };
        let summary =
            match replay_observed(&recording.bytes, Some(base), PROGRAM, &mut machine, &mut replayed) {
                Ok(summary) => summary,
                Err(ReplayError::Resume(ResumeError::TooOld { .. }))
                    if is_late && file_after_snapshot.is_none() =>
                {
                    return;
                }
                Err(error) => panic!("Replay: of n{}, {error}", at + 1),
            };
        assert!(is_late || summary.passed_over == 0, "Replay: n{}'s log is as it was", at + 1);
        let is_complete = file_after_snapshot.is_none_or(|file| summary.passed_over <= file);
        assert!(is_complete, "Replay: n{} skips events after its latest snapshot", at + 1);
        let again = replayed.actions;
        let recorded = &recording.actions[recording.files[summary.passed_over]..];
        let other = recorded.iter().zip(&again).find(|(then, now)| then != now && !forgets(then, now));
        assert_eq!(other, None, "Replay: n{} does something else", at + 1);
        assert_eq!(recorded.len(), again.len(), "Replay: n{} does as much", at + 1);
        assert_eq!(summary.torn_bytes, 0, "Replay: what was recorded is whole");
        self.counts.replayed += summary.events;
    }
}
