//! Messages in flight.

use std::borrow::Cow;
use std::hash::Hash;

use raft_core::message::{AppendResult, Message};
use raft_core::replica::Role;
use raft_core::replica::model::project_message;
use raft_core::types::{Incarnation, Term};

use crate::bounds::Bounds;
use crate::fingerprint::{HashInput, mix};
use crate::server_view::ServerView;
use crate::symmetry::{Permutation, ServerIndex};

/// A message in flight.
#[derive(Debug)]
pub struct Packet {
    /// The sender.
    pub from: ServerIndex,
    /// The receiver.
    pub to: ServerIndex,
    /// The message.
    pub message: Message,
    /// The sender's incarnation when it sent the message.
    pub(crate) incarnation: Incarnation,
    /// The fingerprint of the message without sender and receiver.
    content: u64,
}

impl PartialEq for Packet {
    fn eq(&self, other: &Packet) -> bool {
        self.is_like(other)
    }
}

impl Packet {
    pub(crate) fn new(
        (from, incarnation): (ServerIndex, Incarnation),
        to: ServerIndex,
        message: Message,
        bounds: &Bounds,
    ) -> Packet {
        let mut transcript = HashInput::default();
        match bounds.scenario {
            Some(_) => (incarnation, &message).hash(&mut transcript),
            None => project_message(&message, &mut transcript),
        }
        let content = std::hash::Hasher::finish(&transcript);
        Packet { from, to, message, incarnation, content }
    }

    /// The message without its report of the sender's disk.
    pub(crate) fn plain(&self) -> Cow<'_, Message> {
        match &self.message {
            Message::Durable { message, .. } => Cow::Owned(message.clone().into()),
            message => Cow::Borrowed(message),
        }
    }

    /// The term and the candidate, if the sender votes with this message.
    pub(crate) fn vote(&self) -> Option<(Term, ServerIndex)> {
        match &*self.plain() {
            Message::RequestVote(r) if !r.pre_vote => Some((r.term, self.from)),
            Message::VoteReply(r) if !r.pre_vote && r.refusal.is_none() => Some((r.term, self.to)),
            _ => None,
        }
    }

    /// Whether the message is a vote or an acknowledgement.
    pub(crate) fn counts_for_quorum(&self) -> bool {
        match &*self.plain() {
            Message::AppendReply(reply) => reply.result != AppendResult::StaleTerm,
            _ => self.vote().is_some(),
        }
    }

    pub(crate) fn content(&self) -> u64 {
        self.content
    }

    /// The fingerprint after a permutation of the servers.
    pub(crate) fn fingerprint(&self, renaming: &Permutation) -> u64 {
        let ends = u64::from(renaming.of(self.from)) << 8 | u64::from(renaming.of(self.to));
        mix(self.content ^ mix(ends + 1))
    }

    /// Whether two messages have the same content, sender and receiver.
    pub(crate) fn is_like(&self, other: &Packet) -> bool {
        (self.from, self.to, self.content) == (other.from, other.to, other.content)
    }

    /// Whether two messages have the same sender and receiver.
    pub(crate) fn same_link(&self, other: &Packet) -> bool {
        (self.from, self.to) == (other.from, other.to)
    }

    /// Whether the message is lost when the connection closes. Raft's own messages may arrive late, twice, or
    /// at a later process. Clients' forwarded requests must not.
    pub(crate) fn is_client_traffic(&self) -> bool {
        matches!(
            self.message,
            Message::Forward { .. }
                | Message::ForwardReply { .. }
                | Message::ReadIndex { .. }
                | Message::ReadIndexReply { .. }
                | Message::Administer { .. }
                | Message::AdministerReply { .. }
        )
    }

    /// Whether a server tells a follower that it could not confirm its leadership for a read.
    pub(crate) fn is_read_refusal(&self) -> bool {
        matches!(self.message, Message::ReadIndexReply { index: None, .. })
    }

    /// Whether the message can never change anything again. Examples are a reply for a past term, a refusal
    /// that brings no later term, and a request whose only answer is such a refusal. This relies on two
    /// facts: terms never decrease, except that a crash may undo one that was not durable, and a server
    /// stands or leads in a term only once. Dropping such messages merges states that have the same future.
    pub(crate) fn is_obsolete(&self, sender: &ServerView, receiver: &ServerView, bounds: &Bounds) -> bool {
        // Within the bounds, the sender cannot learn of a later term.
        let knows_last_term = sender.durable_term.0 >= bounds.terms;
        match &self.message {
            _ if bounds.keep_dead || bounds.scenario.is_some() => false,
            Message::VoteReply(reply) if reply.refusal.is_some() => reply.term <= receiver.durable_term,
            // A granted pre-vote names the term of the future election: the receiver's next one.
            Message::VoteReply(reply) if reply.pre_vote => reply.term <= receiver.durable_term,
            Message::VoteReply(reply) => {
                reply.term < receiver.term
                    || (reply.term == receiver.term && receiver.role != Role::Candidate)
            }
            Message::AppendReply(reply) if reply.result == AppendResult::StaleTerm => {
                reply.term <= receiver.durable_term
            }
            Message::AppendReply(reply) => {
                reply.term < receiver.term || (reply.term == receiver.term && receiver.role != Role::Leader)
            }
            Message::RequestVote(request) if !request.pre_vote => {
                let decided = receiver.durable_vote.is_some() && receiver.durable_term == request.term;
                knows_last_term && (decided || receiver.durable_term > request.term)
            }
            Message::AppendEntries(append) => knows_last_term && append.term < receiver.durable_term,
            _ => false,
        }
    }
}
