//! Answers the two RPCs of Figure 2 when they arrive over HTTP. The same consensus code handles the messages
//! of peers.

use alloc::format;
use alloc::string::{String, ToString};

use serde::{Deserialize, Serialize};

use super::Replica;
use super::event::{Action, Call, CallReply, Token};
use crate::disk::WriteSeq;
use crate::message::AppendResult;
use crate::types::{LogIndex, NodeId, Term};

/// The maximum by which a call's term may be ahead of this server's. Anyone who can reach the port can make
/// calls, and a term never decreases. Without this limit, a single call could use up all terms.
const MAX_TERM_STEP: u64 = 1 << 20;

/// A call whose response waits for the disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PendingRpc {
    pub(super) token: Token,
    /// The response may leave once this batch is durable. The batch has the term and vote that the response
    /// depends on.
    needs: WriteSeq,
    answer: PendingReply,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum PendingReply {
    Ready(CallReply),
    /// The response may leave once all entries up to this index are durable. They came from the leader of
    /// this term.
    Entries(LogIndex, Term),
}

impl Replica {
    /// Handles an RPC. The response is sent once the state that it depends on is durable.
    pub(super) fn call(&mut self, token: Token, from: &NodeId, call: Call) {
        let term = match &call {
            Call::RequestVote(request) => request.term,
            Call::AppendEntries(append) => append.term,
        };
        if let Some(reason) = self.reason_to_refuse_call(from, term) {
            let reply = CallReply::Refused { reason };
            return self.actions.push(Action::CallReply { token, reply });
        }
        let answer = match call {
            Call::RequestVote(request) => {
                PendingReply::Ready(CallReply::Vote(self.consensus.handle_request_vote(from, &request)))
            }
            Call::AppendEntries(append) => {
                let end = LogIndex(append.prev_log_index.0.saturating_add(append.entries.len() as u64));
                match self.consensus.append_from_leader(from, append) {
                    AppendResult::Matched { .. } => PendingReply::Entries(end, self.consensus.term()),
                    result => PendingReply::Ready(CallReply::Append { term: self.consensus.term(), result }),
                }
            }
        };
        self.calls.push(PendingRpc { token, needs: self.state_needed(), answer });
    }

    fn reason_to_refuse_call(&self, from: &NodeId, term: Term) -> Option<String> {
        if !self.is_peer(from) {
            return Some(format!("{from} is not another member of this cluster"));
        }
        let max = Term::MAX.min(Term(self.consensus.term().0.saturating_add(MAX_TERM_STEP)));
        if term > max {
            return Some(format!("term {term} is too far ahead: this node takes calls up to term {max}"));
        }
        if !self.consensus.admission.is_admitted() {
            return Some("this node's data directory is new and it takes no part yet".to_string());
        }
        if self.consensus.disk.is_gone() {
            return Some("this node's data directory is gone, so it can store nothing".to_string());
        }
        None
    }

    /// Answers the calls whose hard state and entries are durable.
    pub(super) fn finish_calls(&mut self) {
        if self.calls.is_empty() {
            return;
        }
        let durable = self.consensus.log.durable();
        let term = self.consensus.term();
        for mut call in core::mem::take(&mut self.calls) {
            if let PendingReply::Entries(_, taken_in) = call.answer
                && taken_in != term
            {
                // The response contains the later term, which has to be durable as well.
                let reply = CallReply::Append { term, result: AppendResult::StaleTerm };
                call.answer = PendingReply::Ready(reply);
                call.needs = self.state_needed();
            }
            let reply = match &call.answer {
                _ if !self.is_stored(call.needs) => None,
                PendingReply::Ready(reply) => Some(reply.clone()),
                PendingReply::Entries(end, _) if *end <= durable => {
                    Some(CallReply::Append { term, result: AppendResult::Matched { match_index: *end } })
                }
                PendingReply::Entries(..) => None,
            };
            match reply {
                Some(reply) => self.actions.push(Action::CallReply { token: call.token, reply }),
                None => self.calls.push(call),
            }
        }
    }

    pub(super) fn refuse_call(&mut self, token: Token) {
        let reason = "this node has stopped working".to_string();
        self.actions.push(Action::CallReply { token, reply: CallReply::Refused { reason } });
    }
}
