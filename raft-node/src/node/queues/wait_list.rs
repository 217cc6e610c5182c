//! Decides which consumers of one queue this node wakes. Nothing of it is replicated.
//!
//! One waiter is woken for each job, in the order of their arrival. The list then expects a claim. If none
//! comes, the consumer may be frozen, so the list wakes twice as many.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::types::{LogIndex, Time};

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

/// What has happened to a queue's jobs since the list last learned about them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct JobChanges {
    /// The new items.
    pub(super) added: u64,
    /// The waiting jobs that were claimed or removed, through any node.
    pub(super) taken: u64,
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
    /// The jobs of this node's puts that have no result yet.
    proposed: u64,
    /// Those of puts that have one, but that this node has not applied, with their revisions.
    committed: Vec<(LogIndex, u64)>,
    /// How many jobs of those two kinds are not in the store yet. A put may be applied before its result.
    upcoming: u64,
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
            proposed: 0,
            committed: Vec::new(),
            upcoming: 0,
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
        let has_puts = self.proposed > 0 || self.upcoming > 0;
        !has_waiters && !has_puts && self.deadline.is_none()
    }

    /// Records that this node proposes a put.
    pub(super) fn begin_put(&mut self, jobs: u64) {
        self.proposed += jobs;
        self.upcoming += jobs;
    }

    /// Records the end of a put, with its revision if it is committed and this node has yet to apply it.
    pub(super) fn end_put(&mut self, jobs: u64, unapplied: Option<LogIndex>) {
        self.proposed -= jobs;
        self.committed.extend(unapplied.map(|revision| (revision, jobs)));
        self.limit_upcoming();
    }

    fn limit_upcoming(&mut self) {
        let committed: u64 = self.committed.iter().map(|(_, jobs)| jobs).sum();
        self.upcoming = self.upcoming.min(self.proposed + committed);
    }

    /// Records the queue's state at a revision of the store.
    pub(super) fn update(&mut self, waiting: u64, changes: JobChanges, revision: LogIndex, now: Time) {
        self.waiting = waiting;
        self.upcoming = self.upcoming.saturating_sub(changes.added);
        self.committed.retain(|(at, _)| *at > revision);
        self.limit_upcoming();
        self.expected_claims = self.expected_claims.saturating_sub(changes.taken);
        if changes.taken > 0 || waiting == 0 {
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
        let jobs = self.waiting + self.upcoming;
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
