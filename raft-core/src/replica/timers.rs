//! Lets the leader act on the timers of the store and the objects: it appends a command when one is due.

use bytes::Bytes;

use super::Replica;
use crate::access::Caller;
use crate::entry::{Command, Payload};
use crate::state_machine::StateMachine as _;
use crate::types::{Level, LogIndex, Term, Time};

impl Replica {
    /// Appends the commands that are due if this server leads, for each part that has applied the log of
    /// earlier terms. Timers start again with each leader, so that clients can reach it before anything
    /// happens.
    pub(super) fn run_timers(&mut self) {
        let term = self.consensus.term();
        if self.timers_of != term && self.timers_of != Term::default() {
            self.timers_of = Term::default();
            self.machine.store.stop_timers();
        }
        let Some(term_start) = self.timers_begin().filter(|start| *start <= self.handed_out) else { return };
        if self.timers_of != term {
            self.timers_of = term;
            self.machine.store.restart_timers();
        }
        while self.machine.store.next_due().is_some_and(|due| due <= self.now)
            && let Some(data) = self.machine.store.due()
        {
            self.append_own(data);
        }
        for at in 0..self.machine.object_queues.len() {
            let object_queue = &self.machine.object_queues[at];
            let is_ready = object_queue.is_in_use() && term_start <= object_queue.applied(self.handed_out);
            while is_ready && let Some(data) = self.machine.object_queues[at].due(term, self.now) {
                self.append_own(data);
            }
        }
    }

    /// Saves the store's timers in the log before this server stops, if it runs them.
    pub(super) fn save_timers(&mut self) {
        if self.timers_of == self.consensus.term()
            && self.timers_begin().is_some()
            && let Some(data) = self.machine.store.stop_timers()
        {
            self.append_own(data);
        }
    }

    /// Whether this leader has entries, such as that of [`Replica::save_timers`], which it can still store.
    pub(super) fn is_storing_own_entries(&self) -> bool {
        let consensus = &self.consensus;
        consensus.leads()
            && consensus.log.durable() < consensus.log.last_index()
            && !consensus.disk.is_hung()
            && !consensus.disk.is_full()
    }

    /// Stops the store's timers until `now` if clients may have been unable to renew their leases. Followers
    /// do so too, because they may lead next. A needless pause can only delay an expiry.
    #[inline]
    pub(super) fn pause_timers_during_outage(&mut self, now: Time) {
        if now <= self.now {
            return;
        }
        let consensus = &self.consensus;
        let commit = consensus.commit_index;
        self.writes.uncommitted_since = (commit < consensus.log.last_index()).then(|| {
            self.writes.uncommitted_since.filter(|(index, _)| *index == commit).unwrap_or((commit, self.now))
        });
        // Neither a stall nor a suspension is shorter than an election timeout.
        let progressed = self.writes.uncommitted_since.map_or(self.now, |(_, since)| since);
        if now > progressed + consensus.timing.election_timeout_max || !self.accepts_renewals() {
            self.check_for_outage(now);
        }
    }

    #[cold]
    fn check_for_outage(&mut self, now: Time) {
        let consensus = &self.consensus;
        let elapsed = now.since(self.now);
        // Only a server without peers is idle for that long. Any other was suspended.
        let was_suspended = elapsed > consensus.timing.election_timeout_max
            && consensus.leadership().is_none_or(|leadership| !leadership.progress.is_empty());
        if was_suspended || !self.can_commit_renewals(now) {
            self.machine.store.pause_timers(elapsed);
        }
    }

    /// Whether the cluster accepts and commits commands, as far as this server can tell.
    fn can_commit_renewals(&self, now: Time) -> bool {
        let consensus = &self.consensus;
        let is_stalled = self.writes.uncommitted_since.is_some_and(|(index, since)| {
            index == consensus.commit_index && now.since(since) > consensus.commit_timeout()
        });
        self.accepts_renewals() && !is_stalled
    }

    /// A leader with a full disk refuses commands, and remains the leader only if its followers' disks are
    /// full too.
    #[inline]
    fn accepts_renewals(&self) -> bool {
        let consensus = &self.consensus;
        consensus.leader().is_some() && !consensus.is_transferring() && !consensus.disk.is_full()
    }

    /// The index that a part has to apply before its timers run. `None` if no timers may run.
    pub(super) fn timers_begin(&self) -> Option<LogIndex> {
        let term_start = self.consensus.leadership()?.term_start;
        let is_hindered =
            self.consensus.is_transferring() || self.consensus.disk.is_full() || self.is_starting();
        (!is_hindered).then_some(term_start)
    }

    /// Appends a command in the name of this leader.
    pub(super) fn append_own(&mut self, data: Bytes) -> LogIndex {
        // This leader may have appended that clients need a token, and not have applied it yet. So it names
        // itself wherever the cluster can read that.
        let can_name = self.consensus.level() >= Level::ACCESS_TOKENS;
        let data = if can_name { Caller::Member.call(&data) } else { data };
        self.consensus.append_own(Payload::Command(Command { session: None, data }))
    }

    /// When the next timer is due that this server acts on.
    pub(super) fn timers_deadline(&self) -> Option<Time> {
        self.timers_begin()?;
        if self.has_outcome_records() {
            return Some(self.now);
        }
        let term = self.consensus.term();
        let of_store = self
            .machine
            .store
            .next_due()
            .filter(|_| self.timers_of == term && self.can_commit_renewals(self.now));
        let of_objects =
            self.machine.object_queues.iter().filter_map(|object_queue| object_queue.next_due(term));
        Time::sooner(of_objects.min(), of_store).map(|due| due.max(self.now))
    }
}
