//! Checks that a server sends a message only after the state on which it depends is durable (paper Figure 2:
//! "updated on stable storage before responding"). Also checks that an entry is committed only after a
//! majority has it on disk.
//!
//! For each server, a [`DurableState`] tracks what must be durable, according to the batches that its disk
//! has confirmed. Each message is checked against it. When a server starts, it is compared with what recovery
//! finds.

use std::collections::{BTreeMap, VecDeque};

use raft_core::consensus::{Configuration, Consensus};
use raft_core::disk::DiskOp;
use raft_core::log::{Record, Recovered};
use raft_core::message::{AppendResult, IncarnationSource, Message};
use raft_core::replica::{CallReply, Role};
use raft_core::types::{HardState, Incarnation, LogIndex, NodeId, Term};

use super::ServerView;
use super::log_matching::LogMatching;
use super::log_records::written;
use super::quorum;

/// The state that is durable once a batch is.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DurableState {
    pub(super) hard_state: HardState,
    /// The last durable entry.
    pub(super) entries: LogIndex,
    known: BTreeMap<NodeId, Incarnation>,
    admitted: bool,
    /// The server's incarnation, if it is not the one with which the data directory was created.
    renewed: Option<Incarnation>,
}

/// The state of a leader after its last step.
#[derive(Clone, Debug)]
struct LeaderState {
    term: Term,
    committed: LogIndex,
    configuration_index: LogIndex,
    configuration: Configuration,
}

pub(crate) struct PersistBeforeSend {
    safe: Vec<DurableState>,
    /// The state that will be durable after each batch in progress, in the order of the batches.
    promised: Vec<VecDeque<DurableState>>,
    /// For each disk that was lost or rolled back: the terms of the entries that were durable on it, from
    /// index 1.
    lost: Vec<Vec<Vec<Term>>>,
    led: Vec<Option<LeaderState>>,
}

impl PersistBeforeSend {
    pub(crate) fn new(servers: usize) -> PersistBeforeSend {
        PersistBeforeSend {
            safe: vec![DurableState::default(); servers],
            promised: vec![VecDeque::new(); servers],
            lost: vec![Vec::new(); servers],
            led: vec![None; servers],
        }
    }

    /// Records a batch that a server sends to its disk. Once the disk confirms the batch, the server's whole
    /// present state must be durable.
    pub(crate) fn on_submit(&mut self, server: &ServerView<'_>, ops: &[DiskOp], ids: &[NodeId]) {
        let consensus = server.replica.consensus();
        let peers = ids.iter().filter(|peer| *peer != server.id);
        let known = peers.filter_map(|peer| Some((peer.clone(), consensus.admission().known(peer)?)));
        let before = self.promised[server.at].back().unwrap_or(&self.safe[server.at]).renewed;
        let renewed = written(ops).filter_map(|record| match record {
            Record::Renewed(incarnation) => Some(incarnation),
            _ => None,
        });
        let renewed = renewed.last().or(before);
        self.promised[server.at].push_back(DurableState {
            renewed,
            hard_state: consensus.hard_state().clone(),
            entries: consensus.log().written(),
            known: known.collect(),
            admitted: consensus.admission().is_admitted(),
        });
    }

    /// Records that the disk has finished the oldest batch. Without a flush, nothing more is durable.
    pub(crate) fn finished(&mut self, at: usize, flushed: bool) {
        let promise = self.promised[at].pop_front().expect("a batch was under way");
        if flushed {
            self.safe[at] = promise;
        }
    }

    /// Records that the server's log has not changed up to `kept`. The entries after it were replaced.
    pub(crate) fn on_log_retained(&mut self, at: usize, kept: LogIndex) {
        for ledger in self.promised[at].iter_mut().chain([&mut self.safe[at]]) {
            ledger.entries = ledger.entries.min(kept);
        }
    }

    /// Compares the tracked state with what recovery found on the disk. `logs` contains the servers' logs
    /// after their last steps.
    pub(crate) fn on_start(&mut self, at: usize, found: Option<&Recovered>, logs: &LogMatching) {
        self.promised[at].clear();
        let safe = &self.safe[at];
        let Some(found) = found else {
            let is_new = safe.hard_state == HardState::default() && safe.entries == LogIndex::ZERO;
            return assert!(is_new, "Durable First: server {at} finds an empty disk where {safe:?} was safe");
        };
        let was = &safe.hard_state;
        let is = &found.hard_state;
        let has_vote = was.voted_for.is_none() || was.voted_for == is.voted_for;
        assert!(
            is.term > was.term || (is.term == was.term && has_vote),
            "Durable First: server {at} finds {is:?} where {was:?} was safe"
        );
        let first = found.base.index.next();
        // A snapshot covers the entries before the log.
        for index in first.0..=safe.entries.0 {
            let there = usize::try_from(index - first.0).ok().and_then(|place| found.entries.get(place));
            let term = logs.term_at(at, LogIndex(index));
            assert_eq!(
                there.map(|entry| entry.term),
                term,
                "Durable First: server {at} does not find entry {index} of term {term:?}, which was safe"
            );
        }
        for (peer, incarnation) in &safe.known {
            assert_eq!(found.peers.get(peer), Some(incarnation), "Durable First: server {at} forgot {peer}");
        }
        let renewed =
            Some(found.incarnation).filter(|incarnation| *incarnation != found.identity.incarnation);
        // The disk may already have a new incarnation from a batch that it did not confirm.
        let may_vote = found.admitted || renewed != safe.renewed;
        assert!(may_vote || !safe.admitted, "Durable First: server {at} forgot that it may vote");
        self.safe[at] = DurableState {
            hard_state: is.clone(),
            entries: LogIndex(first.prev().0 + found.entries.len() as u64),
            known: found.peers.clone(),
            admitted: found.admitted,
            renewed,
        };
    }

    pub(crate) fn wiped(&mut self, at: usize, logs: &LogMatching) {
        self.on_rollback(at, DurableState::default(), logs);
    }

    /// The state that is durable on a server's disk.
    pub(crate) fn safe(&self, at: usize) -> &DurableState {
        &self.safe[at]
    }

    /// Records that a server's disk has only the state `to` from now on.
    pub(crate) fn on_rollback(&mut self, at: usize, to: DurableState, logs: &LogMatching) {
        let last = std::mem::replace(&mut self.safe[at], to).entries;
        self.lost[at].push(logs.terms_to(at, last).to_vec());
    }

    /// Checks that a server uses a new incarnation only after it is durable.
    pub(crate) fn renewed(&self, server: &ServerView<'_>) {
        let is = server.replica.consensus().incarnation();
        let safe = self.safe[server.at].renewed;
        assert_eq!(
            safe,
            Some(is),
            "Durable First: {} takes part with incarnation {is} before it is safe",
            server.id
        );
    }

    pub(crate) fn sends(&mut self, server: &ServerView<'_>, to: &NodeId, message: &Message) {
        match message {
            Message::RequestVote(request) if request.pre_vote => {}
            Message::RequestVote(request) => self.vote_is_durable(server, request.term, server.id),
            Message::VoteReply(reply) if reply.refusal.is_none() && !reply.pre_vote => {
                self.vote_is_durable(server, reply.term, to);
            }
            Message::VoteReply(reply) if reply.refusal.is_none() => {}
            Message::Welcome { by: IncarnationSource::Record, .. } => {
                let noted = self.safe[server.at].known.contains_key(to);
                assert!(noted, "Durable First: {} welcomed {to} before that was safe", server.id);
            }
            _ => self.term_is_durable(server, message.term().unwrap_or_default()),
        }
        if let Message::AppendReply(reply) = message
            && let AppendResult::Matched { match_index } = reply.result
            && server.replica.consensus().term() == reply.term
        {
            self.entries_are_durable(server, match_index);
        }
    }

    pub(crate) fn on_rpc_response(&mut self, server: &ServerView<'_>, reply: &CallReply) {
        match reply {
            CallReply::Vote(reply) => self.term_is_durable(server, reply.term),
            CallReply::Append { term, result } => {
                self.term_is_durable(server, *term);
                if let AppendResult::Matched { match_index } = result {
                    self.entries_are_durable(server, *match_index);
                }
            }
            CallReply::Refused { .. } => {}
        }
    }

    /// Checks that a majority has an entry on disk when the leader commits it. During a change of the
    /// voters, a majority of the old and of the new ones must have it. Entries on a disk that was lost later
    /// count too.
    pub(crate) fn check_commit(
        &mut self,
        at: usize,
        consensus: &Consensus,
        ids: &[NodeId],
        logs: &LogMatching,
    ) {
        let before = self.led[at].take();
        if consensus.role() != Role::Leader {
            return;
        }
        let term = consensus.term();
        let committed = consensus.commit_index();
        let before = before.filter(|led| led.term == term);
        let configuration = match &before {
            Some(led) if led.configuration_index == consensus.configuration_index() => None,
            _ => Some(consensus.configuration().clone()),
        };
        if let Some(led) = before.as_ref().filter(|led| committed > led.committed) {
            let entry = logs.term_at(at, committed).unwrap_or_default();
            let has = |id: &NodeId| {
                let at = ids.iter().position(|known| known == id);
                at.is_some_and(|at| self.has(at, committed, entry, logs))
            };
            // The leader may have begun a membership change in the same step, after the commit.
            let is_safe = quorum::is_quorum(consensus.configuration(), has)
                || quorum::is_quorum(&led.configuration, has);
            let copies: Vec<&NodeId> = ids.iter().filter(|id| has(id)).collect();
            assert!(
                is_safe,
                "Durable First: {} commits entry {committed}/{entry} with safe copies on {copies:?} only",
                consensus.id()
            );
        }
        let configuration = configuration.or(before.map(|led| led.configuration)).unwrap_or_default();
        let configuration_index = consensus.configuration_index();
        self.led[at] = Some(LeaderState { term, committed, configuration_index, configuration });
    }

    /// Whether a server has an entry on its disk, or had it before the disk was lost or rolled back.
    pub(crate) fn has(&self, at: usize, index: LogIndex, term: Term, logs: &LogMatching) -> bool {
        let place = usize::try_from(index.0).expect("fits") - 1;
        let had = self.lost[at].iter().any(|lost| lost.get(place) == Some(&term));
        had || (index <= self.safe[at].entries && logs.term_at(at, index) == Some(term))
    }

    fn term_is_durable(&self, server: &ServerView<'_>, term: Term) {
        let safe = self.safe[server.at].hard_state.term;
        assert!(
            safe >= term,
            "Durable First: {} spoke of term {term}, on its disk is term {safe}",
            server.id
        );
    }

    fn vote_is_durable(&self, server: &ServerView<'_>, term: Term, candidate: &NodeId) {
        self.term_is_durable(server, term);
        let hard_state = &self.safe[server.at].hard_state;
        assert!(
            hard_state.term > term || hard_state.voted_for.as_ref() == Some(candidate),
            "Durable First: {} voted for {candidate} in term {term}, on its disk is {hard_state:?}",
            server.id
        );
    }

    fn entries_are_durable(&self, server: &ServerView<'_>, up_to: LogIndex) {
        let safe = self.safe[server.at].entries;
        assert!(up_to <= safe, "Durable First: {} says entry {up_to} is safe, {safe} is", server.id);
    }
}
