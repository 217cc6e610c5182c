//! The properties of a replica that must hold whatever it receives.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_core::entry::{Entry, Payload, Sequence};
use raft_core::log::{Recovered, Recovery, recover};
use raft_core::message::{AppendResult, IncarnationSource, Message};
use raft_core::replica::{CallReply, Replica};
use raft_core::types::{LogIndex, NodeId, Term};

use super::member;
use crate::log::{Directory, OPTIONS};

/// The facts that later steps are compared with.
#[derive(Default)]
pub(super) struct Checks {
    /// All entries that were ever committed.
    committed: Vec<Entry>,
    term: Term,
    applied: LogIndex,
    votes: BTreeMap<Term, NodeId>,
    executed: LogIndex,
    /// The clients whose single command was executed.
    once: BTreeSet<Bytes>,
    /// The state that recovery finds on disk; `None` after the disk has changed.
    stored: Option<Recovered>,
}

impl Checks {
    pub(super) fn of(replica: &Replica) -> Checks {
        let mut checks = Checks::default();
        checks.after(replica, &[]);
        checks
    }

    /// Call this when the disk has changed.
    pub(super) fn disk_changed(&mut self) {
        self.stored = None;
    }

    fn stored(&mut self, disk: &Directory) -> &Recovered {
        self.stored.get_or_insert_with(|| match recover(disk, &member(0), OPTIONS) {
            Ok(Recovery::Found(found)) => *found,
            Ok(Recovery::Empty) => panic!("the directory is empty"),
            Err(error) => panic!("a directory that the replica wrote is refused: {error}"),
        })
    }

    /// Checks the replica after a step. Terms and indexes never decrease, committed entries do not change,
    /// there is one vote in each term, and commands are executed in order and once.
    pub(super) fn after(&mut self, replica: &Replica, executed: &[(LogIndex, Bytes)]) {
        let consensus = replica.consensus();
        assert!(consensus.term() >= self.term, "terms only grow");
        self.term = consensus.term();
        if let Some(voted_for) = &consensus.hard_state().voted_for {
            let first = self.votes.entry(self.term).or_insert_with(|| voted_for.clone());
            assert_eq!(first, voted_for, "one vote a term");
        }
        let commit_index = consensus.commit_index();
        assert!(commit_index.0 >= self.committed.len() as u64, "the commit index never falls");
        let now: Vec<&Entry> = consensus.log().range(LogIndex(1)..=commit_index).collect();
        assert_eq!(now.len() as u64, commit_index.0, "what is committed is in the log");
        assert!(now.iter().zip(&self.committed).all(|(now, then)| *now == then), "what is committed stays");
        let news = now.into_iter().skip(self.committed.len()).cloned().collect::<Vec<_>>();
        self.committed.extend(news);
        assert!(
            (self.applied..=commit_index).contains(&replica.last_applied()),
            "what is committed is applied"
        );
        self.applied = replica.last_applied();
        executed.iter().for_each(|(index, command)| self.executed(*index, command));
    }

    fn executed(&mut self, index: LogIndex, command: &Bytes) {
        assert!(self.executed < index && index <= self.applied, "applied in order, once");
        self.executed = index;
        let entry = usize::try_from(index.0 - 1).ok().and_then(|at| self.committed.get(at));
        let Some(Entry { payload: Payload::Command(of_log), .. }) = entry else {
            panic!("{index} was executed and is no command")
        };
        assert_eq!(&of_log.data, command, "what is executed is what is committed");
        if let Some(step) = of_log.session.as_ref().filter(|step| step.sequence == Sequence::Only) {
            let client = Bytes::copy_from_slice(step.client.as_bytes());
            assert!(self.once.insert(client), "a repeated command takes effect once");
        }
    }

    /// Checks that the state on which a message depends is on disk.
    pub(super) fn sent(&mut self, disk: &Directory, to: &NodeId, message: &Message) {
        let stored = self.stored(disk);
        let term = stored.hard_state.term;
        let voted_for = stored.hard_state.voted_for.as_ref();
        let voted =
            |in_term: Term, who: &NodeId| term > in_term || (term == in_term && voted_for == Some(who));
        match message {
            Message::Welcome { known, by: IncarnationSource::Record } => {
                assert_eq!(stored.peers.get(to), Some(known), "welcomed before it is noted");
            }
            Message::RequestVote(request) if !request.pre_vote => {
                assert!(voted(request.term, &member(0)), "stands before its own vote is stored");
            }
            Message::VoteReply(reply) if !reply.pre_vote && reply.refusal.is_none() => {
                assert!(voted(reply.term, to), "votes before that is stored");
            }
            // Pre-votes and refusals need no durable state.
            Message::RequestVote(_) | Message::VoteReply(_) => {}
            other => {
                assert!(other.term().unwrap_or_default() <= term, "a term is spoken before it is stored")
            }
        }
        if let Message::AppendReply(reply) = message
            && let AppendResult::Matched { match_index } = reply.result
        {
            assert!(match_index.0 <= stored.entries.len() as u64, "acknowledged before it is stored");
        }
        // A new server that may not vote yet may still send an `AppendReply`, if its peer says that the
        // configuration names its disk.
        let takes_part = matches!(
            message,
            Message::RequestVote(_) | Message::AppendEntries(_) | Message::TimeoutNow { .. }
        ) || matches!(message, Message::VoteReply(reply) if reply.refusal.is_none());
        assert!(stored.admitted || !takes_part, "takes part before it may: {message:?}");
    }

    /// Checks that the state behind the response to an HTTP RPC is on disk.
    pub(super) fn answered(&mut self, disk: &Directory, replica: &Replica, reply: &CallReply) {
        let stored = self.stored(disk);
        let hard_state = &stored.hard_state;
        match reply {
            CallReply::Vote(reply) if reply.refusal.is_none() => {
                let kept = hard_state.term == reply.term && hard_state.voted_for.is_some();
                assert!(hard_state.term > reply.term || kept, "votes before that is stored");
            }
            CallReply::Append { term, result } => {
                assert!(*term <= hard_state.term, "a term is spoken before it is stored");
                if let AppendResult::Matched { match_index } = result {
                    assert!(match_index.0 <= stored.entries.len() as u64, "acknowledged before it is stored");
                    assert!(*match_index <= replica.consensus().log().durable());
                }
            }
            CallReply::Vote(_) | CallReply::Refused { .. } => {}
        }
    }

    /// Checks that a restarted replica has all committed entries.
    pub(super) fn kept_by(&self, again: &Replica) {
        for committed in &self.committed {
            assert_eq!(again.consensus().log().get(committed.index), Some(committed), "committed and lost");
        }
    }
}
