//! An object with its work queue. The object processes the queue in log order, at its own pace.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::checksums::RecentChecksums;
use super::object_address::{Address, UNKNOWN};
use super::outcome_records::OutcomeRecords;
use super::rejections::Rejections;
use crate::entry::Entry;
use crate::state_machine::{Committed, StateMachine};
use crate::types::{Level, LogIndex, Term, Time};

/// What an object has to do at an index of the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ObjectTask {
    Command(Bytes),
    Level(Level),
    Version(u32),
    Digest,
    Freeze,
}

/// An object's result at an index of the log.
#[derive(Debug)]
pub(crate) enum ObjectResult {
    Answer(Bytes),
    Digest(u64),
}

/// An object and its work queue.
pub(crate) struct ObjectQueue {
    pub(crate) address: Address,
    /// The highest version that this server supports.
    pub(crate) latest: u32,
    /// The version after the last entry that was dispatched. 0 until the log names the object.
    pub(crate) version: u32,
    /// The last entry since the start that has raised the version above 1.
    pub(crate) switched_at: LogIndex,
    /// The last command or migration that it has completed, or the snapshot that it has restored since.
    pub(crate) revision: LogIndex,
    /// Whether neither a command nor a snapshot has reached the object on this server.
    pub(crate) is_new: bool,
    pub(super) machine: Box<dyn StateMachine>,
    /// Steps other than commands are taken as soon as they are first, unless the object is halted.
    steps: VecDeque<(LogIndex, ObjectTask)>,
    /// On how many of the first steps the object works, on another thread: commands, or one version.
    submitted: usize,
    /// The number of commands among the steps, and their bytes.
    waiting: usize,
    waiting_bytes: usize,
    pub(super) is_frozen: bool,
    /// Whether the replicas compare the snapshot that is being taken.
    pub(super) is_compared: bool,
    /// The term in which this server, as the leader, started the object's timers.
    timers_of: Term,
    /// `None` unless the log records the outcomes of its commands.
    pub(crate) records: Option<OutcomeRecords>,
    pub(super) rejections: Rejections,
    /// If so, the state machine gets no more work.
    pub(crate) is_removed: bool,
    /// How far the object had applied the log, if it takes no steps until a snapshot replaces its state.
    halted_at: Option<LogIndex>,
    /// It executes no command or migration after this index. Only a server that has stopped sets a limit.
    pub(super) last_allowed: LogIndex,
    pub(super) checksums: RecentChecksums,
}

impl ObjectQueue {
    pub(super) fn new(address: Address, latest: u32, machine: Box<dyn StateMachine>) -> ObjectQueue {
        ObjectQueue {
            address,
            latest,
            version: 0,
            switched_at: LogIndex::ZERO,
            revision: LogIndex::ZERO,
            is_new: true,
            machine,
            steps: VecDeque::new(),
            submitted: 0,
            waiting: 0,
            waiting_bytes: 0,
            is_frozen: false,
            is_compared: false,
            timers_of: Term::default(),
            records: None,
            rejections: Rejections::default(),
            is_removed: false,
            halted_at: None,
            last_allowed: LogIndex(u64::MAX),
            checksums: RecentChecksums::default(),
        }
    }

    /// Whether the object is a part of the replicated state, and so of its digests and snapshots.
    pub(crate) fn is_in_use(&self) -> bool {
        self.address.is_default() || self.version > 0
    }

    /// The index up to which the object has done its work, if the log was dispatched up to `handed_out`.
    pub(crate) fn applied(&self, handed_out: LogIndex) -> LogIndex {
        self.halted_at.or_else(|| self.steps.front().map(|(first, _)| first.prev())).unwrap_or(handed_out)
    }

    /// Whether there is a step that it may take.
    pub(crate) fn has_work(&self) -> bool {
        self.steps.front().is_some_and(|(index, _)| *index <= self.last_allowed)
    }

    pub(crate) fn has_failed(&self) -> bool {
        !self.is_removed && self.machine.has_failed()
    }

    pub(crate) fn is_on_disk(&self) -> bool {
        self.machine.is_on_disk()
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.halted_at.is_some()
    }

    /// Queues all further steps until a snapshot replaces the state.
    pub(crate) fn halt(&mut self, handed_out: LogIndex) {
        self.halted_at = Some(self.applied(handed_out));
    }

    /// Makes the object fail because its state is wrong. Returns false if no snapshot could heal it.
    pub(crate) fn invalidate(&mut self, reason: &str) -> bool {
        self.machine.takes_snapshots() && self.machine.invalidate(reason)
    }

    /// Whether replacing the state would block this thread, because the object works on another one.
    pub(crate) fn is_working(&self) -> bool {
        self.submitted > 0 && !self.has_failed()
    }

    /// The last of the steps on which the object works.
    pub(crate) fn works_on(&self) -> Option<LogIndex> {
        self.steps.get(self.submitted.checked_sub(1)?).map(|(index, _)| *index)
    }

    /// The first of the commands that the object prepares, if the leader of this term cannot use the records.
    pub(crate) fn discarded_batch(&self, term: Term) -> Option<LogIndex> {
        self.records.as_ref().filter(|records| records.is_discarded(term))?;
        self.steps.front().map(|(index, _)| *index)
    }

    /// Whether the dispatched entries have no outcome for the object's next command.
    fn is_next_undecided(&self) -> bool {
        !self.is_halted() && self.steps.front().is_some_and(|(index, _)| self.is_undecided(*index))
    }

    /// Whether the object is idle until a later entry brings the record of its next command.
    pub(super) fn awaits_record(&self) -> bool {
        self.submitted == 0 && self.is_next_undecided()
    }

    /// Whether the object has done all that the entries up to `index`, which are dispatched, allow. No server
    /// can have applied a command before its outcome was committed, so a read at `index` needs no more.
    pub(crate) fn has_replayed(&self, index: LogIndex) -> bool {
        self.applied(index) >= index || self.is_next_undecided()
    }

    /// The number of commands that the object has not answered, and their bytes.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        (self.waiting, self.waiting_bytes)
    }

    /// Adds a command. [`ObjectQueue::work`] passes it on.
    pub(super) fn add_command(&mut self, index: LogIndex, command: Bytes) {
        self.waiting += 1;
        self.waiting_bytes += Entry::OVERHEAD + command.len();
        self.steps.push_back((index, ObjectTask::Command(command)));
    }

    /// Takes a step that is not a command, at once if no command waits. Returns the digest if the step has
    /// found one.
    pub(super) fn add(&mut self, index: LogIndex, step: ObjectTask) -> Option<u64> {
        let is_late_migration = index > self.last_allowed && matches!(step, ObjectTask::Version(_));
        if self.steps.is_empty() && !self.is_halted() && !is_late_migration {
            return self.take(index, &step);
        }
        self.steps.push_back((index, step));
        None
    }

    fn take(&mut self, index: LogIndex, step: &ObjectTask) -> Option<u64> {
        match step {
            _ if self.is_removed => {}
            ObjectTask::Command(_) => unreachable!("commands are applied in batches"),
            ObjectTask::Level(level) => self.machine.level_raised(*level),
            ObjectTask::Version(version) => {
                if self.machine.submit_version(*version) {
                    self.revision = index;
                } else {
                    self.steps.push_front((index, ObjectTask::Version(*version)));
                    self.submitted = 1;
                }
            }
            ObjectTask::Digest => {
                let digest = self.machine.digest();
                self.checksums.add(index, digest);
                return Some(digest);
            }
            ObjectTask::Freeze => {
                self.is_frozen = true;
                if self.is_compared { self.machine.freeze_for_comparison() } else { self.machine.freeze() }
            }
        }
        None
    }

    /// Collects the object's responses, and takes steps until the object works on another thread. It gets
    /// further commands only if it `may_begin`. `leads` is the term if this server may decide outcomes.
    pub(super) fn work(
        &mut self,
        may_begin: bool,
        leads: Option<Term>,
        found: &mut Vec<(LogIndex, ObjectResult)>,
    ) {
        let is_no_command = |(_, step): &mut (LogIndex, ObjectTask)| !matches!(step, ObjectTask::Command(_));
        while self.has_work() && !self.is_halted() {
            if self.submitted == 0
                && let Some((index, step)) = self.steps.pop_front_if(is_no_command)
            {
                found.extend(self.take(index, &step).map(|digest| (index, ObjectResult::Digest(digest))));
                continue;
            }
            let results = match self.submitted {
                0 if may_begin => self.submit(leads),
                0 => None,
                _ => self.machine.answers(),
            };
            let Some(results) = results else { return };
            let submitted = core::mem::take(&mut self.submitted);
            if let Some((migration, _)) = self.steps.pop_front_if(is_no_command) {
                self.revision = migration;
                continue;
            }
            assert_eq!(results.len(), submitted, "the state machine gives one answer for each command");
            if let Some(records) = self.records.as_mut().filter(|records| records.is_preparing()) {
                records.prepared(self.steps.iter().map(|(index, _)| *index).zip(results));
                continue;
            }
            let unhandled = self.machine.unhandled_commands();
            for ((index, step), result) in self.steps.drain(..submitted).zip(results) {
                let ObjectTask::Command(command) = step else { unreachable!("only commands are submitted") };
                self.waiting -= 1;
                self.waiting_bytes -= Entry::OVERHEAD + command.len();
                if let Some(records) = &mut self.records {
                    records.completed(index, &result);
                }
                self.revision = index;
                self.checksums.add_result(index, &result, unhandled.contains(&index));
                found.push((index, ObjectResult::Answer(result)));
            }
        }
    }

    /// Submits the commands before the next other step. A digest is such a step, so no batch extends past it.
    fn submit(&mut self, leads: Option<Term>) -> Option<Vec<Bytes>> {
        let rejected = self.rejections.responses.remove(&self.steps.front()?.0);
        if let Some(response) = rejected.or_else(|| self.is_removed.then(|| Bytes::from_static(UNKNOWN))) {
            self.submitted = 1;
            return Some([response].into());
        }
        let leads = leads.filter(|term| !self.awaits_rejection(*term));
        let commands = self.steps.iter().map_while(|(index, step)| match step {
            _ if *index > self.last_allowed => None,
            _ if self.rejections.responses.contains_key(index) => None,
            ObjectTask::Command(command) => Some(Committed { index: *index, command }),
            _ => None,
        });
        let mut batch: Vec<Committed<'_>> = commands.collect();
        let requests;
        if let Some(records) = &mut self.records {
            requests = records.next_requests(&batch, leads);
            let wrap = |(given, command): (Committed<'_>, _)| Committed { index: given.index, command };
            batch = batch.into_iter().zip(&requests).map(wrap).collect();
        }
        self.submitted = batch.len();
        if batch.is_empty() { None } else { self.machine.submit(&batch) }
    }

    /// Takes the object out of use, even if it hangs or has failed. Its queued commands get [`UNKNOWN`].
    pub(super) fn remove(&mut self) {
        self.is_removed = true;
        self.version = 0;
        self.submitted = 0;
        self.records = None;
        self.halted_at = None;
        self.timers_of = Term::default();
    }

    /// Abandons the snapshot, whether or not the object has reached its mark.
    pub(super) fn thaw(&mut self) {
        self.steps.retain(|(_, step)| *step != ObjectTask::Freeze);
        if core::mem::take(&mut self.is_frozen) {
            self.machine.thaw();
        }
    }

    /// Continues after a snapshot of the object at this version. The snapshot includes the work that waited.
    pub(super) fn restored(&mut self, index: LogIndex, version: u32) {
        self.steps = VecDeque::new();
        self.rejections = Rejections::default();
        self.waiting = 0;
        self.waiting_bytes = 0;
        self.version = version;
        self.records = self.records.take().map(|_| OutcomeRecords::default());
        self.resume(index, version);
    }

    /// As [`ObjectQueue::restored`], for a snapshot at a dispatched index. The later steps remain.
    pub(super) fn healed(&mut self, index: LogIndex, version: u32) {
        while let Some((_, step)) = self.steps.pop_front_if(|(at, _)| *at <= index) {
            if let ObjectTask::Command(command) = step {
                self.waiting -= 1;
                self.waiting_bytes -= Entry::OVERHEAD + command.len();
            }
        }
        if let Some(records) = &mut self.records {
            records.skip_to(index);
        }
        self.resume(index, version);
    }

    fn resume(&mut self, snapshot: LogIndex, version: u32) {
        self.revision = snapshot;
        self.submitted = 0;
        self.is_frozen = false;
        self.halted_at = None;
        self.is_new = false;
        self.checksums.clear();
        if version > 1 {
            self.machine.version_raised(version);
        }
    }

    /// When the next timer is due for the leader of this term.
    pub(crate) fn next_due(&self, term: Term) -> Option<Time> {
        (self.timers_of == term).then(|| self.machine.next_due())?
    }

    /// Returns a command for the log if a timer is due. The first call in a term starts the timers again.
    pub(crate) fn due(&mut self, term: Term, now: Time) -> Option<Bytes> {
        if self.timers_of != term {
            self.timers_of = term;
            self.machine.restart_timers();
        }
        self.machine.next_due().filter(|due| *due <= now)?;
        self.machine.due().map(|command| self.address.command(&command))
    }
}
