//! Checks that a server sends a message only after the state on which it depends is durable (paper Figure 2:
//! "updated on stable storage before responding"). Recovery itself tells this check what is durable.

use raft_core::entry::Entry;
use raft_core::log::Recovered;
use raft_core::message::{AppendResult, IncarnationSource, Message};
use raft_core::replica::Replica;
use raft_core::types::{LogIndex, Term};

use crate::disk::Disk;
use crate::symmetry::ServerIndex;

/// Whether recovery would find this entry, or a snapshot that covers it.
pub(crate) fn has(found: &Recovered, entry: &Entry) -> bool {
    found.snapshot.is_some_and(|snapshot| snapshot.index >= entry.index) || found.entries.contains(entry)
}

/// Returns which claim of a message would be false after a crash at this moment, if any.
pub(crate) fn premature_claim(
    from: ServerIndex,
    to: ServerIndex,
    message: &Message,
    replica: &Replica,
    disk: &Disk,
) -> Option<String> {
    let found = disk.durable();
    let too_soon = match message {
        Message::RequestVote(request) if request.pre_vote => None,
        Message::RequestVote(request) => vote(found, request.term, from),
        Message::VoteReply(reply) if reply.refusal.is_none() && reply.pre_vote => None,
        Message::VoteReply(reply) if reply.refusal.is_none() => vote(found, reply.term, to),
        Message::Welcome { known, by: IncarnationSource::Record }
            if found.peers.get(&to.id()) != Some(known) =>
        {
            Some(format!("its record of {to} is not on its disk"))
        }
        _ => term(found, message.term().unwrap_or_default()),
    };
    let reported = match message {
        Message::AppendReply(reply) if reply.term == replica.consensus().term() => match reply.result {
            AppendResult::Matched { match_index } => match_index,
            _ => LogIndex::ZERO,
        },
        _ => LogIndex::ZERO,
    };
    let log = replica.consensus().log();
    let missing =
        log.range(log.first_index()..=reported.max(log.base().index)).find(|entry| !has(found, entry));
    let missing = missing.map(|entry| format!("entry {}/{} is not on its disk", entry.index, entry.term));
    too_soon.or(missing).map(|what| format!("{from} spoke too soon to {to}: {what}"))
}

fn term(found: &Recovered, sent: Term) -> Option<String> {
    let durable = found.hard_state.term;
    (durable < sent).then(|| format!("it speaks of term {sent}, on its disk is term {durable}"))
}

fn vote(found: &Recovered, sent: Term, candidate: ServerIndex) -> Option<String> {
    let voted_for = found.hard_state.voted_for.as_ref().map(ServerIndex::of);
    let stands = found.hard_state.term > sent || voted_for == Some(candidate);
    let vote = || format!("its vote for {candidate} in term {sent} is not on its disk");
    term(found, sent).or((!stands).then(vote))
}
