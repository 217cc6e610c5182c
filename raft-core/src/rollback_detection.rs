//! Detects that a server's disk was rolled back to an earlier state.
//!
//! A restored machine image, a data directory copied back from a backup, or a disk that lied about a flush
//! gives a server an earlier state of its disk. The server has then lost votes and entries that others rely
//! on, and nothing on its own disk shows it. So the other members record that disk's durable position.
//!
//! A *run* is one process that uses a data directory. It begins with the frames that it finds in the log, and
//! adds more. On a sound disk, each run begins with everything that earlier runs made durable. Suppose two
//! runs each made frames durable that the other did not begin with. Then the disk was rolled back between
//! them, or two copies of the directory are in use.
//!
//! `consensus/disk_rollback.rs` spreads this knowledge and acts on it.

mod encoding;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::extension::Extension;
use crate::lineage::Lineage;
use crate::types::{FrameSeq, Incarnation, NodeId};

/// A process that uses a data directory, and its durable position. `began <= durable`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Run {
    /// Generated when the process started.
    pub id: u64,
    /// The last frame found in the log at the start.
    pub began: FrameSeq,
    /// The last frame known to be durable.
    pub durable: FrameSeq,
    /// Which runs wrote the durable frames.
    pub writers: Writers,
}

/// A run that wrote to a log, as the log records it in that run's first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunStart {
    /// The run's [id](Run::id).
    pub id: u64,
    /// The last frame before the run's own frames.
    pub began: FrameSeq,
}

/// The last runs that wrote to a log, the latest first.
///
/// Frame numbers alone do not show every loss. Suppose a disk was rolled back, and a process that reached no
/// other member wrote as many frames as were lost. The next process then finds a log that is long enough. But
/// another run wrote its last frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Writers([Option<RunStart>; Writers::KEPT]);

impl Writers {
    /// How many runs a log remembers. A loss stays unnoticed if the member restarts this often without
    /// reaching any other member, and writes to its log each time. Before the cluster's level allows logs to
    /// name their writers, one such restart is enough.
    pub const KEPT: usize = 4;

    /// Adds the latest run, and evicts the oldest if there are too many. Does nothing if the run is known:
    /// each segment of a log repeats the runs.
    pub fn add(&mut self, run: RunStart) {
        if !self.iter().any(|known| known.id == run.id) {
            self.0.rotate_right(1);
            self.0[0] = Some(run);
        }
    }

    /// The runs, the oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = RunStart> {
        self.0.iter().rev().copied().flatten()
    }

    /// The run that wrote a frame. `None` if the log does not say.
    fn of(&self, frame: FrameSeq) -> Option<u64> {
        self.0.iter().flatten().find(|run| frame > run.began).map(|run| run.id)
    }

    /// Whether a log with these writers may contain the frame that `theirs` wrote.
    fn may_share(&self, theirs: &Writers, frame: FrameSeq) -> bool {
        let is_forgotten = self.0.iter().all(Option::is_some);
        match (self.of(frame), theirs.of(frame)) {
            (Some(ours), Some(theirs)) => ours == theirs,
            (None, Some(_)) => is_forgotten,
            (_, None) => true,
        }
    }
}

/// How one run relates to another run on the same directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunOrder {
    Same,
    Earlier,
    Later,
    /// Each run made frames durable that the other did not begin with.
    Overlapping,
}

impl Run {
    fn order_to(&self, other: &Run) -> RunOrder {
        if self.id == other.id {
            RunOrder::Same
        } else if !self.lacks(other) {
            RunOrder::Later
        } else if !other.lacks(self) {
            RunOrder::Earlier
        } else {
            RunOrder::Overlapping
        }
    }

    /// Whether this run began without frames that the other one had made durable.
    #[must_use]
    pub fn lacks(&self, other: &Run) -> bool {
        let has_them = self.began >= other.durable && self.writers.may_share(&other.writers, other.durable);
        self.id != other.id && !has_them
    }
}

/// What a server knows about a member's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiskRecord {
    /// The member's incarnation. A new incarnation means a new disk.
    pub incarnation: Incarnation,
    /// The latest known run.
    pub run: Run,
    /// Whether the disk was rolled back. This stays true until the member has a new incarnation.
    pub rolled_back: bool,
}

/// What a server knows about the disks of the cluster's members.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct DiskRecords {
    members: BTreeMap<NodeId, DiskRecord>,
    /// The history of the log on the server's own disk. It changes rarely, so most messages and log records
    /// leave it out.
    pub(crate) lineage: Option<Box<Lineage>>,
    /// A further message. Log records have none.
    pub(crate) extension: Option<Box<Extension>>,
}

impl DiskRecords {
    /// No records.
    pub(crate) const NONE: &DiskRecords =
        &DiskRecords { members: BTreeMap::new(), lineage: None, extension: None };

    pub(crate) fn with_lineage(self, lineage: Option<Lineage>) -> DiskRecords {
        DiskRecords { lineage: lineage.map(Box::new), ..self }
    }

    /// Applies a later log record.
    pub(crate) fn update(&mut self, later: &DiskRecords) {
        self.members.clone_from(&later.members);
        if later.lineage.is_some() {
            self.lineage.clone_from(&later.lineage);
        }
    }

    /// The record of one server's disk.
    #[must_use]
    pub fn of(&self, id: &NodeId) -> Option<&DiskRecord> {
        self.members.get(id)
    }

    /// All records.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &DiskRecord)> {
        self.members.iter()
    }

    /// Whether there are no records.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.lineage.is_none()
    }

    /// Updates a server's record with a report, from that server or from another. Returns whether anything
    /// changed.
    pub fn note(&mut self, id: &NodeId, record: DiskRecord) -> bool {
        let Some(known) = self.members.get_mut(id).filter(|known| known.incarnation == record.incarnation)
        else {
            self.members.insert(id.clone(), record);
            return true;
        };
        let before = *known;
        known.rolled_back |= record.rolled_back;
        match record.run.order_to(&known.run) {
            RunOrder::Same if record.run.durable < known.run.durable => {}
            RunOrder::Same | RunOrder::Later => known.run = record.run,
            RunOrder::Earlier => {}
            RunOrder::Overlapping => known.rolled_back = true,
        }
        *known != before
    }

    /// Removes the records of all servers for which `keeps` returns false.
    pub(crate) fn retain(&mut self, keeps: impl Fn(&NodeId) -> bool) {
        self.members.retain(|id, _| keeps(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(id: u64, began: u64, durable: u64) -> Run {
        Run { id, began: FrameSeq(began), durable: FrameSeq(durable), writers: Writers::default() }
    }

    fn record(incarnation: u64, run: Run) -> DiskRecord {
        DiskRecord { incarnation: Incarnation(incarnation), run, rolled_back: false }
    }

    #[test]
    fn a_run_lacks_what_earlier_ones_stored_and_it_did_not_find() {
        for (before, now, lacks, what) in [
            (run(1, 0, 9), run(2, 9, 9), false, "a restart that found everything"),
            (run(1, 0, 9), run(2, 12, 15), false, "a restart that also found frames nobody had heard of"),
            (run(1, 0, 9), run(2, 8, 8), true, "a restart without the last frame"),
            (run(1, 0, 9), run(2, 0, 12), true, "a restart from an old copy that has come further since"),
            (run(1, 0, 0), run(2, 0, 5), false, "an earlier run that stored nothing"),
            (run(1, 4, 9), run(1, 4, 7), false, "one run, heard of twice"),
        ] {
            assert_eq!(now.lacks(&before), lacks, "{what}");
        }
    }

    /// Until the second run has stored something, nothing shows that it did not come before the first.
    #[test]
    fn overlapping_runs_reveal_a_disk_rollback() {
        let id = NodeId::new("a").unwrap();
        for order in [[run(1, 4, 9), run(2, 4, 5)], [run(2, 4, 5), run(1, 4, 9)]] {
            let mut records = DiskRecords::default();
            for run in order {
                records.note(&id, record(1, run));
            }
            assert!(records.of(&id).unwrap().rolled_back);
        }
        let mut records = DiskRecords::default();
        for run in [run(1, 4, 9), run(2, 4, 4)] {
            records.note(&id, record(1, run));
        }
        assert!(!records.of(&id).unwrap().rolled_back);
    }

    #[test]
    fn the_latest_run_is_kept_in_any_order_of_arrival() {
        let id = NodeId::new("a").unwrap();
        let mut records = DiskRecords::default();
        assert!(records.note(&id, record(1, run(2, 9, 12))));
        assert!(!records.note(&id, record(1, run(1, 0, 9))), "an earlier run");
        assert!(!records.note(&id, record(1, run(2, 9, 11))), "an earlier message");
        assert!(records.note(&id, record(1, run(2, 9, 14))));
        assert_eq!(records.of(&id), Some(&record(1, run(2, 9, 14))));
        assert!(records.note(&id, record(1, run(3, 13, 13))), "a frame is missing");
        assert!(records.of(&id).unwrap().rolled_back);
        assert!(!records.note(&id, record(1, run(4, 99, 99))) || records.of(&id).unwrap().rolled_back);
        assert!(records.note(&id, record(2, run(5, 0, 0))), "a new disk");
        assert!(!records.of(&id).unwrap().rolled_back);
    }

    /// `written(run(..), [(1, 0), (2, 4)])`: run 1 wrote the frames from 1 on, and run 2 those from 5 on.
    fn written(mut run: Run, by: &[(u64, u64)]) -> Run {
        for &(id, began) in by {
            run.writers.add(RunStart { id, began: FrameSeq(began) });
        }
        run
    }

    #[test]
    fn as_many_frames_of_another_run_do_not_replace_the_lost_ones() {
        let lost = written(run(1, 0, 9), &[(1, 0)]);
        for (now, lacks, what) in [
            (written(run(3, 9, 9), &[(1, 0)]), false, "a restart"),
            (written(run(3, 12, 12), &[(1, 0), (2, 9)]), false, "a second restart"),
            (
                written(run(3, 12, 12), &[(1, 0), (2, 4)]),
                true,
                "frame 9 comes from a run that began in an old copy",
            ),
            (written(run(3, 12, 12), &[(2, 0)]), true, "an old copy without any of the frames"),
            (written(run(3, 12, 12), &[]), true, "an old copy from before logs named their writers"),
            (written(run(7, 20, 20), &[(1, 0), (2, 10), (4, 11), (5, 12), (6, 13)]), false, "many restarts"),
        ] {
            assert_eq!(now.lacks(&lost), lacks, "{what}");
        }
        let unnamed = run(1, 0, 9);
        assert!(!written(run(3, 12, 12), &[(2, 9)]).lacks(&unnamed), "a restart after the level was raised");
    }
}
