//! The production store, wrapped to record the commands that it executes and to simulate memory corruption.
//! The scenarios of `raft-core` use it too.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raft_core::kv::{
    Command, Key, Keys, LeaseId, LeaseInfo, Listing, ListingContent, ListingResult, Query, QueryAnswer,
    Store, Value,
};
use raft_core::state_machine::{Committed, RestoreError, StateMachine, WorkStatus};
use raft_core::types::{Level, LogIndex, Time};

/// A command that took effect, and the store's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Executed {
    /// The log index of the command.
    pub(crate) index: LogIndex,
    /// In the store's encoding.
    pub(crate) command: Bytes,
    /// In the store's encoding.
    pub(crate) answer: Bytes,
}

/// The memory that holds a store.
#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<StoreState>>);

#[derive(Default)]
struct StoreState {
    store: Store,
    executed: Vec<Executed>,
    /// How often a snapshot replaced the store's content. `executed` begins after the last of these.
    restored: u64,
    /// The store's revision after the last of these.
    restored_revision: LogIndex,
    /// Added to the store's digest. [`Memory::flip_bit`] changes a value through a command, so the store's
    /// digest changes with it. A real flipped bit would leave the digest as it was.
    unnoticed: u64,
    damage: Option<BitFlip>,
    /// How many times a replica polls for the results of commands until they are ready. 0 if they are ready
    /// immediately. This simulates a state machine on another thread.
    late: u32,
    /// Whether the state machine's thread hangs.
    hangs: bool,
    submitted: Option<PendingBatch>,
}

/// Commands that are not applied yet.
struct PendingBatch {
    commands: Vec<(LogIndex, Bytes)>,
    /// How many more polls return nothing.
    left: u32,
    /// Whether the store has begun with them, and has paused.
    is_begun: bool,
}

/// A store whose results are ready at the first poll is also slow: its work counts this many times. So it
/// pauses after nearly every key, and the replica defers reads.
const SLOWDOWN: u64 = 4096;

impl StoreState {
    fn slowdown(&self) -> u64 {
        if self.late == 1 { SLOWDOWN } else { 1 }
    }

    /// Lets the store begin or continue the submitted commands. Returns their results unless it pauses.
    fn work(&mut self) -> Option<Vec<Bytes>> {
        let mut submitted = self.submitted.take()?;
        let batch: Vec<Committed<'_>> =
            submitted.commands.iter().map(|(index, command)| Committed { index: *index, command }).collect();
        let results = if submitted.is_begun { self.store.answers() } else { self.store.submit(&batch) };
        match &results {
            Some(results) => self.record(&batch, results),
            None => {
                submitted.is_begun = true;
                self.submitted = Some(submitted);
            }
        }
        results
    }

    fn record(&mut self, batch: &[Committed<'_>], results: &[Bytes]) {
        let executed = batch.iter().zip(results).map(|(committed, answer)| Executed {
            index: committed.index,
            command: committed.command.clone(),
            answer: answer.clone(),
        });
        self.executed.extend(executed);
        if let Some(damage) = &mut self.damage {
            let writes = |committed: &&Committed<'_>| match Command::decode(committed.command) {
                Some(Command::Set { key, .. } | Command::Delete { key }) => key == damage.key,
                _ => false,
            };
            let changed_at = damage.changed_at.or(batch.iter().find(writes).map(|committed| committed.index));
            damage.changed_at = changed_at;
        }
    }
}

/// A flipped bit in a stored value.
struct BitFlip {
    /// The key of the value.
    key: Key,
    /// The log index at which the key was next written. From there on, the store's digest is wrong.
    changed_at: Option<LogIndex>,
}

impl Memory {
    /// Creates the memory of a store whose results are ready only after this many polls.
    #[must_use]
    pub(crate) fn replying_late(late: u32) -> Memory {
        Memory(Arc::new(Mutex::new(StoreState { late, ..StoreState::default() })))
    }

    /// Returns the commands executed since the store's content was last replaced by a snapshot, without the
    /// first `count`.
    #[must_use]
    pub(crate) fn executed_since(&self, count: usize) -> Vec<Executed> {
        self.cells().executed[count..].to_vec()
    }

    /// How often a snapshot replaced the store's content.
    #[must_use]
    pub(crate) fn restored(&self) -> u64 {
        self.cells().restored
    }

    /// The revision of the last snapshot that replaced the store's content, or zero.
    pub(crate) fn restored_revision(&self) -> LogIndex {
        self.cells().restored_revision
    }

    pub(crate) fn revision(&self) -> LogIndex {
        self.cells().store.revision()
    }

    /// Queries the store directly, as a node's watchers do.
    pub(crate) fn ask(&self, query: &Query) -> QueryAnswer {
        ask(&self.cells().store, query)
    }

    /// Reads the store, which may have paused within a command.
    #[allow(dead_code, reason = "the scenarios of raft-core do not use it")]
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        read(&self.cells().store)
    }

    /// The last index of the batch in which the store has paused. Queries see its completed commands before
    /// the batch is recorded as executed.
    pub(crate) fn paused_batch_end(&self) -> Option<LogIndex> {
        let cells = self.cells();
        let begun = cells.submitted.as_ref().filter(|batch| batch.is_begun)?;
        begun.commands.last().map(|(index, _)| *index)
    }

    /// Whether the store still works on commands.
    #[must_use]
    pub(crate) fn is_working(&self) -> bool {
        self.cells().submitted.is_some()
    }

    /// Makes the state machine's thread hang at the next command, or resume.
    #[allow(dead_code, reason = "only the scenarios of raft-core use it")]
    pub(crate) fn hang(&self, hangs: bool) {
        self.cells().hangs = hangs;
    }

    /// All leases.
    pub(crate) fn leases(&self) -> Vec<LeaseInfo> {
        let all = Query::Leases { after: LeaseId(0), limit: u32::MAX, keys: true };
        match self.ask(&all) {
            QueryAnswer::Leases(leases) => leases,
            other => panic!("not leases: {other:?}"),
        }
    }

    /// Flips a bit of the value at a key. Returns false if the key is not set, or the store has paused.
    ///
    /// The store has no way to change a value unnoticed. So this sets the corrupted value with a command, and
    /// then undoes the other effects of that command: the changed revision of the store, and the changed
    /// digest.
    pub(crate) fn flip_bit(&self, key: &Key) -> bool {
        let mut cells = self.cells();
        if cells.store.work_status().is_paused {
            return false;
        }
        let before = cells.store.digest();
        let list = Query::List { prefix: String::new(), after: None, limit: 0, values: false };
        let QueryAnswer::Page(page) = ask(&cells.store, &list) else { panic!("not a page") };
        let keys = Keys::One(Bytes::copy_from_slice(key.as_str().as_bytes()));
        let listing = Listing { keys, descending: false, limit: 1, show: ListingContent::Values };
        let get = Query::Range { listing, revision: None };
        let QueryAnswer::Listed(ListingResult::Page { page: found, .. }) = ask(&cells.store, &get) else {
            panic!("not a page")
        };
        let Some(item) = found.items.first() else { return false };
        let value = flipped(item.value.as_ref().expect("it was asked for"));
        let set = Command::Set { key: key.clone(), value };
        // The key's other properties must stay, so create and set it as often as it was.
        apply_command(&mut cells.store, item.revision, &Command::Delete { key: key.clone() });
        (1..item.version).for_each(|_| apply_command(&mut cells.store, item.created, &set));
        apply_command(&mut cells.store, item.revision, &set);
        let passing = Key::new("passing").expect("valid");
        let value = Value::Json(Bytes::from_static(b"1"));
        apply_command(&mut cells.store, page.revision, &Command::Set { key: passing.clone(), value });
        apply_command(&mut cells.store, page.revision, &Command::Delete { key: passing });
        let missing = before.wrapping_sub(cells.store.digest());
        cells.unnoticed = cells.unnoticed.wrapping_add(missing);
        cells.damage = Some(BitFlip { key: key.clone(), changed_at: None });
        true
    }

    /// Whether a bit was flipped.
    #[must_use]
    pub(crate) fn is_damaged(&self) -> bool {
        self.cells().damage.is_some()
    }

    /// The log index from which the corruption makes the store's digest wrong.
    #[must_use]
    pub(crate) fn shows_from(&self) -> Option<LogIndex> {
        self.cells().damage.as_ref()?.changed_at
    }

    fn cells(&self) -> MutexGuard<'_, StoreState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the value with one bit flipped.
#[must_use]
pub(crate) fn flipped(value: &Value) -> Value {
    let flip = |data: &Bytes| {
        let mut data = data.to_vec();
        match data.first_mut() {
            Some(byte) => *byte ^= 1,
            None => data.push(1),
        }
        Bytes::from(data)
    };
    match value {
        Value::Json(text) => Value::Json(flip(text)),
        Value::Bytes(data) => Value::Bytes(flip(data)),
    }
}

/// A [`Store`] in a [`Memory`].
pub(crate) struct RecordedStore {
    memory: Memory,
}

impl RecordedStore {
    /// Uses the store that the memory holds.
    #[must_use]
    pub(crate) fn new(memory: &Memory) -> RecordedStore {
        RecordedStore { memory: memory.clone() }
    }
}

impl StateMachine for RecordedStore {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let mut cells = self.memory.cells();
        let results = cells.store.apply(batch);
        cells.record(batch, &results);
        results
    }

    fn submit(&mut self, batch: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        let mut cells = self.memory.cells();
        let commands = batch.iter().map(|committed| (committed.index, committed.command.clone())).collect();
        cells.submitted = Some(PendingBatch { commands, left: cells.late, is_begun: false });
        if cells.late == 0 && !cells.hangs { cells.work() } else { None }
    }

    fn answers(&mut self) -> Option<Vec<Bytes>> {
        let mut cells = self.memory.cells();
        if cells.hangs {
            return None;
        }
        let submitted = cells.submitted.as_mut()?;
        submitted.left = submitted.left.saturating_sub(1);
        if submitted.left == 0 { cells.work() } else { None }
    }

    fn allow_work(&mut self, units: u64) {
        let mut cells = self.memory.cells();
        let units = units / cells.slowdown();
        cells.store.allow_work(units);
    }

    fn work_status(&self) -> WorkStatus {
        let cells = self.memory.cells();
        let mut status = cells.store.work_status();
        status.done *= cells.slowdown();
        status
    }

    fn size_in_bytes(&self) -> u64 {
        self.memory.cells().store.size_in_bytes()
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.memory.cells().store.query(query)
    }

    fn level_of(&self, command: &Bytes) -> Level {
        self.memory.cells().store.level_of(command)
    }

    fn is_repeatable(&self, command: &Bytes) -> bool {
        self.memory.cells().store.is_repeatable(command)
    }

    fn level_raised(&mut self, level: Level) {
        self.memory.cells().store.level_raised(level);
    }

    fn time_is(&mut self, now: Time) {
        self.memory.cells().store.time_is(now);
    }

    fn pause_timers(&mut self, duration: core::time::Duration) {
        self.memory.cells().store.pause_timers(duration);
    }

    fn stop_timers(&mut self) -> Option<Bytes> {
        self.memory.cells().store.stop_timers()
    }

    fn restart_timers(&mut self) {
        self.memory.cells().store.restart_timers();
    }

    fn next_due(&self) -> Option<Time> {
        self.memory.cells().store.next_due()
    }

    fn due(&mut self) -> Option<Bytes> {
        self.memory.cells().store.due()
    }

    fn timers(&self) -> Bytes {
        self.memory.cells().store.timers()
    }

    fn resume_timers(&mut self, timers: &Bytes) {
        self.memory.cells().store.resume_timers(timers);
    }

    fn digest(&self) -> u64 {
        let cells = self.memory.cells();
        cells.store.digest().wrapping_add(cells.unnoticed)
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        self.memory.cells().store.freeze();
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.memory.cells().store.next_piece()
    }

    fn thaw(&mut self) {
        self.memory.cells().store.thaw();
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.memory.cells().store.restore_piece(piece)
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        let mut cells = self.memory.cells();
        cells.store.restored()?;
        cells.submitted = None;
        cells.executed.clear();
        cells.restored += 1;
        cells.restored_revision = cells.store.revision();
        Ok(())
    }

    fn abandon_restore(&mut self) {
        self.memory.cells().store.abandon_restore();
    }
}

fn ask(store: &Store, query: &Query) -> QueryAnswer {
    QueryAnswer::decode(&store.query(&query.encode()))
}

fn apply_command(store: &mut Store, index: LogIndex, command: &Command) {
    store.apply(&[Committed { index, command: &command.encode() }]);
}
