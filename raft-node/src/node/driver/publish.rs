//! Publishes the replica's state to the tasks that serve requests.

use std::sync::atomic::Ordering;

use raft_core::kv::Store;
use raft_core::replica::Role;
use raft_core::types::{Level, Time};

use super::Driver;
use crate::node::availability::Unavailable;
use crate::node::event_logging::{log_corrupt_snapshot, log_snapshot_difference};
use crate::node::{Leadership, explain};

impl Driver {
    /// Publishes who leads, and the election timeout.
    pub(super) fn publish_leadership(&mut self) {
        let consensus = self.replica.consensus();
        let timeout = consensus.timing().election_timeout_min;
        self.node.node_metrics().election_timeout_ms.set(timeout.as_millis() as u64);
        let term = consensus.term();
        let leader = consensus.leader();
        let is_leader = consensus.role() == Role::Leader;
        let has_changed = self.node.shared.leadership.send_if_modified(|seen| {
            let has_changed =
                seen.term != term || seen.leader_id.as_ref() != leader || seen.is_leader != is_leader;
            if has_changed {
                *seen = Leadership { term, leader_id: leader.cloned(), is_leader };
            }
            has_changed
        });
        if has_changed
            && is_leader
            && consensus.readmitted_quorum().is_some_and(|(won, _)| won == term)
            && let Some(reason) = explain::rollback_recovered(consensus, self.node.now())
        {
            tracing::error!(code = reason.code, "{}. {}", reason.detail, reason.advice);
        }
    }

    /// Publishes the store's changes to watchers and consumers, and its size and history to the metrics.
    pub(super) fn publish_store(&mut self, now: Time) {
        let metrics = self.node.node_metrics();
        metrics.sessions.set(self.replica.session_count() as u64);
        self.wait_lists_due = None;
        if let Some(store) = self.replica.machine::<Store>() {
            self.wait_lists_due = self.node.shared.wait_lists.follow(store, now);
            self.dispatcher.dispatch(store, now);
            metrics.store_bytes.set(store.bytes());
            metrics.revision_offset.set(store.revision_offset());
            metrics.store_keys.set(store.keys());
            let since = self.history_age.update(store.oldest(), store.revision(), now);
            metrics.history_since.set(since.map_or(0, Time::as_micros));
        }
    }

    /// Publishes what etcd's API adds to the term. Clients refuse a term that is lower than an earlier one,
    /// as it is after a rollback. The revision bump that follows a rollback exceeds any number of lost terms.
    /// A peer that holds a lower version reports the real term, so this waits until the version has risen.
    pub(super) fn publish_etcd_term_offset(&self) {
        if self.replica.consensus().level() >= Level::ETCD_TERM_OFFSET
            && let Some(store) = self.replica.machine::<Store>()
        {
            self.node.node_metrics().etcd_term_offset.set(store.revision_offset());
        }
    }

    /// Publishes the access tokens, and whether they are current.
    pub(super) fn publish_tokens(&self) {
        self.node.tokens_applied(self.replica.tokens());
        let is_starting = &self.node.shared.is_starting;
        if is_starting.load(Ordering::Relaxed) && !self.replica.is_starting() {
            is_starting.store(false, Ordering::Release);
        }
    }

    /// Publishes the progress of snapshots to the tasks that wait for them, and whether the node is behind.
    pub(super) fn publish_snapshots(&mut self) {
        self.replica.take_snapshot_corruptions().iter().for_each(|reason| log_corrupt_snapshot(reason));
        self.replica.take_snapshot_differences().iter().for_each(log_snapshot_difference);
        let now = self.replica.snapshots();
        let consensus = self.replica.consensus();
        // A follower that is only a few messages behind its leader does not count.
        let lacks_entries = Some(consensus.commit_index()) < consensus.first_leader_commit();
        let is_catching_up = lacks_entries || now.receiving.is_some() || self.replica.is_starting();
        self.node.shared.is_catching_up.store(is_catching_up, Ordering::Relaxed);
        self.node.shared.snapshots.progress.send_if_modified(|seen| {
            let has_changed = *seen != now;
            *seen = now;
            has_changed
        });
    }

    /// Publishes whether the node may serve data, and ends its watches if it may not.
    pub(super) fn publish_availability(&mut self) {
        let now = Unavailable::of(&self.replica);
        let shared = &self.node.shared;
        let has_changed = shared.unavailable.send_if_modified(|seen| std::mem::replace(seen, now) != now);
        if has_changed && let Some(state) = now {
            shared.watchers.end(&state.error(&self.node), false);
        }
    }
}
