//! Checks that a follower asks only its own leader for a read index. The request names no term, so a deposed
//! leader would take it as a confirmation of its leadership. A violation rarely causes a stale read, so this
//! checks the rule itself.

use std::collections::BTreeSet;

use raft_core::consensus::Consensus;
use raft_core::message::Message;
use raft_core::replica::Action;
use raft_core::types::NodeId;

/// The leaders that a server has followed since it last had no write in progress. A message waits until the
/// server's term is durable, and the server may have another leader by the time that it is sent.
#[derive(Debug, Default)]
pub(crate) struct RecentLeaders(BTreeSet<NodeId>);

impl RecentLeaders {
    pub(crate) fn note(&mut self, consensus: &Consensus) {
        self.0.extend(consensus.leader().cloned());
    }

    /// Checks the actions of one turn. `is_syncing` says whether a write of an earlier turn is in progress.
    pub(crate) fn check(&mut self, consensus: &Consensus, actions: &[Action], is_syncing: bool) {
        self.note(consensus);
        for action in actions {
            if let Action::Send { to, message: Message::ReadIndex { .. } } = action {
                let id = consensus.id();
                assert!(
                    self.0.contains(to),
                    "Reads Ask The Leader: {id} asks {to}, which it does not follow"
                );
            }
        }
        if !is_syncing && !actions.iter().any(|action| matches!(action, Action::Disk(_))) {
            self.0.clear();
        }
    }
}
