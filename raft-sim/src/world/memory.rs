//! Damaged memory: a server's store or log differs from what the server received. Raft makes no promise
//! about this. The hash chain of `raft_core::replica` exists to detect it.
//!
//! The other servers must be able to tell which server is wrong, and must not need data that only this
//! server has. So at most one server is damaged at a time, in a cluster of at least three.

use std::time::Duration;

use raft_core::consensus::EntryLog;
use raft_core::entry::{Entry, Payload};
use raft_core::kv::Command;
use raft_core::message::Message;
use raft_core::replica::DIGEST_EVERY;
use raft_core::types::LogIndex;

use super::World;
use super::node::Node;
use crate::fault::Fault;
use crate::machine::flipped;
use crate::values::key_name;

/// The longest time that a message travels.
const LATEST: Duration = Duration::from_secs(10);

impl World {
    /// Whether no server has lost or damaged data that others may have to replace.
    pub(super) fn all_are_sound(&self) -> bool {
        let is_sound =
            |node: &Node| !self.is_missing(node) && node.spoiled.is_none() && !node.memory.is_damaged();
        self.nodes.iter().all(is_sound)
    }

    /// Whether memory may be damaged in this world. It may not if the members can change, because the others
    /// might then need the damaged server. It may not if servers take snapshots either, because a snapshot
    /// of damaged memory could become the only copy of the state. A leader with a full disk also has a
    /// snapshot taken. Worlds with objects have enough else to go wrong.
    pub(super) fn memory_may_fail(&self) -> bool {
        self.has_memory_faults() && self.all_are_sound()
    }

    fn has_memory_faults(&self) -> bool {
        let takes_snapshots = self.plan.snapshot_every.is_some() || self.faults.may_strike(Fault::FullDisk);
        let may = self.plan.spares == 0 && !takes_snapshots && self.objects.is_empty();
        may && self.plan.servers > 2
    }

    /// Flips a bit of a value in a store. Searches for a value, beginning with this server and a random key.
    pub(super) fn flip_state_bit(&mut self, first: usize) {
        let servers = self.nodes.len();
        let keys = self.plan.keys;
        let first_key = self.faults.dice(Fault::StateBit).index(keys);
        let flip = |step: usize| {
            let at = (first + step / keys) % servers;
            let key = (first_key + step) % keys;
            let node = &self.nodes[at];
            (node.is_up() && node.memory.flip_bit(&key_name(key))).then_some((at, key))
        };
        let Some((at, key)) = (0..servers * keys).find_map(flip) else { return };
        self.counts.damaged += 1;
        self.nodes[at].was_found_out = false;
        // A recording does not contain this change, so a replay would differ.
        self.nodes[at].recording = None;
        self.now_tell(|| format!("n{} holds another value of k{key}", at + 1));
    }

    /// Flips a bit of a value in an entry that a server receives. The entry must be committed, and all other
    /// servers must have it on disk, so that none of them will ever request it from this server.
    pub(super) fn spoil_on_arrival(&mut self, to: usize, message: &mut Message) {
        let Message::AppendEntries(append) = message else { return };
        if !self.faults.may_strike(Fault::EntryBit) || !self.memory_may_fail() {
            return;
        }
        let has = |at: usize, entry: &Entry| self.checks.has_safe(at, entry);
        let is_settled = |(_, entry): &(usize, &Entry)| {
            self.checks.is_committed(entry) && (0..self.nodes.len()).all(|at| has(at, entry) != (at == to))
        };
        let mut settled = append.entries.iter().enumerate().filter(is_settled);
        let flip = |(place, entry)| Some((place, with_a_bit_flipped(entry)?));
        let Some((place, other)) = settled.find_map(flip) else { return };
        if self.faults.strikes(Fault::EntryBit) {
            self.now_tell(|| format!("n{} will hold another entry {}", to + 1, other.index));
            self.counts.damaged += 1;
            append.entries[place] = other.clone();
            (self.nodes[to].spoiled, self.nodes[to].was_found_out) = (Some(other), false);
        }
    }

    /// Whether servers keep their whole log in memory. Damaged entries are looked for there. And a leader
    /// that fails to read an entry from its disk takes a snapshot, which `memory_may_fail` rules out.
    pub(super) fn keeps_whole_logs(&self) -> bool {
        let may_snapshot_damage = self.faults.may_strike(Fault::StateBit)
            && self.faults.may_strike(Fault::FlushFails)
            && self.has_memory_faults();
        may_snapshot_damage
            || self.faults.may_strike(Fault::EntryBit)
            || self.nodes.iter().any(|node| node.spoiled.is_some())
    }

    /// Whether a server's state or log may be wrong.
    pub(super) fn is_damaged(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        node.memory.is_damaged() || node.spoiled_log().is_some()
    }

    /// Whether a server's answers may be wrong because of damaged memory. If an entry was damaged, this
    /// concerns all servers, because a damaged leader may have passed on a result.
    pub(super) fn may_be_wrong(&self, at: usize) -> bool {
        self.is_damaged(at) || self.nodes.iter().any(|node| node.spoiled.is_some())
    }

    /// Records that a damaged process ends. Its messages may still arrive for some seconds.
    pub(super) fn end_damage(&mut self, at: usize) {
        if self.is_damaged(at) {
            self.wrong_until = self.now + LATEST;
        }
    }

    /// Records that a server has failed because its state differs from the others'.
    pub(super) fn found_out(&mut self, at: usize) {
        // If only two servers can compare their states, the wrong one may not be the one that fails. And
        // messages of a damaged leader may arrive late.
        let is_late = self.now <= self.wrong_until;
        let is_possible = is_late || (0..self.nodes.len()).any(|at| self.is_damaged(at));
        assert!(is_possible, "State Hash: n{} gives up, and no memory is damaged", at + 1);
        if self.is_damaged(at) && !self.nodes[at].was_found_out {
            self.nodes[at].was_found_out = true;
            self.counts.found_out += 1;
        }
    }

    /// Whether a damaged server has applied so many entries that the others must have noticed.
    pub(super) fn is_due(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let Some(replica) = &node.replica else { return false };
        let digest_after = |index: LogIndex| LogIndex(index.0.next_multiple_of(DIGEST_EVERY));
        let state = node.memory.shows_from().map(digest_after);
        [state, node.spoiled_log()].into_iter().flatten().any(|index| index <= replica.last_applied())
    }
}

impl Node {
    /// Returns the index of the damaged entry if it is in the server's log.
    pub(crate) fn spoiled_log(&self) -> Option<LogIndex> {
        let spoiled = self.spoiled.as_ref()?;
        let replica = self.replica.as_ref()?;
        let log: &EntryLog = replica.consensus().log();
        (log.get(spoiled.index) == Some(spoiled)).then_some(spoiled.index)
    }
}

fn with_a_bit_flipped(entry: &Entry) -> Option<Entry> {
    let Payload::Command(command) = &entry.payload else { return None };
    let Command::Set { key, value } = Command::decode(&command.data)? else { return None };
    let mut command = command.clone();
    command.data = Command::Set { key, value: flipped(&value) }.encode();
    Some(Entry { payload: Payload::Command(command), ..entry.clone() })
}
