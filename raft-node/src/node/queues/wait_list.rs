//! Decides which consumers of one queue this node wakes. Nothing of it is replicated.
//!
//! One waiter is woken for each job, in the order of their arrival. The list then expects a claim. If none
//! comes, the consumer may be frozen, so the list wakes twice as many.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::types::Time;

/// How long jobs are left to the consumers that were woken for them.
pub(super) const CLAIM_TIMEOUT: Duration = Duration::from_millis(250);
/// So many jobs are left to the idle consumers of all nodes, before a busy one is woken.
const JOBS_FOR_IDLE_CONSUMERS: u64 = 4;

/// A waiter's position. Idle waiters come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    is_busy: bool,
    number: u64,
}

/// The waiters of a queue. `W` wakes one.
#[derive(Debug)]
pub(super) struct WaitList<W> {
    sleeping: BTreeMap<Ticket, W>,
    /// Those that were woken and have not left yet, each with the number of jobs at that time.
    woken: BTreeMap<Ticket, u64>,
    last_number: u64,
    /// The waiting jobs in this node's store.
    waiting: u64,
    /// How many woken consumers should still claim.
    expected_claims: u64,
    /// How often [`CLAIM_TIMEOUT`] has passed since the last claim.
    timeouts: u32,
    /// When it passes next, if jobs are waiting.
    deadline: Option<Time>,
}

impl<W> Default for WaitList<W> {
    fn default() -> WaitList<W> {
        WaitList {
            sleeping: BTreeMap::new(),
            woken: BTreeMap::new(),
            last_number: 0,
            waiting: 0,
            expected_claims: 0,
            timeouts: 0,
            deadline: None,
        }
    }
}

impl<W> WaitList<W> {
    pub(super) fn add(&mut self, is_busy: bool, waiter: W) -> Ticket {
        self.last_number += 1;
        let ticket = Ticket { is_busy, number: self.last_number };
        self.sleeping.insert(ticket, waiter);
        ticket
    }

    /// Removes a waiter. If it was woken in vain, no claim is expected from it.
    pub(super) fn remove(&mut self, ticket: Ticket, has_used_turn: bool) {
        self.sleeping.remove(&ticket);
        let was_woken = self.woken.remove(&ticket).is_some();
        if was_woken && !has_used_turn {
            self.expected_claims = self.expected_claims.saturating_sub(1);
        }
    }

    /// Returns the number of jobs for which a waiter was woken, or `None` if it sleeps.
    pub(super) fn woken_with(&self, ticket: Ticket) -> Option<u64> {
        self.woken.get(&ticket).copied()
    }

    pub(super) fn waiting(&self) -> u64 {
        self.waiting
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Whether the list can be dropped. While a timeout runs, it stays for the waiters that come next.
    pub(super) fn is_unused(&self) -> bool {
        let has_waiters = !self.sleeping.is_empty() || !self.woken.is_empty();
        !has_waiters && self.deadline.is_none()
    }

    /// Records the number of waiting jobs, and how many were claimed or removed through any node since the
    /// last call.
    pub(super) fn update(&mut self, waiting: u64, taken: u64, now: Time) {
        self.waiting = waiting;
        self.expected_claims = self.expected_claims.saturating_sub(taken);
        if taken > 0 || waiting == 0 {
            self.timeouts = 0;
            self.deadline = None;
        }
        if waiting > 0 {
            self.deadline.get_or_insert(now + CLAIM_TIMEOUT);
        }
    }

    /// Gives up the expected claims, because the deadline has passed.
    pub(super) fn time_out(&mut self, now: Time) {
        self.expected_claims = 0;
        self.timeouts = self.timeouts.saturating_add(1);
        self.deadline = (!self.sleeping.is_empty()).then_some(now + CLAIM_TIMEOUT);
    }

    /// Passes the waiters whose turn it is to `wake`. Call it after each change.
    pub(super) fn wake(&mut self, mut wake: impl FnMut(W)) {
        let jobs = self.waiting;
        let wanted = jobs.saturating_mul(2_u64.saturating_pow(self.timeouts));
        let wakes_busy = self.timeouts > 0 || jobs > JOBS_FOR_IDLE_CONSUMERS;
        self.expected_claims = self.expected_claims.min(wanted);
        while self.expected_claims < wanted
            && let Some(first) = self.sleeping.first_entry()
            && (wakes_busy || !first.key().is_busy)
        {
            let (ticket, waiter) = first.remove_entry();
            self.woken.insert(ticket, jobs);
            self.expected_claims += 1;
            wake(waiter);
        }
    }
}

#[cfg(test)]
mod tests;
