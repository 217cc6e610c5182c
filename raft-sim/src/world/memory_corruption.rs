//! Simulates memory corruption: a server's store or log differs from what the server received. Raft does not
//! tolerate this. The hash chain of `raft_core::replica` exists to detect it.
//!
//! The other servers must be able to tell which server is wrong, and must not need data that only this server
//! has. So at most one server is corrupted at a time, in a cluster of at least three.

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
use crate::keys_and_values::key_name;
use crate::recorded_store::flipped;

/// The longest message latency.
const MAX_MESSAGE_DELAY: Duration = Duration::from_secs(10);

impl World {
    /// Whether no server has lost or corrupted data that others may have to replace.
    pub(super) fn all_are_intact(&self) -> bool {
        let is_sound =
            |node: &Node| !self.is_missing(node) && node.corrupt_entry.is_none() && !node.memory.is_damaged();
        self.nodes.iter().all(is_sound)
    }

    /// Whether memory may be corrupted in this simulation. It may not if the members can change, because the
    /// others might then need the corrupted server. It may not if servers take snapshots either, because a
    /// snapshot of corrupt memory could become the only copy of the state. A leader with a full disk also
    /// triggers a snapshot. Simulations with objects already have enough other faults.
    pub(super) fn memory_may_fail(&self) -> bool {
        self.has_memory_faults() && self.all_are_intact()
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
        self.nodes[at].is_divergence_detected = false;
        // A recording does not contain this change, so a replay would differ.
        self.nodes[at].recording = None;
        self.log_story(|| format!("n{} holds another value of k{key}", at + 1));
    }

    /// Flips a bit of a value in an entry that a server receives. The entry must be committed, and all other
    /// servers must have it on disk, so that none of them will ever request it from this server.
    pub(super) fn corrupt_on_arrival(&mut self, to: usize, message: &mut Message) {
        let Message::AppendEntries(append) = message else { return };
        if !self.faults.may_strike(Fault::EntryBit) || !self.memory_may_fail() {
            return;
        }
        let has = |at: usize, entry: &Entry| self.checks.has_durable_entry(at, entry);
        let is_settled = |(_, entry): &(usize, &Entry)| {
            self.checks.is_committed(entry) && (0..self.nodes.len()).all(|at| has(at, entry) != (at == to))
        };
        let mut settled = append.entries.iter().enumerate().filter(is_settled);
        let flip = |(place, entry)| Some((place, with_a_bit_flipped(entry)?));
        let Some((place, other)) = settled.find_map(flip) else { return };
        if self.faults.strikes(Fault::EntryBit) {
            self.log_story(|| format!("n{} will hold another entry {}", to + 1, other.index));
            self.counts.damaged += 1;
            append.entries[place] = other.clone();
            self.nodes[to].corrupt_entry = Some(other);
            self.nodes[to].is_divergence_detected = false;
        }
    }

    /// Whether servers keep their whole log in memory. Corrupted entries are looked for there. And a leader
    /// that fails to read an entry from its disk takes a snapshot, which `memory_may_fail` rules out.
    pub(super) fn keeps_whole_logs(&self) -> bool {
        let may_snapshot_damage = self.faults.may_strike(Fault::StateBit)
            && self.faults.may_strike(Fault::FlushFails)
            && self.has_memory_faults();
        may_snapshot_damage
            || self.faults.may_strike(Fault::EntryBit)
            || self.nodes.iter().any(|node| node.corrupt_entry.is_some())
    }

    /// Whether a server's state or log may be wrong.
    pub(super) fn is_damaged(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        node.memory.is_damaged() || node.corrupt_entry_index().is_some()
    }

    /// Whether a server's responses may be wrong because of corrupted memory. If an entry was corrupted, this
    /// concerns all servers, because a corrupted leader may have passed on a result.
    pub(super) fn may_be_wrong(&self, at: usize) -> bool {
        self.is_damaged(at) || self.nodes.iter().any(|node| node.corrupt_entry.is_some())
    }

    /// Records that a corrupted process ends. Its messages may still arrive for some seconds.
    pub(super) fn end_corruption(&mut self, at: usize) {
        if self.is_damaged(at) {
            self.corrupt_messages_until = self.now + MAX_MESSAGE_DELAY;
        }
    }

    /// Records that a server has failed because its state differs from the others'.
    pub(super) fn on_divergence_detected(&mut self, at: usize) {
        // If only two servers can compare their states, the wrong one may not be the one that fails. And
        // messages of a corrupted leader may arrive late.
        let is_late = self.now <= self.corrupt_messages_until;
        let is_possible = is_late || (0..self.nodes.len()).any(|at| self.is_damaged(at));
        assert!(is_possible, "State Hash: n{} gives up, and no memory is damaged", at + 1);
        if self.is_damaged(at) && !self.nodes[at].is_divergence_detected {
            self.nodes[at].is_divergence_detected = true;
            self.counts.found_out += 1;
        }
    }

    /// Whether a corrupted server has applied so many entries that the others must have noticed.
    pub(super) fn is_due(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let Some(replica) = &node.replica else { return false };
        let digest_after = |index: LogIndex| LogIndex(index.0.next_multiple_of(DIGEST_EVERY));
        let state = node.memory.shows_from().map(digest_after);
        [state, node.corrupt_entry_index()].into_iter().flatten().any(|index| index <= replica.last_applied())
    }
}

impl Node {
    /// Returns the index of the corrupted entry if it is in the server's log.
    pub(crate) fn corrupt_entry_index(&self) -> Option<LogIndex> {
        let corrupt_entry = self.corrupt_entry.as_ref()?;
        let replica = self.replica.as_ref()?;
        let log: &EntryLog = replica.consensus().log();
        (log.get(corrupt_entry.index) == Some(corrupt_entry)).then_some(corrupt_entry.index)
    }
}

fn with_a_bit_flipped(entry: &Entry) -> Option<Entry> {
    let Payload::Command(command) = &entry.payload else { return None };
    let Command::Set { key, value } = Command::decode(&command.data)? else { return None };
    let mut command = command.clone();
    command.data = Command::Set { key, value: flipped(&value) }.encode();
    Some(Entry { payload: Payload::Command(command), ..entry.clone() })
}
