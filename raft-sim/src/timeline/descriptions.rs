//! The playground's descriptions of what servers do, for readers who do not know Raft yet.

use raft_core::describe;
use raft_core::entry::{Entry, Payload};
use raft_core::event_history::{EntryKind, LogEntry};
use raft_core::kv::{self, QueryAnswer, Value};
use raft_core::message::{AppendReply, AppendResult, Message, VoteRefusal, VoteReply};
use raft_core::replica::{Action, Notice, Refused, Reply, Role};
use raft_core::types::{LogIndex, NodeId};

/// Describes an action if it is a notice that matters.
pub(super) fn describe_notice(id: &NodeId, action: &Action) -> Option<String> {
    let Action::Notice(notice) = action else { return None };
    Some(match notice {
        Notice::RoleChanged { role: Role::PreCandidate, .. } => {
            format!(
                "{id} has no contact with a leader. It asks the others whether they would vote for it \
                (PreVote)."
            )
        }
        Notice::RoleChanged { role: Role::Candidate, term, .. } => {
            format!("{id} becomes a candidate in term {term}. It votes for itself, and sends RequestVote.")
        }
        Notice::RoleChanged { role: Role::Leader, term, .. } => {
            format!("{id} has the votes of a majority, and leads term {term}.")
        }
        Notice::RoleChanged { reason, .. } => format!("{id} becomes a follower: {reason}."),
        Notice::DiskFull { .. } => format!("{id} notices that its disk is full."),
        Notice::HelloRejected { peer, reason } => {
            format!("{id} and {peer} reject each other's handshake: {reason}.")
        }
        Notice::DiskHasSpace => format!("{id} can write to its disk again."),
        Notice::DiskHangs { waited } => format!("The disk of {id} has not responded for {waited:?}."),
        Notice::DiskAnswers { waited } => format!("The disk of {id} responds after {waited:?}."),
        Notice::RolledBack { peer } => format!("{id} learns from {peer} that its disk was rolled back."),
        Notice::LevelRaised { .. } => return None,
        _ => format!("{id} {}.", describe::notice(notice)),
    })
}

/// Describes a message that a server sends. Returns `None` for routine messages.
pub(super) fn describe_sent(id: &NodeId, to: &NodeId, message: &Message) -> Option<String> {
    Some(match message {
        Message::Durable { message, .. } => return describe_sent(id, to, &message.clone().into()),
        Message::VoteReply(VoteReply { refusal: Some(why), .. }) => {
            format!("{id} refuses to vote for {to}: {}.", refusal(id, why))
        }
        Message::VoteReply(VoteReply { pre_vote: true, .. }) => format!("{id} would vote for {to}."),
        Message::VoteReply(reply) => format!("{id} votes for {to} in term {}.", reply.term),
        Message::AppendReply(AppendReply { result: AppendResult::Conflict { rejected, .. }, .. }) => {
            format!("{id} tells {to} that its log does not match at index {rejected}.")
        }
        Message::AppendReply(AppendReply { result: AppendResult::StaleTerm, term, .. }) => {
            format!("{id} rejects a message from {to}, which does not lead term {term}.")
        }
        Message::Forward { .. } => format!("{id} forwards a client's write to the leader {to}."),
        Message::TimeoutNow { .. } => format!("{id} asks {to} to take over."),
        _ => return None,
    })
}

fn refusal(id: &NodeId, why: &VoteRefusal) -> String {
    match why {
        VoteRefusal::LogBehind { last_log_index, last_log_term } => format!(
            "the log of {id} is more up to date (it ends at index {last_log_index}, in term {last_log_term})"
        ),
        VoteRefusal::OldTerm => "that term has begun already".to_owned(),
        VoteRefusal::NotAdmitted => "it has a new disk, and may not vote yet".to_owned(),
        _ => why.to_string(),
    }
}

/// Returns the kind of a message as the visualization names it, and a short label.
pub(super) fn message(message: &Message) -> (&'static str, String) {
    let (kind, label) = match message {
        Message::Durable { message, .. } => return self::message(&message.clone().into()),
        Message::RequestVote(request) if request.pre_vote => ("pre_vote", "PreVote"),
        Message::RequestVote(_) => ("vote", "RequestVote"),
        Message::VoteReply(VoteReply { refusal: None, .. }) => ("yes", "Yes"),
        Message::VoteReply(_) => ("no", "No"),
        Message::AppendEntries(append) => match append.entries.as_slice() {
            [] => ("heartbeat", ""),
            [one] => return ("append", describe_payload(one)),
            [first, second] => {
                return ("append", format!("{}, {}", describe_payload(first), describe_payload(second)));
            }
            several => return ("append", format!("{} entries", several.len())),
        },
        Message::AppendReply(AppendReply { result: AppendResult::Matched { .. }, .. }) => ("ack", ""),
        Message::AppendReply(_) => ("no", "No match"),
        Message::TimeoutNow { .. } => ("timeout_now", "TimeoutNow"),
        Message::InstallSnapshot(_) => ("snapshot", "InstallSnapshot"),
        Message::Forward { .. } => ("forward", "Write"),
        _ => ("other", ""),
    };
    (kind, label.to_owned())
}

/// The longest label of an entry in a message, in bytes.
const MAX_LABEL_BYTES: usize = 12;

pub(super) fn describe_payload(entry: &Entry) -> String {
    let write = match &entry.payload {
        Payload::Command(command) => kv::Command::decode(&command.data),
        Payload::Noop => return "no-op".to_owned(),
        Payload::Genesis(_) | Payload::Level(_) => return "setup".to_owned(),
        Payload::Configuration(_) => return "members".to_owned(),
        Payload::Snapshot => return "snapshot".to_owned(),
    };
    match write {
        Some(kv::Command::Set { key, value }) if key.as_str().len() + value.len() < MAX_LABEL_BYTES => {
            format!("{}={}", key.as_str(), describe_value(&value))
        }
        _ => "write".to_owned(),
    }
}

/// Names an entry of a log.
pub(super) fn label(entry: &LogEntry) -> String {
    let kind = match entry.kind {
        EntryKind::Start if entry.index > LogIndex(1) => "no-op",
        EntryKind::Start | EntryKind::Level => "setup",
        EntryKind::Write => "write",
        EntryKind::Members => "members",
        EntryKind::Snapshot => "snapshot",
        EntryKind::Unknown => "…",
    };
    entry.text.clone().unwrap_or_else(|| kind.to_owned())
}

fn describe_value(value: &Value) -> String {
    let (Value::Json(data) | Value::Bytes(data)) = value;
    describe::data(data)
}

/// What a client learns if its server dies.
pub(super) const CONNECTION_LOST: (&str, &str) =
    ("unknown", "Unknown: the connection broke. A write may or may not take effect.");

/// What a client learns if its server is down.
pub(super) const NO_CONNECTION: (&str, &str) = ("refused", "Refused: the server is down. Nothing changed.");

/// Returns the kind of a response (`done`, `unknown` or `refused`), and the response in words.
pub(super) fn reply(reply: &Reply) -> (&'static str, String) {
    let (kind, text) = match reply {
        Reply::Done(outcome) => return ("done", format!("Done: committed at index {}.", outcome.index)),
        Reply::Found(result) => match QueryAnswer::decode(result) {
            QueryAnswer::Item(Some(item)) => {
                return ("done", format!("The value is {}.", describe_value(&item.value)));
            }
            QueryAnswer::Item(None) => ("done", "The key has no value."),
            _ => ("done", "Done."),
        },
        Reply::Administered(_) => ("done", "Done."),
        Reply::Refused(Refused::Unknown | Refused::Failed) => {
            ("unknown", "Unknown: not confirmed in time. It may or may not take effect.")
        }
        Reply::Refused(Refused::NoLeader) => ("refused", "Refused: there is no leader. Nothing changed."),
        Reply::Refused(Refused::ReadTimeout) => ("refused", "Refused: no majority confirmed the read."),
        Reply::Refused(Refused::DiskFull) => ("refused", "Refused: the disk is full. Nothing changed."),
        Reply::Refused(_) | Reply::Declined(_) => ("refused", "Refused. Nothing changed."),
    };
    (kind, text.to_owned())
}
