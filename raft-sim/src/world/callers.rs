//! Callers that give up, and callers that a leader slows down.
//!
//! - Once a server knows that a write's caller has gone, it must not forward or append that write.
//! - A leader that delays a response must send it within an election timeout.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_core::entry::Payload;
use raft_core::message::Message;
use raft_core::replica::{Action, Observation, Replica, Role, Token};
use raft_core::types::{LogIndex, Term, Time};

use super::World;
use crate::rng::SeededRng;

/// One in this many worlds has limits on unsynced bytes that its clients reach.
const SMALL_LIMITS_ONE_IN: u64 = 4;

/// The unsynced bytes above which a leader delays responses, and above which it rejects commands.
pub(super) type UnsyncedLimits = (usize, usize);

/// Returns the limits of a seed's processes, if they are small. Every command but the largest fits.
pub(super) fn draw_limits(seed: u64) -> Option<UnsyncedLimits> {
    let mut rng = SeededRng::stream(seed, "unsynced limits");
    let delay_above = [0, 0, 300, 3000][rng.index(4)];
    let reject_above = [8000, 16_000][rng.index(2)];
    rng.one_in(SMALL_LIMITS_ONE_IN).then_some((delay_above, reject_above))
}

/// What a process knows of its callers.
#[derive(Debug, Default)]
pub(crate) struct Callers {
    abandoned: BTreeMap<Token, AbandonedWrite>,
    /// The last entry of the log after the previous turn.
    last_entry: (Term, LogIndex),
    /// The delayed responses, and by when each must be sent.
    delayed: BTreeMap<Token, Time>,
}

#[derive(Debug)]
struct AbandonedWrite {
    /// Several attempts can have equal commands. Each has its own buffer, whose address identifies it.
    data: Bytes,
    /// Whether it may have been sent earlier, in a message that waits for the server's disk.
    may_be_held: bool,
}

impl Callers {
    fn find(&self, data: &Bytes) -> Option<&AbandonedWrite> {
        self.abandoned.values().find(|write| write.data.as_ptr() == data.as_ptr())
    }

    /// Checks that a turn has neither forwarded nor appended an abandoned write.
    fn check_abandoned(&mut self, replica: &Replica, actions: &[Action]) {
        let consensus = replica.consensus();
        let id = consensus.id();
        for action in actions {
            if let Action::Send { message: Message::Forward { command, .. }, .. } = action {
                let is_allowed = self.find(&command.data).is_none_or(|write| write.may_be_held);
                assert!(is_allowed, "Abandoned Write: {id} forwards a write whose caller has gone");
            }
        }
        let log = consensus.log();
        if consensus.role() == Role::Leader && !self.abandoned.is_empty() {
            let entries = (1..=log.last_index().0).rev().map_while(|index| log.get(LogIndex(index)));
            let appended = entries.take_while(|entry| {
                entry.term == consensus.term() && (entry.term, entry.index) > self.last_entry
            });
            for entry in appended {
                let Payload::Command(command) = &entry.payload else { continue };
                let is_allowed = self.find(&command.data).is_none();
                assert!(is_allowed, "Abandoned Write: {id} appends a write whose caller has gone");
            }
        }
        self.last_entry = (log.last_term(), log.last_index());
        if !replica.has_held_messages() {
            self.abandoned.values_mut().for_each(|write| write.may_be_held = false);
        }
    }

    /// Checks that each delay ends in time, and with a response. Returns how many delays have begun.
    fn check_delayed(&mut self, replica: &Replica, actions: &[Action], now: Time) -> u64 {
        let id = replica.consensus().id();
        let delayed: BTreeSet<Token> = replica.delayed_responses().collect();
        for (token, _) in self.delayed.extract_if(.., |token, _| !delayed.contains(token)) {
            let is_sent =
                |action: &Action| matches!(action, Action::Answer { token: to, .. } if *to == token);
            assert!(actions.iter().any(is_sent), "Delayed Response: {id} drops that to request {}", token.0);
        }
        let known = self.delayed.len();
        for token in delayed {
            let limit = now + replica.consensus().timing().election_timeout_max;
            let limit = *self.delayed.entry(token).or_insert(limit);
            let is_in_time = now <= limit && replica.deadline() <= limit;
            assert!(is_in_time, "Delayed Response: {id} keeps that to request {} for too long", token.0);
        }
        (self.delayed.len() - known) as u64
    }
}

impl World {
    /// Lets a process know that the caller of a write has gone, if it has not responded yet.
    pub(super) fn note_abandoned(&mut self, at: usize, token: Token, data: Bytes) {
        let node = &mut self.nodes[at];
        // An empty buffer has no address of its own.
        if node.pending_requests.contains(&token) && !data.is_empty() {
            let may_be_held = node.replica.as_ref().is_some_and(Replica::has_held_messages);
            node.callers.abandoned.insert(token, AbandonedWrite { data, may_be_held });
        }
    }

    /// Reports the abandoned writes that the replica is about to send, as a node's event loop does.
    pub(super) fn report_abandoned(&mut self, at: usize) {
        for token in self.nodes[at].replica.as_ref().expect("it is up").writes_to_resume() {
            if self.nodes[at].callers.abandoned.contains_key(&token) {
                self.log_story(|| format!("n{} drops abandoned request {}", at + 1, token.0));
                self.coverage.dropped_writes += 1;
                self.observe(at, Observation::CallerGone { token: token.0 });
            }
        }
    }

    /// Checks the actions of a server's turn.
    pub(super) fn check_callers(&mut self, at: usize, actions: &[Action]) {
        let node = &mut self.nodes[at];
        let replica = node.replica.as_ref().expect("it is up");
        node.callers.check_abandoned(replica, actions);
        let now = node.clock.read(self.now);
        self.coverage.delayed_responses += node.callers.check_delayed(replica, actions, now);
    }
}
