//! Slows down writers whose commands the followers store faster than the leader.
//!
//! Such a leader commits entries that must stay in memory until its own disk has them. Before it has to
//! reject commands, it delays its responses to large ones. They are applied by then, so the delay changes no
//! order, and can end at any time with the real outcome.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::event::Token;
use super::writes::CommandOrigin;
use crate::disk::WriteSeq;
use crate::outcome::Outcome;
use crate::types::Time;

/// A response is not delayed while this many further commands of its size fit. So small writes and lease
/// renewals do not wait for the disk.
const COMMANDS_AHEAD: usize = 256;

/// A longer delay would let forwarded commands time out during a burst, with an unknown outcome.
const MAX_SYNCS: u64 = 3;

/// The limits on the bytes of commands that a leader's log holds unsynced.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct UnsyncedLimits {
    delay_above: usize,
    pub(super) reject_above: usize,
}

impl Default for UnsyncedLimits {
    fn default() -> UnsyncedLimits {
        UnsyncedLimits { delay_above: 64 << 20, reject_above: 80 << 20 }
    }
}

/// The outcome of an applied command, which its caller does not have yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DelayedResponse {
    origin: CommandOrigin,
    outcome: Outcome,
    cost: usize,
    /// The delay ends at the latest when this batch is durable.
    last_batch: WriteSeq,
    /// The delay ends at the latest at this time.
    pub(super) until: Time,
}

impl Replica {
    /// Replaces the limits on a leader's unsynced bytes, so that a simulation reaches them.
    pub fn limit_unsynced_bytes(&mut self, delay_above: usize, reject_above: usize) {
        self.writes.unsynced_limits = UnsyncedLimits { delay_above, reject_above };
    }

    /// The commands of this server's own clients whose responses are delayed.
    pub fn delayed_responses(&self) -> impl Iterator<Item = Token> {
        self.writes.delayed.iter().filter_map(|response| match response.origin {
            CommandOrigin::Client(token) => Some(token),
            CommandOrigin::Peer { .. } => None,
        })
    }

    /// Responds to a command that was applied, now or once the disk has caught up.
    #[inline]
    pub(super) fn respond_or_delay(&mut self, origin: CommandOrigin, outcome: Outcome, cost: usize) {
        if self.must_delay(cost) {
            self.delay_response(origin, outcome, cost);
        } else {
            self.send_outcome(origin, outcome);
        }
    }

    #[cold]
    fn delay_response(&mut self, origin: CommandOrigin, outcome: Outcome, cost: usize) {
        // A disk that takes longer counts as hung.
        let mut delay = self.disk_timeout();
        // Only a peer knows the deadlines of its clients.
        if let CommandOrigin::Client(token) = origin {
            let Some(deadline) = self.clients.deadline_of(token) else { return };
            delay = delay.min(deadline.since(self.now) / 2);
        }
        let last_batch = WriteSeq(self.storage.durable_seq.0 + MAX_SYNCS);
        let until = self.now + delay;
        self.writes.delayed.push(DelayedResponse { origin, outcome, cost, last_batch, until });
    }

    /// Sends the responses that need no further delay.
    pub(super) fn release_responses(&mut self) {
        if self.writes.delayed.is_empty() {
            return;
        }
        let mut delayed = core::mem::take(&mut self.writes.delayed);
        let due: Vec<_> = delayed.extract_if(.., |response| self.is_due(response)).collect();
        self.writes.delayed = delayed;
        for response in due {
            self.send_outcome(response.origin, response.outcome);
        }
    }

    fn is_due(&self, response: &DelayedResponse) -> bool {
        self.now >= response.until || self.is_stored(response.last_batch) || !self.must_delay(response.cost)
    }

    #[inline]
    fn must_delay(&self, cost: usize) -> bool {
        let limits = &self.writes.unsynced_limits;
        let unsynced = self.consensus.log().unsynced_bytes();
        unsynced > limits.delay_above
            && unsynced.saturating_add(cost.saturating_mul(COMMANDS_AHEAD)) > limits.reject_above
            && self.consensus.leads()
            && !self.consensus.is_transferring()
            && self.stopping.is_none()
    }
}
