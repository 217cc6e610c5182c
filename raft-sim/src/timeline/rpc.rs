//! Describes messages with the names of the Raft paper: Figure 2, and Figure 13 for snapshots.

use raft_core::describe;
use raft_core::message::{AppendEntries, AppendReply, AppendResult, Message, RequestVote, VoteReply};
use raft_core::types::NodeId;
use serde::Serialize;

use super::descriptions::describe_payload;

/// How many entries of a message are listed.
const MAX_LISTED_ENTRIES: usize = 4;

type Fields = Vec<(&'static str, String)>;

/// A request or response, with its arguments or results.
#[derive(Debug, Serialize)]
pub(super) struct Rpc {
    name: &'static str,
    fields: Fields,
}

impl Rpc {
    pub(super) fn of(sender: &NodeId, message: &Message) -> Rpc {
        let content = || vec![("content", describe::message(message))];
        let (name, mut fields) = match message {
            Message::Durable { message, .. } => return Rpc::of(sender, &message.clone().into()),
            Message::RequestVote(request) => request_vote(sender, request),
            Message::VoteReply(reply) => vote_reply(reply),
            Message::AppendEntries(append) => ("AppendEntries", append_entries(sender, append)),
            Message::AppendReply(reply) => ("AppendEntries response", append_reply(reply)),
            Message::InstallSnapshot(install) => {
                let fields = vec![
                    ("leaderId", sender.to_string()),
                    ("lastIncludedIndex", install.snapshot.index.to_string()),
                    ("lastIncludedTerm", install.snapshot.term.to_string()),
                ];
                ("InstallSnapshot", fields)
            }
            Message::InstallReply(_) => ("InstallSnapshot response", Vec::new()),
            Message::TimeoutNow { .. } => ("TimeoutNow", Vec::new()),
            Message::Hello(_) => ("Handshake", Vec::new()),
            Message::Welcome { .. } => ("Handshake response", vec![("success", true.to_string())]),
            Message::HelloRejected(reason) => {
                ("Handshake response", vec![("success", false.to_string()), ("reason", reason.to_string())])
            }
            Message::ReadIndex { .. } => ("ReadIndex", Vec::new()),
            Message::ReadIndexReply { .. } => ("ReadIndex response", content()),
            Message::Forward { .. } => ("Forwarded write", Vec::new()),
            Message::ForwardReply { .. } => ("Forwarded write response", content()),
            Message::Administer { .. } => ("Admin request", content()),
            Message::AdministerReply { .. } => ("Admin response", content()),
            Message::Diverged { at, .. } => ("Divergence report", vec![("index", at.index.to_string())]),
            Message::Disks { .. } => ("Storage report", content()),
        };
        fields.splice(..0, message.term().map(|term| ("term", term.to_string())));
        Rpc { name, fields }
    }
}

fn request_vote(sender: &NodeId, request: &RequestVote) -> (&'static str, Fields) {
    let fields = vec![
        ("candidateId", sender.to_string()),
        ("lastLogIndex", request.last_log_index.to_string()),
        ("lastLogTerm", request.last_log_term.to_string()),
    ];
    (if request.pre_vote { "PreVote" } else { "RequestVote" }, fields)
}

fn vote_reply(reply: &VoteReply) -> (&'static str, Fields) {
    let mut fields = vec![("voteGranted", reply.refusal.is_none().to_string())];
    fields.extend(reply.refusal.as_ref().map(|refusal| ("reason", refusal.to_string())));
    (if reply.pre_vote { "PreVote response" } else { "RequestVote response" }, fields)
}

fn append_entries(sender: &NodeId, append: &AppendEntries) -> Fields {
    let listed = append.entries.iter().take(MAX_LISTED_ENTRIES);
    let mut entries: Vec<String> =
        listed.map(|entry| format!("{} (term {})", describe_payload(entry), entry.term)).collect();
    if append.entries.len() > MAX_LISTED_ENTRIES {
        entries.push(format!("{} more", append.entries.len() - MAX_LISTED_ENTRIES));
    }
    vec![
        ("leaderId", sender.to_string()),
        ("prevLogIndex", append.prev_log_index.to_string()),
        ("prevLogTerm", append.prev_log_term.to_string()),
        ("entries", format!("[{}]", entries.join(", "))),
        ("leaderCommit", append.leader_commit.to_string()),
    ]
}

fn append_reply(reply: &AppendReply) -> Fields {
    let detail = match reply.result {
        AppendResult::Matched { match_index } => ("matchIndex", match_index.to_string()),
        AppendResult::Conflict { rejected, .. } => {
            ("reason", format!("no matching entry at prevLogIndex {rejected}"))
        }
        AppendResult::StaleTerm => ("reason", "the sender is not the leader of this term".to_owned()),
    };
    vec![("success", matches!(reply.result, AppendResult::Matched { .. }).to_string()), detail]
}
