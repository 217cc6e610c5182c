//! The event loop's supervision of objects: hangs and timeouts, the end of their replay, and the snapshots
//! that they need.

use std::cell::OnceCell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raft_core::message::Message;
use raft_core::replica::{Event, Role};
use raft_core::types::{LogIndex, Time};

use super::Driver;
use crate::machine::RunningObject;

/// The minimum time between the snapshots that objects request. It is also at least this many times the
/// duration of the last snapshot.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(5);
const SNAPSHOT_INTERVAL_FACTOR: u32 = 20;

/// How long such a snapshot may delay a stop.
const FINAL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most bytes of objects on disk for which a stop begins a snapshot. It cannot interrupt their copies.
const MAX_FINAL_COPY_BYTES: u64 = 256 << 20;

/// The state of the supervision.
#[derive(Default)]
pub(super) struct ObjectSupervision {
    /// The lowest commit index that a leader has sent to this process.
    leader_commit: Option<LogIndex>,
    /// An index that includes all commands that were acknowledged before the start.
    replay_target: Option<LogIndex>,
    last_snapshot: Option<Time>,
    /// The index that a snapshot has to include before the node ends, and when to give up.
    final_snapshot: Option<(LogIndex, Time)>,
    /// The size of the objects on disk at the stop.
    final_bytes: OnceCell<u64>,
}

impl ObjectSupervision {
    /// When the stop gives up its snapshot.
    pub(super) fn due(&self) -> Option<Time> {
        self.final_snapshot.map(|(_, deadline)| deadline)
    }

    #[inline]
    pub(super) fn received(&mut self, message: &Message) {
        if let Message::AppendEntries(append) = message {
            let commit = append.leader_commit;
            self.leader_commit = Some(self.leader_commit.map_or(commit, |lowest| lowest.min(commit)));
        }
    }
}

impl Driver {
    /// Rejects commands that have timed out, and tells the replica whether an object hangs or is isolated.
    pub(super) fn check_hung_objects(&mut self, now: Time) {
        let mut hangs = false;
        for object in self.node.objects().including_removed() {
            let reject = |index: LogIndex, response: &[u8]| {
                let is_done = self.replica.time_out_command(object.name(), index, response);
                if is_done {
                    tracing::warn!("the command of {} at log index {index} has timed out", object.name());
                }
                is_done
            };
            // A leadership transfer before the rejection would block the next leader too.
            let awaits_timeout = object.supervisor.as_ref().is_some_and(|it| it.enforce_deadline(reject));
            let is_hung = object.calls.hung().is_some() && !awaits_timeout;
            hangs |= !object.is_removed() && (is_hung || object.has_failed());
        }
        if hangs != self.replica.machine_hangs() {
            self.step(now, if hangs { Event::MachineHangs } else { Event::MachineAnswers });
        }
    }

    /// Publishes the state of the objects, and begins a snapshot if one needs it.
    #[inline]
    pub(super) fn follow_objects(&mut self, now: Time) {
        if !self.node.objects().is_empty() {
            self.node.objects().follow(&self.replica);
            self.publish_replayed();
            self.begin_requested_snapshot(now);
        }
    }

    fn publish_replayed(&mut self) {
        if self.supervision.replay_target.is_none() {
            self.supervision.replay_target = self.current_commit_index();
        }
        let Some(target) = self.supervision.replay_target else { return };
        for object in self.node.objects().iter().filter(|object| !object.has_replayed.load(Relaxed)) {
            let is_healthy = !object.has_failed() && !object.blocks_reads();
            if is_healthy && self.replica.has_object_replayed(object.name(), target) {
                object.has_replayed.store(true, Relaxed);
            }
        }
    }

    /// The commit index, once it includes everything that was committed before the start.
    fn current_commit_index(&self) -> Option<LogIndex> {
        let consensus = self.replica.consensus();
        let commit = consensus.commit_index();
        let has_caught_up = consensus.role() == Role::Leader || self.supervision.leader_commit? <= commit;
        let is_of_term = consensus.log().term_at(commit) == Some(consensus.term());
        (has_caught_up && is_of_term && !self.replica.is_starting()).then_some(commit)
    }

    /// The index that a snapshot has yet to include, if there is one and a snapshot is possible.
    fn requested_snapshot(&self) -> Option<LogIndex> {
        let objects = self.node.objects();
        let latest = objects.including_removed().map(|it| it.needs_snapshot_at.load(Relaxed)).max()?;
        let latest = if self.stopped { latest.max(self.last_guarded_command()) } else { latest };
        let index = self.supervision.final_snapshot.map_or(LogIndex(latest), |(index, _)| index);
        let is_missing = latest > 0 && self.replica.snapshots().index < index;
        let hangs =
            |it: &RunningObject| it.calls.hung().is_some() && !(self.stopped && it.is_slow_to_snapshot());
        let is_possible = || objects.iter().all(|it| !it.has_failed() && !hangs(it));
        (is_missing && self.replica.failed().is_none() && is_possible()).then_some(index)
    }

    /// The last command of the objects that want a snapshot at a stop. Returns 0 if the stop must take none.
    fn last_guarded_command(&self) -> u64 {
        let progress = self.replica.snapshots();
        let guarded = || self.node.objects().iter().filter(|object| object.replay_guard.is_some());
        // A snapshot would make a replay by other code permanent, which a rollback can still undo.
        let is_settled = |object: &RunningObject| {
            object.has_replayed.load(Relaxed)
                && object.replayed_with_other_code.load(Relaxed) <= progress.index.0
        };
        let is_wanted = self.node.config().snapshot_mib > 0 && guarded().all(is_settled);
        let measure = || self.node.objects().iter().map(RunningObject::bytes_on_disk).sum();
        let is_small = || *self.supervision.final_bytes.get_or_init(measure) <= MAX_FINAL_COPY_BYTES;
        let last = guarded().map(|object| object.last_command.load(Relaxed)).max();
        last.filter(|_| is_wanted && is_small()).unwrap_or(0)
    }

    fn begin_requested_snapshot(&mut self, now: Time) {
        if self.requested_snapshot().is_none() || self.replica.is_starting() {
            return;
        }
        let progress = self.replica.snapshots();
        let interval = SNAPSHOT_INTERVAL.max(progress.took * SNAPSHOT_INTERVAL_FACTOR);
        let is_due = self.supervision.last_snapshot.is_none_or(|last| last + interval <= now);
        if (is_due || (self.stopped && progress.problem.is_none())) && self.replica.begin_local_snapshot() {
            self.supervision.last_snapshot = Some(now);
            self.pending.push_back(crate::node::Input::MachineReady);
        }
    }

    /// Whether the loop has to continue after the replica has stopped, to complete a requested snapshot.
    pub(super) fn awaits_final_snapshot(&mut self) -> bool {
        let Some(index) = self.requested_snapshot().filter(|_| self.disk.keeps_log()) else { return false };
        let now = self.now();
        let (_, deadline) =
            *self.supervision.final_snapshot.get_or_insert((index, now + FINAL_SNAPSHOT_TIMEOUT));
        self.begin_requested_snapshot(now);
        if now >= deadline {
            tracing::warn!("stopping without a snapshot, which takes more than {FINAL_SNAPSHOT_TIMEOUT:?}");
        }
        now < deadline && self.replica.snapshots().problem.is_none()
    }
}
