//! Applies committed entries in batches (paper §5.3). `apply_backlog.rs` explains how objects participate.

mod objects;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range, RangeInclusive};

use bytes::Bytes;

use super::Replica;
use super::apply_backlog::Backlog;
use super::hash_chain::{DIGEST_EVERY, HashChain};
use super::sessions::{DedupDecision, Sessions};
use super::snapshots::{FrozenState, SnapshotScheduler};
use crate::consensus::{EntryLog, RoleState};
use crate::entry::{ClientId, Command, Entry, Payload, Sequence};
use crate::outcome::{CommandResult, Outcome};
use crate::parts::CompositeMachine;
use crate::state_machine::{Committed, StateMachine, TURN_WORK};
use crate::types::{ClusterId, EntryId, Level, LogIndex, Term};

/// The maximum number of entries applied in one turn, so that a long log does not delay heartbeats and
/// timeouts.
pub(super) const MAX_APPLY: u64 = 1024;

/// The same while clients wait for outcomes. Answers leave at the end of a turn, so the first clients can
/// continue while the leader applies the commands of the others.
const MAX_ANSWERED: u64 = 256;

/// A follower acknowledges new entries before it applies so many. Fewer are not worth a turn of their own.
/// The upper bound keeps a follower that is never idle from falling behind.
const APPLIED_LATER: Range<u64> = 16..MAX_APPLY / 2;

/// The maximum number of commands in a batch whose responses may be long, because all are in memory at once.
const MAX_LONG_RESPONSES: usize = 4;

/// The index and term of an entry that was dispatched, with the outcome if it is a command that has one.
type Applied = (LogIndex, Term, Option<Outcome>);

/// Commands on which the state machine works on another thread. They follow the last entry dispatched.
#[derive(Debug)]
pub(super) struct SubmittedCommands {
    /// The last of them.
    pub(super) last: LogIndex,
    /// The outcome of the entry after them, if that is a duplicate command, which is not executed again.
    repeated: Option<Outcome>,
}

/// The commands of one client in a batch.
#[derive(Clone, Copy)]
enum ClientBatch {
    /// A command with a key of its own.
    Only,
    /// Numbered commands, with the lowest and the highest number.
    Numbered(u64, u64),
}

impl ClientBatch {
    /// Adds the client's next command. Returns `None` if the session table cannot deduplicate it before the
    /// earlier ones are executed: it may duplicate one of them, or report its response.
    fn and(earlier: Option<ClientBatch>, sequence: Sequence) -> Option<ClientBatch> {
        match (earlier, sequence) {
            (None, Sequence::Number { number, .. }) => Some(ClientBatch::Numbered(number, number)),
            (None, Sequence::Only | Sequence::Open) => Some(ClientBatch::Only),
            (Some(ClientBatch::Numbered(first, last)), Sequence::Number { number, answered_below })
                if number > last && answered_below <= first =>
            {
                Some(ClientBatch::Numbered(first, number))
            }
            _ => None,
        }
    }
}

/// Commands that the state machine will apply together.
struct Batch<'a> {
    log: &'a EntryLog,
    machine: &'a mut CompositeMachine,
    backlog: &'a mut Backlog,
    sessions: &'a mut Sessions,
    chain: &'a mut HashChain,
    /// `None` if the entries are applied again, and were counted before.
    marks: Option<&'a mut SnapshotScheduler>,
    /// Their entries follow each other in the log.
    commands: Vec<Committed<'a>>,
    /// Clients whose sessions this batch changes.
    clients: BTreeMap<&'a ClientId, ClientBatch>,
    /// The last entry that this batch has dispatched.
    handed_out: Option<LogIndex>,
    /// All that it has dispatched. `None` if nobody waits for an outcome.
    applied: Option<Vec<Applied>>,
    /// Whether to freeze the state at the next snapshot mark.
    may_freeze: bool,
    /// Whether there are other members, which compare that snapshot.
    has_peers: bool,
    frozen: Option<FrozenState>,
    /// The cluster's level after the last entry.
    level: Level,
    genesis: Option<ClusterId>,
    submitted: Option<SubmittedCommands>,
    /// Why the next entry can never be applied.
    failure: Option<String>,
}

/// Whether entries are applied for the first time, or again to rebuild the state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ApplyPass {
    First,
    Again,
}

/// The result of applying entries.
struct ApplyResult {
    applied: Option<Vec<Applied>>,
    /// The cluster's id, if an entry named it.
    genesis: Option<ClusterId>,
    /// The state frozen at a snapshot mark, if any.
    frozen: Option<FrozenState>,
    failure: Option<String>,
}

/// Breaks when no further entry can be dispatched for now.
type Flow = ControlFlow<()>;

/// Adds an entry to the state hash, once all parts have applied it. `digest` counts only where one is due.
#[inline(always)]
pub(super) fn settle_entry(
    chain: &mut HashChain,
    sessions: &mut Sessions,
    parts: &CompositeMachine,
    level: Level,
    entry: &Entry,
    outcome: Option<&Outcome>,
    digest: u64,
) {
    chain.fold(entry, outcome, || digest);
    // Every batch ends at such an index, so all servers evict the same responses. Lower levels evict nothing.
    if HashChain::is_digest_due(entry.index) && level >= Level::STATE_DIGESTS && !parts.run_independently() {
        sessions.evict_old_results();
    }
}

impl<'a> Batch<'a> {
    /// Adds the next entry of the log. If this breaks, the entry may not have been added.
    fn add(&mut self, entry: &'a Entry) -> Flow {
        if !self.backlog.is_empty() && self.must_wait(entry) {
            self.backlog.holds_back = true;
            self.run()?;
            return Flow::Break(());
        }
        match &entry.payload {
            Payload::Command(command) => match self.machine.addressed(&command.data) {
                None => self.add_command(entry, command)?,
                Some(addressed) => self.add_addressed(entry, command, addressed)?,
            },
            Payload::Noop | Payload::Configuration(_) | Payload::Snapshot => {
                self.run()?;
                self.done(entry, None);
            }
            Payload::Genesis(genesis) => {
                self.run()?;
                self.genesis = Some(genesis.cluster_id);
                self.done(entry, None);
            }
            Payload::Level(level) => {
                self.run()?;
                self.level = *level;
                self.machine.level_raised(entry.index, *level);
                self.done(entry, None);
            }
        }
        if matches!(entry.payload, Payload::Snapshot) {
            self.freeze(entry);
        }
        if HashChain::is_digest_due(entry.index) {
            // The digest covers the state right after this entry.
            self.run()?;
        }
        Flow::Continue(())
    }

    fn add_command(&mut self, entry: &'a Entry, command: &'a Command) -> Flow {
        if self.machine.lacks_store_for(&command.data) {
            self.failure = Some(self.machine.log_of_store());
            return Flow::Break(());
        }
        if let Some(step) = command.session.as_deref() {
            let earlier = self.clients.get(&step.client).copied();
            let in_batch = match ClientBatch::and(earlier, step.sequence) {
                Some(in_batch) => in_batch,
                None => {
                    self.run()?;
                    ClientBatch::and(None, step.sequence).expect("the batch is empty")
                }
            };
            if let DedupDecision::Answer(outcome) =
                self.sessions.deduplicate(entry.index, step, &command.data)
            {
                if self.run().is_break() {
                    // The session table must not judge this entry twice.
                    self.submitted.as_mut().expect("the batch has just been submitted").repeated =
                        Some(outcome);
                    return Flow::Break(());
                }
                self.not_executed(entry, outcome);
                return Flow::Continue(());
            }
            self.clients.insert(&step.client, in_batch);
        }
        self.commands.push(Committed { index: entry.index, command: &command.data });
        if self.commands.len() >= MAX_LONG_RESPONSES && self.machine.store.may_return_values(&command.data) {
            self.run()?;
        }
        Flow::Continue(())
    }

    /// Applies the collected commands.
    fn run(&mut self) -> Flow {
        if !self.clients.is_empty() {
            self.clients.clear();
        }
        let Some((first, last)) = self.commands.first().zip(self.commands.last()) else {
            return Flow::Continue(());
        };
        let indexes = first.index..=last.index;
        let Some(results) = self.machine.store.submit(&self.commands) else {
            self.submitted = Some(SubmittedCommands { last: *indexes.end(), repeated: None });
            return Flow::Break(());
        };
        self.commands.clear();
        self.answered(indexes, results);
        Flow::Continue(())
    }

    /// Handles the state machine's responses to the commands at these indexes.
    fn answered(&mut self, indexes: RangeInclusive<LogIndex>, results: Vec<Bytes>) {
        let entries = self.log.range(indexes);
        assert_eq!(results.len(), entries.len(), "the state machine gives one answer for each command");
        for (entry, reply) in entries.zip(results) {
            let Payload::Command(command) = &entry.payload else {
                unreachable!("only commands are submitted")
            };
            let outcome = Outcome { index: entry.index, result: CommandResult::Answer(reply) };
            if let Some(step) = command.session.as_deref() {
                self.sessions.executed(step, &command.data, &outcome);
            }
            self.done(entry, Some(outcome));
        }
    }

    /// Completes the commands from `first` on, which were submitted earlier. Returns the last entry that is
    /// applied now.
    fn resume(&mut self, first: LogIndex, submitted: SubmittedCommands, results: Vec<Bytes>) -> LogIndex {
        self.answered(first..=submitted.last, results);
        match (submitted.repeated, self.log.get(submitted.last.next())) {
            (Some(outcome), Some(entry)) => {
                self.not_executed(entry, outcome);
                entry.index
            }
            _ => submitted.last,
        }
    }

    /// Freezes the state after this entry for a snapshot, if one may be taken.
    fn freeze(&mut self, entry: &Entry) {
        let is_too_early = self.marks.as_ref().is_some_and(|marks| entry.index < marks.min_index);
        if self.may_freeze && !is_too_early && self.machine.takes_snapshots() {
            self.may_freeze = false;
            self.machine.freeze(entry.index, self.has_peers);
            self.sessions.freeze();
            let at = EntryId { index: entry.index, term: entry.term };
            self.frozen = Some(FrozenState { at, level: self.level, is_mark: true });
        } else if let Some(marks) = &mut self.marks {
            marks.skipped(entry.index);
        }
    }

    #[inline(always)]
    fn done(&mut self, entry: &Entry, outcome: Option<Outcome>) {
        if !self.backlog.is_empty() || self.machine.has_halted() {
            return self.defer(entry, outcome);
        }
        let digest = self.digest_after(entry);
        settle_entry(self.chain, self.sessions, self.machine, self.level, entry, outcome.as_ref(), digest);
        self.record_dispatched(entry, outcome);
    }

    #[inline(always)]
    fn record_dispatched(&mut self, entry: &Entry, outcome: Option<Outcome>) {
        debug_assert!(self.handed_out < Some(entry.index), "answers come in the order of the log");
        self.handed_out = Some(entry.index);
        if let Some(marks) = &mut self.marks {
            marks.applied(entry);
        }
        if let Some(applied) = &mut self.applied {
            applied.push((entry.index, entry.term, outcome));
        }
    }

    /// Asks the parts for their digests, if these are due.
    fn digest_after(&mut self, entry: &Entry) -> u64 {
        if HashChain::is_digest_due(entry.index) { self.machine.digest(entry.index) } else { 0 }
    }
}

impl Replica {
    /// Whether committed entries wait for the next turn, which is then due at once.
    #[must_use]
    #[inline]
    pub fn can_apply(&self) -> bool {
        let is_waiting = || match self.submitted {
            Some(_) => !self.is_paused(),
            None => {
                self.backlog.holds_back || self.reads_own_snapshot() || self.handed_out >= self.last_loaded()
            }
        };
        self.handed_out < self.last_dispatchable() && self.failed.is_none() && !is_waiting()
    }

    /// Whether this server has completed a stop. It then applies the log no further.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.stopped
    }

    /// The last entry that may be dispatched.
    ///
    /// A server that has stopped continues only for a final snapshot, and its next start would replay the
    /// commands after that. So it dispatches no more entries, unless the snapshot waits for the record of an
    /// outcome among them. Its objects then get no further commands: see [`Replica::end_objects_here`].
    #[inline]
    fn last_dispatchable(&self) -> LogIndex {
        if !self.stopped || (self.snapshots.frozen.is_some() && self.machine.awaits_record()) {
            return self.consensus.commit_index;
        }
        self.submitted.as_ref().map_or(self.handed_out, |submitted| submitted.last)
    }

    /// Lets the objects of a server that has stopped work up to the last dispatched entry, and no further.
    pub(super) fn end_objects_here(&mut self) {
        if self.stopped {
            self.machine.end_objects_at(self.handed_out);
        }
    }

    /// Whether the store has used up a turn's work in the middle of a batch.
    fn is_paused(&self) -> bool {
        self.submitted.is_some() && self.machine.store.work_status().is_paused
    }

    /// Whether to leave the committed entries to the next turn. A follower usually learns of a commit
    /// together with new entries. The leader waits until those are written and acknowledged.
    pub(super) fn applies_later(&self) -> bool {
        let RoleState::Follower(following) = &self.consensus.role else { return false };
        let will_write = || self.storage.in_flight.is_none() && self.consensus.log.has_unwritten();
        APPLIED_LATER.contains(&(self.consensus.commit_index.0 - self.handed_out.0))
            && (following.reply_due || will_write())
    }

    /// Applies the next committed entries and answers the clients that wait for them.
    pub(super) fn apply_committed(&mut self) {
        if self.reads_own_snapshot() {
            return;
        }
        if self.handed_out < self.consensus.commit_index {
            self.machine.store.allow_work(TURN_WORK);
        }
        let max = if self.writes.appended.is_empty() { MAX_APPLY } else { MAX_ANSWERED };
        let last = self.last_dispatchable().min(LogIndex(self.handed_out.0 + max));
        let last = match &self.submitted {
            // The turn ends with that batch. Otherwise a busy store could be paused at the end of every turn,
            // and there would never be a checkpoint.
            Some(submitted) if self.is_paused() => submitted.last,
            _ => last.min(self.last_loaded()),
        };
        self.dispatch_committed(last);
        while !self.backlog.is_empty() {
            let has_settled = self.drain_backlog();
            if !has_settled || !self.backlog.holds_back {
                break;
            }
            self.dispatch_committed(last);
        }
    }

    /// Dispatches the entries up to `last`, or fewer if one has to wait.
    #[inline(always)]
    fn dispatch_committed(&mut self, last: LogIndex) {
        self.backlog.holds_back = false;
        let results = match &self.submitted {
            Some(_) => match self.machine.store.answers() {
                None => return,
                results => results,
            },
            None => None,
        };
        let first = self.handed_out.next();
        if first <= last {
            self.dispatch_range(first, last, results);
        }
    }

    /// Not inlined, because most turns have nothing to dispatch.
    #[inline(never)]
    fn dispatch_range(&mut self, first: LogIndex, last: LogIndex, results: Option<Vec<Bytes>>) {
        let snapshot = self.next_replayed_snapshot();
        let last = snapshot.map_or(last, |snapshot| last.min(snapshot));
        let ApplyResult { applied, genesis, frozen, failure } =
            self.execute(first..=last, ApplyPass::First, results);
        if let Some(applied) = applied {
            for (index, term, outcome) in applied {
                self.settle(index, term, outcome);
            }
        }
        self.note_state_size();
        if snapshot == Some(self.handed_out) {
            self.note_snapshot_offset(self.handed_out);
        }
        if let Some(cluster_id) = genesis {
            self.join_cluster(cluster_id);
        }
        if frozen.is_some() {
            self.snapshots.frozen = frozen;
            self.begin_taking();
        }
        self.handle_removals(first);
        if let Some(reason) = failure {
            self.fail(reason);
        }
    }

    /// Applies entries again to rebuild the state up to `up_to`, without answering anybody.
    pub(super) fn apply_again(&mut self, up_to: LogIndex) {
        while self.handed_out < up_to {
            let last = up_to.min(LogIndex(self.handed_out.0 + MAX_APPLY));
            if self.execute(self.handed_out.next()..=last, ApplyPass::Again, None).failure.is_some() {
                return;
            }
        }
    }

    /// Applies these entries, or fewer if the state machine works on another thread. `results` are its
    /// responses to the commands that were submitted last.
    fn execute(
        &mut self,
        indexes: RangeInclusive<LogIndex>,
        pass: ApplyPass,
        results: Option<Vec<Bytes>>,
    ) -> ApplyResult {
        let (first, last) = indexes.into_inner();
        let is_first = pass == ApplyPass::First;
        let may_freeze = is_first && !self.snapshots.is_frozen() && !self.is_restoring();
        let count = (last.0 + 1 - first.0) as usize;
        let log = self.storage.replay.log_with(first, &self.consensus.log);
        let mut batch = Batch {
            log,
            machine: &mut self.machine,
            backlog: &mut self.backlog,
            sessions: &mut self.sessions,
            chain: &mut self.chain,
            marks: is_first.then_some(&mut self.snapshots.marks),
            commands: Vec::with_capacity(count.min(DIGEST_EVERY as usize)),
            clients: BTreeMap::new(),
            handed_out: None,
            applied: (is_first && !self.writes.appended.is_empty()).then(|| Vec::with_capacity(count)),
            may_freeze,
            has_peers: self.consensus.configuration().members().nth(1).is_some(),
            frozen: None,
            level: self.consensus.level(),
            genesis: None,
            submitted: None,
            failure: None,
        };
        let mut next = first;
        if let Some(results) = results
            && let Some(submitted) = self.submitted.take()
        {
            next = batch.resume(first, submitted, results).next();
        }
        let flow = log.range(next..=last).try_for_each(|entry| batch.add(entry));
        if flow.is_continue() {
            // Ignore whether the responses come later: nothing follows here.
            let _ = batch.run();
        }
        let Batch { handed_out, applied, frozen, level, genesis, submitted, failure, .. } = batch;
        self.submitted = submitted;
        if let Some(last) = handed_out {
            self.handed_out = last;
            self.consensus.applied = self.chain.applied();
            let is_settled = self.consensus.applied.index == last;
            assert_eq!(is_settled, self.backlog.is_empty(), "the chain has what is applied");
        }
        self.consensus.level_applied(level);
        ApplyResult { applied, genesis, frozen, failure }
    }

    /// Stores the cluster's id in the data directory.
    pub(super) fn join_cluster(&mut self, cluster_id: ClusterId) {
        self.consensus.cluster_id = Some(cluster_id);
        if self.identity.cluster_id != Some(cluster_id) {
            self.identity.cluster_id = Some(cluster_id);
            self.storage.extra.push(self.identity.store());
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::vec;

    use super::*;
    use crate::entry::SessionStep;
    use crate::types::StateHash;

    /// Answers each command with its index. The digest is the sum of all indexes.
    #[derive(Default)]
    struct Counter(u64);

    impl StateMachine for Counter {
        fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
            self.0 += batch.iter().map(|committed| committed.index.0).sum::<u64>();
            batch.iter().map(|committed| Bytes::from(vec![committed.index.0 as u8])).collect()
        }

        fn query(&self, _: &Bytes) -> Bytes {
            Bytes::new()
        }

        fn digest(&self) -> u64 {
            self.0
        }
    }

    fn entry(index: u64, client: &str, sequence: Sequence) -> Entry {
        let client = ClientId::new(client.as_bytes()).unwrap();
        let session = Some(Box::new(SessionStep { client, sequence }));
        let command = Command { session, data: Bytes::from_static(b"c") };
        Entry { index: LogIndex(index), term: Term(1), payload: Payload::Command(command) }
    }

    fn noop(index: u64) -> Entry {
        Entry { index: LogIndex(index), term: Term(1), payload: Payload::Noop }
    }

    /// The outcomes, and the state hash after each entry.
    type Result = (Vec<Applied>, Vec<Option<StateHash>>);

    /// Applies `entries` after `empty` empty ones. Where a bit of `ends` is set, a batch ends before that
    /// entry.
    fn apply(empty: u64, entries: &[Entry], ends: u32) -> Result {
        let mut machine = CompositeMachine::new(Box::new(Counter::default()));
        let mut backlog = Backlog::default();
        let mut sessions = Sessions::with_limits(3, 150);
        let mut chain = HashChain::default();
        (1..=empty).for_each(|index| chain.fold(&noop(index), None, || 0));
        let log = EntryLog::after(EntryId { index: LogIndex(empty), term: Term(1) }, entries.to_vec());
        let mut batch = Batch {
            log: &log,
            machine: &mut machine,
            backlog: &mut backlog,
            sessions: &mut sessions,
            chain: &mut chain,
            marks: None,
            commands: Vec::new(),
            clients: BTreeMap::new(),
            handed_out: None,
            applied: Some(Vec::new()),
            may_freeze: false,
            has_peers: false,
            frozen: None,
            level: Level::STATE_DIGESTS,
            genesis: None,
            submitted: None,
            failure: None,
        };
        for (position, entry) in entries.iter().enumerate() {
            if ends & (1 << position) != 0 {
                assert!(batch.run().is_continue());
            }
            assert!(batch.add(entry).is_continue());
        }
        assert!(batch.run().is_continue());
        let applied = batch.applied.unwrap();
        (applied, entries.iter().map(|entry| chain.at(entry.index)).collect())
    }

    #[test]
    fn results_do_not_depend_on_batch_boundaries() {
        let after = |number, answered_below| Sequence::Number { number, answered_below };
        let number = |number| after(number, 1);
        let only = Sequence::Only;
        let steps = [
            ("a", only),
            ("b", only),
            ("c", only),
            ("a", only),
            ("s", Sequence::Open),
            ("s", number(1)),
            ("s", number(3)),
            ("s", number(2)),
            ("c", only),
            ("s", after(4, 3)),
            ("s", number(3)),
            ("b", only),
        ];
        // The state machine's digest is due after the first entry, after one in the middle, and after the
        // last.
        for empty in [63, 57, 52] {
            let mut entries: Vec<Entry> = (empty + 1..)
                .zip(steps)
                .map(|(index, (client, sequence))| entry(index, client, sequence))
                .collect();
            entries.push(noop(empty + 13));
            let expected = apply(empty, &entries, u32::MAX);
            for ends in 0..1 << entries.len() {
                assert_eq!(apply(empty, &entries, ends), expected, "after {empty}, batches end at {ends:b}");
            }
        }
    }
}
