//! Checks that each server uses the latest configuration in its log, committed or not (paper §6).
//!
//! Also checks each change of the configuration. The voters either stay the same, or change through a joint
//! configuration. A leader begins a change only after the previous one and an entry of its own term are
//! committed. The second condition prevents the bug in single-server changes that was found in 2015.

use std::collections::BTreeSet;

use raft_core::consensus::Configuration;
use raft_core::replica::Role;
use raft_core::types::{LogIndex, NodeId};

use super::ServerView;
use super::leader_completeness::{LeaderCompleteness, configuration_in};

/// The configurations of each server's log.
pub(crate) struct ConfigurationChecker {
    in_log: Vec<Vec<(LogIndex, Configuration)>>,
}

fn voters(configuration: &Configuration) -> BTreeSet<&NodeId> {
    configuration.voters().collect()
}

/// Whether `after` may directly follow `before` (paper §6).
fn may_follow(before: &Configuration, after: &Configuration) -> bool {
    if after.is_joint() {
        !before.is_joint() && voters(before).into_iter().eq(after.outgoing())
    } else {
        voters(before) == voters(after)
    }
}

impl ConfigurationChecker {
    pub(crate) fn new(servers: usize) -> ConfigurationChecker {
        ConfigurationChecker { in_log: vec![Vec::new(); servers] }
    }

    /// Records that a server starts. Its log may differ from the one that it had before.
    pub(crate) fn on_start(&mut self, at: usize) {
        self.in_log[at].clear();
    }

    /// Checks a server after a step. Its log has not changed up to `kept`.
    pub(crate) fn check(&mut self, server: &ServerView<'_>, kept: LogIndex, committed: &LeaderCompleteness) {
        let consensus = server.replica.consensus();
        let id = consensus.id();
        let log = consensus.log();
        let known = &mut self.in_log[server.at];
        let base = log.first_index().prev();
        let has_started = known.is_empty();
        known.retain(|(index, _)| *index <= kept);
        let absent = if has_started { log.cold() } else { base };
        if known.last().is_none_or(|(index, _)| *index <= absent) && absent > LogIndex::ZERO {
            // A snapshot has replaced the entry with the configuration, or recovery has left it on the disk.
            known.clear();
            known.extend(committed.configuration_at(absent).map(|(index, brought)| (index, brought.clone())));
        }
        // After a start, check the whole log.
        let from = if has_started { base } else { kept.max(base) };
        for entry in log.range(from.next()..=log.last_index()) {
            let Some(brought) = configuration_in(entry) else { continue };
            if let Some((before_at, before)) = known.last() {
                let may = may_follow(before, brought);
                assert!(may, "Configuration Change: {id} goes from {before:?} straight to {brought:?}");
                if consensus.role() == Role::Leader && entry.term == consensus.term() {
                    let committed_at = consensus.commit_index();
                    let is_settled =
                        *before_at <= committed_at && log.term_at(committed_at) == Some(consensus.term());
                    assert!(
                        is_settled,
                        "Configuration Change: {id} begins one at {} when {committed_at} is committed, and \
                         the last one stands at {before_at}",
                        entry.index
                    );
                }
            }
            known.push((entry.index, brought.clone()));
        }
        let is_restoring = server.replica.last_applied() < base;
        if is_restoring && !consensus.knows_configuration() {
            // Until the server has read its snapshot, it may vote and follow, but not stand for election.
            let is_modest = matches!(consensus.role(), Role::Follower | Role::Learner);
            return assert!(is_modest, "Latest Configuration: {id} stands without knowing who votes");
        }
        if let Some((index, latest)) = known.last() {
            let is_in_force =
                consensus.configuration_index() == *index && consensus.configuration() == latest;
            assert!(
                is_in_force,
                "Latest Configuration: {id} goes by that of {}, its log has {latest:?} at {index}",
                consensus.configuration_index()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(names: &str) -> Configuration {
        Configuration::new(names.split(' ').map(|name| NodeId::new(name).expect("valid")))
    }

    #[test]
    fn voters_do_not_change_at_once() {
        assert!(may_follow(&of("a b c"), &of("a b c")));
        assert!(!may_follow(&of("a b c"), &of("a b c d")));
        assert!(!may_follow(&of("a b c"), &of("a b")));
    }
}
