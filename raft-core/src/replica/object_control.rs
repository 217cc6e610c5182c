//! Decides without an object that does not respond: rejects its command, or removes it.
//!
//! At a removal, servers may have applied different numbers of the object's commands, so their state hashes
//! differ. The hash therefore restarts at that entry, and earlier hashes are no longer compared. The next
//! digest covers the other parts again.

use super::Replica;
use crate::parts::{ObjectQueue, rejection};
use crate::types::LogIndex;

impl Replica {
    /// Discards the batch that an object is preparing at level 6. A leader also appends the rejection of the
    /// command at `index`, with this response. Returns false if the caller has to retry later.
    pub fn time_out_command(&mut self, object: &str, index: LogIndex, response: &[u8]) -> bool {
        let leads = self.consensus.leads().then(|| self.consensus.term());
        if leads.is_some() && self.timers_begin().is_none() {
            return false;
        }
        let is_it = |queue: &&mut ObjectQueue| queue.address.name() == object;
        self.machine.object_queues.iter_mut().filter(is_it).for_each(|queue| queue.time_out(index, leads));
        if leads.is_some() {
            self.append_own(rejection(index, response));
        }
        true
    }

    /// Reacts to a removal among the entries that were just dispatched from `first` on, or that have to wait.
    #[inline]
    pub(super) fn handle_removals(&mut self, first: LogIndex) {
        if self.chain.restart >= first {
            // These may wait for the object.
            self.abandon_taking();
            self.abandon_healing_transfer();
            self.comparison = Default::default();
            if !self.machine.has_halted() {
                self.end_healing();
            }
        }
        if self.is_held_back() {
            self.find_removal();
        }
    }

    /// Searches the committed entries in memory for a removal that a full backlog holds back.
    #[cold]
    fn find_removal(&mut self) {
        let committed = self.consensus.commit_index;
        let searched = self.backlog.searched.max(self.handed_out);
        for entry in self.consensus.log.range(searched.next()..=committed) {
            if self.machine.is_removal_entry(entry) {
                self.backlog.let_pass(entry.index);
            }
        }
        self.backlog.searched = committed;
    }
}
