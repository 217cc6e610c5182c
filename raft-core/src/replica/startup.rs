//! A server is *starting* until it has applied the commit index that it found on its disk. Before that, its
//! state is one that it had already left. It votes and follows, but holds all reads, and does not campaign.
//!
//! Objects apply the log at their own pace, and may hang. So one that is behind holds only its own reads, and
//! delays this server's campaigns instead of preventing them.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::Replica;
use crate::consensus::Startup;
use crate::parts::Part;
use crate::types::{LogIndex, NodeId};

impl Replica {
    /// Declares that the caller connects to the peers in `Consensus::routes`, and reports the results to
    /// [`Replica::observe`]. `listed` is the peer list. Call this before the first [`Replica::step`].
    pub fn use_routes(&mut self, listed: BTreeMap<NodeId, String>) {
        self.consensus.list_peers(listed, self.identity.incarnation);
        self.consensus.expect_handshakes();
    }

    /// Whether the store and the tokens have yet to reach the commit index that was stored before the start.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        matches!(self.consensus.startup, Startup::Store(_))
    }

    /// Whether an object has applied every command that was acknowledged up to this index. One whose outcome
    /// the leader has yet to decide was not.
    #[must_use]
    pub fn has_object_replayed(&self, name: &str, index: LogIndex) -> bool {
        let mut queues = self.machine.object_queues.iter();
        self.handed_out >= index
            && queues.any(|queue| queue.address.name() == name && queue.has_replayed(index))
    }

    /// Ends each phase of the start once its parts have applied the stored commit index.
    #[inline]
    pub(super) fn advance_startup(&mut self) {
        let (Startup::Store(index) | Startup::Objects(index)) = self.consensus.startup else { return };
        if self.is_restoring() || self.handed_out < index {
            return;
        }
        let is_done = self.machine.object_queues.iter().all(|object_queue| object_queue.has_replayed(index));
        self.consensus.startup = if is_done { Startup::Done } else { Startup::Objects(index) };
    }

    /// Whether a part is still in a state from before the stored commit index.
    #[inline]
    pub(super) fn is_part_starting(&self, part: Part) -> bool {
        match self.consensus.startup {
            Startup::Store(_) => true,
            Startup::Objects(index) => {
                self.machine.object_queue(part).is_some_and(|object_queue| !object_queue.has_replayed(index))
            }
            Startup::Done => false,
        }
    }

    /// Whether to leave leadership to others. If the state machine hangs, the start may never end, and this
    /// server may be the only one whose log can win.
    pub(super) fn must_not_campaign(&self) -> bool {
        self.is_starting() && (self.is_restoring() || !self.machine_hangs())
    }

    pub(super) fn begin_startup(&mut self, rebuilds_history: bool) {
        self.consensus.has_objects = !self.machine.object_queues.is_empty();
        if self.consensus.commit_index > LogIndex::ZERO {
            self.consensus.startup = Startup::Store(self.consensus.commit_index);
        }
        self.begin_restoring(rebuilds_history);
    }
}
