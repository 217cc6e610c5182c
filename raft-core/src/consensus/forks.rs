//! Separates servers whose histories have forked after a disk rollback (`lineage.rs`).
//!
//! Servers send their lineage when they connect, start an election or become leader. A leader's messages and
//! the responses to them carry the id of its term. Four rules follow:
//!
//! - A server follows a leader only after comparing their lineages. So it never appends to another history,
//!   counts towards its quorum, or serves reads under its leader.
//! - A server does not vote for a candidate that it could not follow.
//! - If such a leader remains leader, it has a quorum without this server (check-quorum). This server then
//!   fails and keeps its log, which may have the only copy of acknowledged writes. If membership changes have
//!   left this server a quorum too, that leader fails instead, and its successors fail at once.
//! - A server of another history cannot report a rollback, nor a non-member that has missed the term of the
//!   last committed entry. That would suspend a voter of the history that still has a quorum, and it is too
//!   late to prevent the fork.

use alloc::collections::BTreeMap;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::{Configuration, Consensus};
use crate::entry::Payload;
use crate::hash;
use crate::lineage::{Lineage, TermId, TermStart, Terms};
use crate::message::{AppendResult, Message, Round};
use crate::types::{EntryId, Level, LogIndex, NodeId, Term, Time};

/// A leader that remains leader for this many maximum election timeouts has a quorum.
const QUORUM_TIMEOUTS: u32 = 4;

/// What this server knows of its own history and of its peers'.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lineages {
    /// The terms in the logs of all leaders that this server has followed, and its own.
    pub(super) terms: Terms,
    /// Whether `terms` has changed since it was last stored.
    pub(super) is_unstored: bool,
    /// What each peer sent last, with the cluster's level as that peer knew it.
    pub(super) peers: BTreeMap<NodeId, (Lineage, Level)>,
    /// The leaders that this server cannot follow, each with its term's id and the time of its first message.
    pub(super) rejected: BTreeMap<NodeId, (TermId, Time)>,
    /// The term of the last leader that this server has told to fail.
    last_diverged: Option<(Term, TermId)>,
    pub(super) fork: Option<Fork>,
}

impl Lineages {
    pub(super) fn new(stored: Option<Lineage>) -> Lineages {
        Lineages { terms: stored.unwrap_or_default().terms, ..Lineages::default() }
    }
}

/// The start of the term in which a cluster was created, if this is its first entry.
fn first_term_start(payload: &Payload) -> Option<TermStart> {
    let Payload::Genesis(genesis) = payload else { return None };
    Some(TermStart::first_of(genesis.cluster_id))
}

/// A quorum has continued with a history that conflicts with this server's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Fork {
    /// A server of that quorum.
    pub peer: NodeId,
    /// This server's commit index.
    pub committed: LogIndex,
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Fork { peer, committed } = self;
        write!(
            f,
            "its log, committed up to index {committed}, has forked from that of {peer} after a \
             disk rollback, and may have acknowledged writes that the cluster has lost. Move its data \
             directory aside, and start it again with --join: it gets the cluster's data. To read the lost \
             writes, run raft-server recover --force on the old directory alone"
        )
    }
}

impl Consensus {
    /// The fork because of which this server has failed, if any.
    #[must_use]
    pub fn fork(&self) -> Option<&Fork> {
        self.lineages.fork.as_ref()
    }

    /// Whether a peer's history conflicts with this server's, so that neither can follow the other. It stays
    /// true while the peer is down.
    #[must_use]
    pub fn has_forked_from(&self, peer: &NodeId) -> bool {
        let Some((theirs, _)) = self.lineages.peers.get(peer) else { return false };
        self.may_be_of_this_cluster(theirs)
            && (theirs.terms.contradict(&self.lineages.terms) || theirs.has_forked_from(&self.lineage()))
    }

    /// Whether a peer's reports of disks are about another history. Most reports have no lineage, so the last
    /// one that the peer has sent counts.
    pub(super) fn ignores_reports_of(&self, peer: &NodeId, is_member: bool) -> bool {
        let Some((theirs, _)) = self.lineages.peers.get(peer) else { return false };
        // A sole voter is no evidence of a quorum: it may be a restored member of a cluster that has grown.
        let is_sole_voter = self.configuration().has_majority(|id| *id == self.id);
        if !is_member && is_sole_voter {
            return false;
        }
        // A forgotten member may have no entry that conflicts, but the cluster has continued without it.
        // Below that level, a member may have the term's entries without its id.
        let term = self.last_committed().term;
        let is_left_behind = !is_member
            && self.levels.may_store(Level::FORK_DETECTION)
            && self.lineages.terms.id_of(term).is_some_and(|id| theirs.terms.lack(term, id));
        is_left_behind || theirs.has_forked_from(&self.lineage())
    }

    /// Whether a lineage can be a branch of this cluster's history. Admission keeps other clusters out.
    fn may_be_of_this_cluster(&self, lineage: &Lineage) -> bool {
        self.cluster_id.is_none() || self.cluster_id == lineage.cluster_id
    }

    /// Whether a peer's last lineage names another cluster than this server's.
    #[must_use]
    pub fn is_of_other_cluster(&self, peer: &NodeId) -> bool {
        let theirs = self.lineages.peers.get(peer).map(|(theirs, _)| theirs);
        theirs.is_some_and(|theirs| theirs.cluster_id.is_some() && !self.may_be_of_this_cluster(theirs))
    }

    /// Whether a peer's last lineage shows that it has a log.
    pub(super) fn has_reported_data(&self, peer: &NodeId) -> bool {
        let theirs = self.lineages.peers.get(peer).map(|(theirs, _)| theirs);
        theirs.is_some_and(|theirs| theirs.cluster_id.is_some() || theirs.terms.latest().is_some())
    }

    /// Whether a peer has sent a lineage that can be of this cluster. A peer that has not applied its first
    /// entry names no cluster, but its first term identifies one.
    pub(super) fn may_share_cluster_with(&self, peer: &NodeId) -> bool {
        self.lineages.peers.get(peer).is_some_and(|(theirs, _)| match (self.cluster_id, theirs.cluster_id) {
            (Some(ours), None) => theirs.terms.begin_with(TermStart::first_of(ours)),
            _ => self.may_be_of_this_cluster(theirs),
        })
    }

    /// Whether a peer may have committed an entry that is more up to date than this one.
    pub(super) fn may_have_committed_beyond(&self, peer: &NodeId, entry: EntryId) -> bool {
        let committed = self.lineages.peers.get(peer).map(|(theirs, _)| theirs.committed);
        committed.is_none_or(|it| (it.term, it.index) > (entry.term, entry.index))
    }

    fn last_committed(&self) -> EntryId {
        EntryId { index: self.commit_index, term: self.log.term_at(self.commit_index).unwrap_or_default() }
    }

    /// The history of this server's log.
    pub(super) fn lineage(&self) -> Lineage {
        let terms = self.lineages.terms.leading_to(self.log.last_term());
        Lineage { cluster_id: self.cluster_id, terms, committed: self.last_committed() }
    }

    pub(super) fn has_lineage_to_store(&self) -> bool {
        self.lineages.is_unstored && self.levels.may_store(Level::FORK_DETECTION)
    }

    /// Returns all known terms if they must be stored. They precede their entries in the log.
    pub(super) fn take_lineage_to_store(&mut self) -> Option<Lineage> {
        self.has_lineage_to_store().then(|| {
            self.lineages.is_unstored = false;
            Lineage { terms: self.lineages.terms.clone(), ..Lineage::default() }
        })
    }

    /// Generates the id of the term that this server has won, before it appends the term's first entry.
    pub(super) fn start_term(&mut self, first: &Payload) {
        let start = first_term_start(first).unwrap_or_else(|| TermStart {
            id: TermId::from_random(hash::of_words([self.run().id, self.term().0])),
            after: EntryId { index: self.log.last_index(), term: self.log.last_term() },
        });
        self.note_term(self.term(), start);
    }

    /// Adds the term of the cluster's first entry to the lineage, if the log has that entry.
    pub(super) fn note_first_term(&mut self) {
        if let Some(entry) = self.log.get(LogIndex(1))
            && let Some(start) = first_term_start(&entry.payload)
            && self.lineages.terms.id_of(entry.term).is_none()
        {
            self.note_term(entry.term, start);
        }
    }

    fn note_term(&mut self, term: Term, start: TermStart) {
        if self.supported_level() >= Level::FORK_DETECTION {
            self.lineages.terms.insert(term, start);
            self.lineages.is_unstored = true;
        }
    }

    /// Sends this server's lineage to a peer that understands it.
    pub(super) fn share_lineage_with(&mut self, peer: &NodeId) {
        if self.levels.may_send(peer, Level::FORK_DETECTION) {
            self.share_disks_with(peer);
        }
    }

    /// Remembers a peer's lineage. A server that joins does not know yet whether the peer is a member.
    pub(super) fn note_lineage(&mut self, peer: &NodeId, lineage: &Lineage, level: Level) {
        if self.lineages.peers.len() >= 2 * Configuration::MAX_MEMBERS {
            self.lineages.peers.retain(|id, _| self.configurations.current().contains(id));
            self.lineages.rejected.clear();
        }
        self.lineages.peers.insert(peer.clone(), (lineage.clone(), level));
    }

    /// Whether a leader whose log has these terms would continue this server's history.
    fn can_follow(&self, terms: &Terms) -> bool {
        !terms.contradict(&self.lineages.terms) && !terms.exclude(self.last_committed())
    }

    /// Whether this server could follow a candidate whose log ends in `last`, as far as it knows.
    pub(super) fn could_follow(&self, candidate: &NodeId, last: Term) -> bool {
        let known = self.lineages.peers.get(candidate);
        known.is_none_or(|(lineage, _)| self.can_follow(&lineage.terms.leading_to(last)))
    }

    /// Whether the latest leader's log rules out a snapshot that an earlier leader began to send.
    pub(crate) fn is_of_another_history(&self, snapshot: EntryId) -> bool {
        let terms = &self.lineages.terms;
        terms.latest().is_some_and(|latest| terms.leading_to(latest).exclude(snapshot))
    }

    /// Adds the id of its term to an outgoing message that has a round.
    #[inline]
    pub(crate) fn add_term_id(&self, to: &NodeId, message: &mut Message) {
        // The peer's level is unknown for a moment after it has connected, but it is at least the cluster's.
        if let Some((term, round)) = message.round_mut()
            && let Some(id) = self.lineages.terms.id_of(term)
            && (self.levels.known() >= Level::FORK_DETECTION
                || self.levels.may_send(to, Level::FORK_DETECTION))
        {
            round.add_term_id(id);
        }
    }

    /// Returns whether an incoming message is of this server's history. If so, removes the id of its term.
    #[inline]
    pub(crate) fn check_term_id(&mut self, from: &NodeId, message: &mut Message) -> bool {
        let is_from_leader = message.is_from_leader();
        let is_refusal = matches!(message, Message::AppendReply(it) if it.result == AppendResult::StaleTerm);
        let Some((term, round)) = message.round_mut() else { return true };
        let Some(id) = round.term_id() else { return true };
        let is_known = self.lineages.terms.id_of(term) == Some(id);
        let is_accepted = if is_known || self.supported_level() < Level::FORK_DETECTION {
            // This server's history may have forked from a term whose leader still has a quorum. That leader
            // ignores the later term of a disk that was rolled back, so a refusal would not depose it.
            let is_from_earlier_leader = is_from_leader && term < self.term();
            !(is_from_earlier_leader && self.leader().is_none() && self.has_forked_from(from))
        } else if is_from_leader {
            self.check_new_leader(from, term, id)
        } else {
            // The response is meant for another leader of its term, so it must not count for this one.
            is_refusal || term != self.term()
        };
        if is_accepted {
            *round = Round(round.number());
        }
        is_accepted
    }

    /// What a leader has sent of its lineage since it started this term.
    fn lineage_of(&self, leader: &NodeId, term: Term, id: TermId) -> Option<&(Lineage, Level)> {
        self.lineages.peers.get(leader).filter(|(lineage, _)| lineage.terms.id_of(term) == Some(id))
    }

    fn leads_another_history(&self, leader: &NodeId, term: Term, theirs: &Lineage) -> bool {
        // A deposed leader may lack committed entries without any fork.
        if term < self.term() { self.has_forked_from(leader) } else { !self.can_follow(&theirs.terms) }
    }

    /// Compares lineages with a leader that this server has not followed yet, and adopts the leader's if
    /// they agree. Returns whether to process the leader's message.
    #[cold]
    fn check_new_leader(&mut self, leader: &NodeId, term: Term, id: TermId) -> bool {
        let is_deposed = term < self.term();
        if !is_deposed && self.leader() == Some(leader) {
            self.forget_leader();
        }
        let Some((theirs, level)) = self.lineage_of(leader, term, id).cloned() else {
            // The leader responds with its lineage, or steps down if its term is over.
            self.refuse_entries(leader, Round::default(), AppendResult::StaleTerm);
            return false;
        };
        if self.leads_another_history(leader, term, &theirs) {
            return false;
        }
        if !is_deposed {
            self.lineages.terms.extend(&theirs.terms.leading_to(term));
            self.lineages.is_unstored = true;
            // A server with a new disk must be able to store the terms before their entries.
            self.level_known(level);
        }
        true
    }

    /// Checks whether a rejected message proves a quorum of another history. Its sender need not be a member
    /// here, because each history may have changed its members.
    pub(crate) fn detect_fork(&mut self, from: &NodeId, mut message: Message) {
        if let Message::Diverged { term, .. } = message
            && term == self.term()
            && self.leads()
            && self.has_forked_from(from)
        {
            self.note_fork(from);
        } else if message.is_from_leader()
            && let Some((term, round)) = message.round_mut()
            && let Some(id) = round.term_id()
            && let Some((theirs, _)) = self.lineage_of(from, term, id)
            && self.may_be_of_this_cluster(theirs)
            && self.leads_another_history(from, term, theirs)
        {
            self.reject_leader(from, term, id);
        }
    }

    fn reject_leader(&mut self, leader: &NodeId, term: Term, id: TermId) {
        // The leader can then tell the operator what is wrong with this server.
        self.share_lineage_with(leader);
        let (rejected, since) = self.lineages.rejected.entry(leader.clone()).or_insert((id, self.now));
        if *rejected != id {
            *rejected = id;
            *since = self.now;
        }
        let they_have_quorum = self.now.since(*since) >= self.timing.election_timeout_max * QUORUM_TIMEOUTS;
        // A leader without other voters is no evidence of a quorum: it may be the restored server.
        let we_have_quorum =
            self.leader().is_some() && !self.configuration().has_majority(|id| *id == self.id);
        if we_have_quorum && (they_have_quorum || self.succeeds_failed_leader(leader)) {
            self.lineages.last_diverged = Some((term, id));
            self.send(leader, Message::Diverged { term, at: self.applied });
        } else if they_have_quorum {
            self.note_fork(leader);
        }
    }

    /// Whether a leader continues the history of the one that this server has told to fail. If each such
    /// leader got the full time again, it could readmit its predecessor, and both histories would continue.
    fn succeeds_failed_leader(&self, leader: &NodeId) -> bool {
        self.lineages.last_diverged.is_some_and(|(term, id)| self.lineage_of(leader, term, id).is_some())
    }

    fn note_fork(&mut self, peer: &NodeId) {
        self.lineages.fork = Some(Fork { peer: peer.clone(), committed: self.commit_index });
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::vec;

    use super::super::admission::tests::{named, start};
    use super::super::{EntryLog, Start};
    use super::*;
    use crate::entry::{Entry, Genesis};
    use crate::message::AppendEntries;
    use crate::types::ClusterId;

    /// A server that has restarted at level 1, with only the uncommitted first entry of this cluster.
    fn restarted(cluster: u128) -> Consensus {
        let configuration = Configuration::new([named("n1"), named("n2")]);
        let genesis = Genesis { cluster_id: ClusterId(cluster << 48), configuration: configuration.clone() };
        let entry = Entry { index: LogIndex(1), term: Term(1), payload: Payload::Genesis(Box::new(genesis)) };
        let log = EntryLog::new(vec![entry]);
        Consensus::new(Start { log, supported: Level::LATEST, ..start(configuration) })
    }

    #[test]
    fn two_first_terms_are_distinguished_before_lineages_are_stored() {
        assert!(restarted(7).can_follow(&restarted(7).lineage().terms));
        assert!(!restarted(7).can_follow(&restarted(8).lineage().terms));
    }

    #[test]
    fn the_leader_of_an_earlier_term_is_rejected_if_it_has_committed_beyond_the_next_term_start() {
        for (committed, is_accepted) in [(1, true), (2, false)] {
            let first = restarted(7);
            let genesis = first.log.get(LogIndex(1)).unwrap().clone();
            let noop = Entry { index: LogIndex(2), term: Term(2), payload: Payload::Noop };
            let log = EntryLog::new(vec![genesis, noop]);
            let mut start = Start { log, supported: Level::LATEST, ..start(first.configuration().clone()) };
            (start.hard_state.term, start.commit_index) = (Term(2), LogIndex(2));
            let mut server = Consensus::new(start);
            let entry = |index| EntryId { index: LogIndex(index), term: Term(1) };
            server.note_term(Term(2), TermStart { id: TermId(2), after: entry(1) });
            let theirs = Lineage { committed: entry(committed), ..first.lineage() };
            server.note_lineage(&named("n1"), &theirs, Level::LATEST);

            let mut round = Round::default();
            round.add_term_id(theirs.terms.id_of(Term(1)).unwrap());
            let mut heartbeat = Message::AppendEntries(AppendEntries {
                term: Term(1),
                prev_log_index: LogIndex(committed),
                prev_log_term: Term(1),
                entries: vec![],
                leader_commit: LogIndex(committed),
                round,
            });
            assert_eq!(server.check_term_id(&named("n1"), &mut heartbeat), is_accepted);
        }
    }
}
