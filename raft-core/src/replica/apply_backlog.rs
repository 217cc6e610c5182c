//! Lets the store and the objects apply the log at their own pace: execute early, settle in order.
//!
//! An entry is *dispatched* once the store has applied it, or its object has it in its queue. It is *settled*
//! once all parts have applied the log up to it, and the state hash includes it. The entries in between are
//! the backlog. A client gets its response as soon as its own part has one.
//!
//! Nothing that servers compare depends on the pace:
//!
//! - Sessions and tokens decide about a command when it is dispatched. They need no response of an object for
//!   that. A session records the command at once, and gets the response when it comes. A retry waits for it.
//! - The size of that answer is unknown meanwhile. So sessions cannot evict responses by size on their own:
//!   the leader appends a command when they must (`object_registration.rs`).
//! - Each part gives its digest, and freezes, when it reaches the index. The file of a snapshot begins once
//!   its mark is settled.
//!
//! This needs [`Level::SHARED_OBJECTS`]. Below it, the log waits for the default object (`apply/objects.rs`).

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::Replica;
use super::apply::{MAX_APPLY, settle_entry};
use crate::access::is_refusal;
use crate::entry::{Command, Entry, Payload};
use crate::outcome::{CommandResult, Outcome};
use crate::parts::{ObjectResult, ObjectStatus};
#[cfg(doc)]
use crate::types::Level;
use crate::types::LogIndex;

/// The maximum memory that entries and answers may take while they wait for an object that is behind. Beyond
/// that, the store and the other objects wait for it, and later entries stay on the disk (`log_readback.rs`).
pub const MAX_LEAD_BYTES: usize = 256 << 20;

/// What an entry of the backlog costs besides its bytes and those of its response.
const SLOT_COST: usize = 160;

/// The entries that are dispatched and not settled.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The index of the first slot.
    first: LogIndex,
    slots: VecDeque<BacklogSlot>,
    /// For commands without a response, the indexes of their duplicates.
    repetitions: BTreeMap<LogIndex, Vec<LogIndex>>,
    bytes: usize,
    max_bytes: usize,
    /// Whether the next entry cannot be dispatched before an object has answered.
    pub(super) holds_back: bool,
    /// The entries up to this one, which removes an object, are dispatched even if the backlog is full.
    pub(super) last_removal: LogIndex,
    /// How far the log was searched for such an entry.
    pub(super) searched: LogIndex,
}

#[derive(Debug)]
struct BacklogSlot {
    /// `None` if the entry is no command, or has no response yet.
    outcome: Option<Outcome>,
    /// The sum of the digests that the parts have given so far, where one is due.
    digest: u64,
    cost: usize,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog {
            first: LogIndex::ZERO,
            slots: VecDeque::new(),
            repetitions: BTreeMap::new(),
            bytes: 0,
            max_bytes: MAX_LEAD_BYTES,
            holds_back: false,
            last_removal: LogIndex::ZERO,
            searched: LogIndex::ZERO,
        }
    }
}

fn length(outcome: &Outcome) -> usize {
    match &outcome.result {
        CommandResult::Answer(result) => result.len(),
        _ => 0,
    }
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > self.max_bytes
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.bytes > self.max_bytes / 2
    }

    /// Drops all entries, and frees their memory. A removal that was found may not be in memory any more.
    pub(super) fn clear(&mut self) {
        *self = Backlog { max_bytes: self.max_bytes, last_removal: self.last_removal, ..Backlog::default() };
    }

    /// Lets a committed removal pass a full backlog, which may not shrink before it.
    pub(super) fn let_pass(&mut self, removal: LogIndex) {
        self.last_removal = self.last_removal.max(removal);
        self.holds_back = false;
    }

    /// Adds the entry that was dispatched last.
    pub(super) fn push(&mut self, entry: &Entry, outcome: Option<Outcome>, digest: u64) {
        if self.slots.is_empty() {
            self.first = entry.index;
        }
        let cost = SLOT_COST + entry.cost() + outcome.as_ref().map_or(0, length);
        self.bytes += cost;
        self.slots.push_back(BacklogSlot { outcome, digest, cost });
    }

    /// Whether the command at this index waits for its response.
    pub(super) fn awaits(&self, command: LogIndex) -> bool {
        let at = command.0.checked_sub(self.first.0).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.slots.get(at)).is_some_and(|slot| slot.outcome.is_none())
    }

    /// Records that the entry at `index` gets the response for which the command at `original` waits.
    pub(super) fn repeats(&mut self, index: LogIndex, original: LogIndex) {
        self.repetitions.entry(original).or_default().push(index);
    }

    fn slot(&mut self, index: LogIndex) -> &mut BacklogSlot {
        &mut self.slots[(index.0 - self.first.0) as usize]
    }

    fn answered(&mut self, index: LogIndex, outcome: &Outcome) {
        self.bytes += length(outcome);
        let slot = self.slot(index);
        slot.cost += length(outcome);
        slot.outcome = Some(outcome.clone());
    }

    /// Drops the entries that a snapshot at `index` includes. Their later duplicates get the responses that
    /// the snapshot's sessions have.
    pub(super) fn skip_to(&mut self, index: LogIndex, responses: &BTreeMap<LogIndex, Outcome>) {
        while !self.is_empty() && self.first <= index {
            self.pop();
        }
        // The store may fit now, so the next turn is due even if this one applies nothing.
        self.holds_back = false;
        for outcome in self.slots.iter_mut().filter_map(|slot| slot.outcome.as_mut()) {
            if let (CommandResult::Answer(_), Some(right)) = (&outcome.result, responses.get(&outcome.index))
            {
                *outcome = right.clone();
            }
        }
        let later = self.repetitions.split_off(&index.next());
        for (original, duplicates) in core::mem::replace(&mut self.repetitions, later) {
            let Some(outcome) = responses.get(&original) else { continue };
            duplicates.into_iter().filter(|at| *at > index).for_each(|at| self.answered(at, outcome));
        }
    }

    fn pop(&mut self) -> BacklogSlot {
        let slot = self.slots.pop_front().expect("every entry that is not settled has a slot");
        self.first = self.first.next();
        self.bytes -= slot.cost;
        if self.slots.is_empty() {
            self.slots.shrink_to(MAX_APPLY as usize);
        }
        slot
    }
}

impl Replica {
    /// Runs the objects, and settles the next entries that all parts have applied. Returns whether it has
    /// settled any.
    pub(super) fn drain_backlog(&mut self) -> bool {
        // The records of earlier leaders come first.
        let leads = self.consensus.leadership().filter(|leadership| leadership.term_start <= self.handed_out);
        let leads = leads.map(|_| self.consensus.term());
        for (index, found) in self.machine.work(!self.is_installing(), leads) {
            match found {
                ObjectResult::Answer(result) => self.on_object_reply(index, result),
                ObjectResult::Digest(digest) => {
                    let slot = self.backlog.slot(index);
                    slot.digest = slot.digest.wrapping_add(digest);
                }
            }
        }
        let settled = self.last_applied();
        let log = self.storage.replay.log_with(settled.next(), &self.consensus.log);
        let last = self.machine.applied(self.handed_out).min(LogIndex(settled.0 + MAX_APPLY));
        let last = last.min(log.last_index());
        if last == settled {
            return false;
        }
        let level = self.consensus.level();
        for entry in log.range(settled.next()..=last) {
            let BacklogSlot { outcome, digest, .. } = self.backlog.pop();
            settle_entry(
                &mut self.chain,
                &mut self.sessions,
                &self.machine,
                level,
                entry,
                outcome.as_ref(),
                digest,
            );
        }
        self.consensus.applied = self.chain.applied();
        self.begin_taking();
        true
    }

    /// Gives an object's response to the session, the duplicates, and the clients that wait for it.
    fn on_object_reply(&mut self, index: LogIndex, answer: Bytes) {
        // A session executes a refused command again. Nobody may wait for a response to decide that.
        let answer =
            if is_refusal(&answer) && self.machine.run_independently() { Bytes::new() } else { answer };
        let log = self.storage.replay.log_with(index, &self.consensus.log);
        // Without the entry, the session would lack the response that it has on other servers.
        let entry = log.get(index).expect("an entry stays in memory until its object has responded");
        if let Payload::Command(Command { session: Some(step), .. }) = &entry.payload {
            self.sessions.answered(step, index, &answer);
        }
        let outcome = Outcome { index, result: CommandResult::Answer(answer) };
        let repetitions = self.backlog.repetitions.remove(&index).unwrap_or_default();
        for index in core::iter::once(index).chain(repetitions) {
            self.backlog.answered(index, &outcome);
            self.reply_awaited(index, &outcome);
        }
    }

    /// Whether entries can be settled without waiting for an object.
    pub(super) fn can_settle(&self) -> bool {
        !self.backlog.is_empty() && self.machine.applied(self.handed_out) > self.last_applied()
    }

    /// The highest log index that the store and the tokens have applied. An object may be behind it.
    #[must_use]
    pub fn handed_out(&self) -> LogIndex {
        self.handed_out
    }

    /// Whether the store waits, because it is too far ahead of an object.
    #[must_use]
    pub fn is_held_back(&self) -> bool {
        self.backlog.holds_back && self.backlog.is_full()
    }

    /// Replaces [`MAX_LEAD_BYTES`] on this server. With 0, it applies the log in strict order.
    pub fn limit_lead(&mut self, bytes: usize) {
        self.backlog.max_bytes = bytes;
    }

    /// The objects of this server, in the order of their names, without those that were removed.
    pub fn objects(&self) -> impl Iterator<Item = ObjectStatus<'_>> {
        self.machine.object_queues.iter().filter(|queue| !queue.is_removed).map(|object_queue| ObjectStatus {
            address: &object_queue.address,
            version: object_queue.version,
            latest: object_queue.latest,
            applied: object_queue.applied(self.handed_out),
            waiting: object_queue.waiting().0,
            revision: object_queue.revision,
            has_work: object_queue.has_work(),
        })
    }

    /// Whether the store takes commands. In a cluster with a default object, it does once the log has named
    /// that object and reached [`Level::SHARED_OBJECTS`].
    #[must_use]
    pub fn has_store(&self) -> bool {
        self.machine.has_store()
    }
}
