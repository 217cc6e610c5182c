//! Reports changes of leadership.

use tokio::sync::watch;

use super::{Leadership, Lifecycle, Node};

impl Node {
    /// Returns who leads now, as far as this node knows. It does not wait. A node that has stopped or failed
    /// knows no leader.
    #[must_use]
    pub fn leader(&self) -> Leadership {
        let seen = self.shared.leadership.borrow().clone();
        if self.is_terminated() { Leadership { term: seen.term, ..Leadership::default() } } else { seen }
    }

    /// Follows changes of leadership. See [`LeadershipChanges::next`].
    #[must_use]
    pub fn leadership(&self) -> LeadershipChanges {
        let mut seen = self.shared.leadership.subscribe();
        seen.mark_changed();
        LeadershipChanges { seen, lifecycle: self.shared.lifecycle.clone() }
    }
}

/// Follows changes of leadership, as one node sees them.
#[derive(Clone, Debug)]
pub struct LeadershipChanges {
    pub(super) seen: watch::Receiver<Leadership>,
    pub(super) lifecycle: watch::Receiver<Lifecycle>,
}

impl LeadershipChanges {
    /// Returns who leads now, and on later calls waits until that changes. Changes that follow each other
    /// quickly are reported as one. Returns `None` once the node has failed or stopped.
    pub async fn next(&mut self) -> Option<Leadership> {
        tokio::select! {
            biased;
            _ = self.lifecycle.wait_for(|lifecycle| *lifecycle != Lifecycle::Running) => None,
            changed = self.seen.changed() => changed.is_ok().then(|| self.seen.borrow_and_update().clone()),
        }
    }
}
