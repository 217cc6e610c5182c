//! Describes messages, notices, events, actions and log entries in one line each, in the paper's terms.

mod entry;

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::{String, ToString};

use crate::disk::BackgroundOp;
use crate::message::{AppendResult, ForwardOutcome, HelloRejection, Message};
use crate::replica::{Action, Call, Event, Notice, Reply};
use crate::types::EntryId;
pub use entry::{command, data, entry, is_control_character, object_command, object_payload};

/// Describes a message.
#[must_use]
pub fn message(message: &Message) -> String {
    match message {
        Message::RequestVote(request) => {
            let kind = if request.pre_vote { "RequestPreVote" } else { "RequestVote" };
            let index = request.last_log_index;
            let term = request.last_log_term;
            format!("{kind} term={} last={index}/{term}", request.term)
        }
        Message::VoteReply(reply) => {
            let kind = if reply.pre_vote { "PreVoteReply" } else { "VoteReply" };
            let refusal =
                reply.refusal.as_ref().map_or("granted".to_owned(), |why| format!("refused, {why}"));
            format!("{kind} term={} {refusal}", reply.term)
        }
        Message::AppendEntries(append) => format!(
            "AppendEntries term={} prev={}/{} entries={} commit={} round={}",
            append.term,
            append.prev_log_index,
            append.prev_log_term,
            append.entries.len(),
            append.leader_commit,
            append.round.number()
        ),
        Message::AppendReply(reply) => {
            let result = match &reply.result {
                AppendResult::Matched { match_index } => format!("match={match_index}"),
                AppendResult::Conflict { rejected, hint_index, hint_term } => {
                    format!("conflict at={rejected} hint={hint_index}/{hint_term}")
                }
                AppendResult::StaleTerm => "refused, not the leader of this term".to_owned(),
            };
            format!("AppendReply term={} round={} {result}", reply.term, reply.round.number())
        }
        Message::InstallSnapshot(install) => {
            let chunk = install.chunk.as_ref().map_or("no chunk".to_owned(), |chunk| {
                let is_last = if chunk.is_last { ", the last" } else { "" };
                format!("{} bytes at {}{is_last}", chunk.data.len(), chunk.offset)
            });
            let EntryId { index, term } = install.snapshot;
            format!("InstallSnapshot term={} snapshot={index}/{term} {chunk}", install.term)
        }
        Message::InstallReply(reply) => {
            let EntryId { index, term } = reply.snapshot;
            format!("InstallReply term={} snapshot={index}/{term} {:?}", reply.term, reply.received)
        }
        Message::ForwardReply { outcome: ForwardOutcome::Done(outcome), .. } => {
            format!("ForwardReply done at {}", outcome.index)
        }
        Message::ReadIndexReply { index, .. } => format!("ReadIndexReply {index:?}"),
        Message::TimeoutNow { term } => format!("TimeoutNow term={term}"),
        Message::Diverged { term, at } => format!("Diverged term={term} at={}", at.index),
        Message::HelloRejected(HelloRejection::INTRODUCE_AGAIN) => {
            "HelloRejected: introduce yourself again".into()
        }
        Message::HelloRejected(reason) => format!("HelloRejected: {reason}"),
        Message::Durable { message: durable, .. } => self::message(&durable.clone().into()),
        Message::Disks { disks, .. } if let Some(extension) = &disks.extension => format!("{extension:?}"),
        Message::Disks { .. } => "Disks".to_owned(),
        Message::Hello(_) => "Hello".to_owned(),
        Message::Welcome { .. } => "Welcome".to_owned(),
        Message::ReadIndex { .. } => "ReadIndex".to_owned(),
        Message::Forward { .. } => "Forward".to_owned(),
        Message::ForwardReply { outcome, .. } => format!("ForwardReply {outcome:?}"),
        Message::Administer { task, .. } => format!("Administer {task}"),
        Message::AdministerReply { outcome, .. } => format!("AdministerReply {outcome:?}"),
    }
}

/// Describes a notice.
#[must_use]
pub fn notice(notice: &Notice) -> String {
    match notice {
        Notice::RoleChanged { role, term, reason } => format!("becomes {role:?} in term {term}: {reason}"),
        Notice::Following { leader, term } => format!("follows {leader} in term {term}"),
        Notice::Admitted => "may vote".to_owned(),
        Notice::Wiped { peer, .. } => format!("learns from {peer} that it has lost its data"),
        Notice::RolledBack { peer } => format!("learns from {peer} that its disk went back in time"),
        Notice::LevelRaised { level } => format!("runs at cluster version {level}"),
        Notice::HelloRejected { peer, reason } => format!("has a peer mismatch with {peer}: {reason}"),
        Notice::SnapshotTaken { index, bytes } => format!("has a snapshot of {index}, {bytes} bytes"),
        Notice::SnapshotNotTaken { index, reason } => format!("gives up a snapshot of {index}: {reason}"),
        Notice::SnapshotNotSent { peer, reason } => format!("cannot send {peer} a snapshot: {reason}"),
        Notice::SendingSnapshot { to, index, bytes } => {
            format!("sends {to} the snapshot {index}, from byte {bytes} on")
        }
        Notice::ReceivingSnapshot { from, index, bytes } => {
            format!("receives the snapshot {index} from {from}, from byte {bytes} on")
        }
        Notice::SnapshotNotReceived { index, reason } => format!("gives up the snapshot {index}: {reason}"),
        Notice::SnapshotInstalled { index } => format!("installs the snapshot {index}"),
        Notice::FormerMember { peer, .. } | Notice::PossiblyRemoved { peer, .. } => {
            format!("hears from {peer}, which is missing from its configuration")
        }
        Notice::Removed { peer } => format!("learns from {peer} that it was removed"),
        Notice::Diverged(divergence) => format!("has a different state at log index {}", divergence.index),
        Notice::DiskHangs { waited } => format!("has had no answer from its disk for {waited:?}"),
        Notice::DiskAnswers { waited } => format!("has its disk's answer after {waited:?}"),
        Notice::DiskFull { reason } => format!("has no room on its disk: {reason}"),
        Notice::DiskHasSpace => "has room on its disk again".to_owned(),
        Notice::Failed { reason } => format!("fails: {reason}"),
    }
}

/// Describes an event.
#[must_use]
pub fn event(event: &Event) -> String {
    match event {
        Event::Tick => "the clock ticks".to_owned(),
        Event::Received { from, message: described, .. } => format!("from {from}: {}", message(described)),
        Event::Connected { peer } => format!("a stream to {peer} opens"),
        Event::PeerLevel { peer, level } => format!("{peer} supports cluster version {level}"),
        Event::Disconnected { peer, process_died: true } => format!("{peer}'s process has ended"),
        Event::Disconnected { peer, process_died: false } => format!("the stream with {peer} ends"),
        Event::Called { from, call: Call::RequestVote(request), .. } => {
            format!("called by {from}: {}", message(&Message::RequestVote(request.clone())))
        }
        Event::Called { from, call: Call::AppendEntries(append), .. } => {
            format!("called by {from}: {}", message(&Message::AppendEntries(append.clone())))
        }
        Event::Persisted(seq) => format!("the disk has stored batch {}", seq.0),
        Event::BackgroundDone { seq, outcome: Ok(_) } => format!("background operation {} is done", seq.0),
        Event::BackgroundDone { seq, outcome: Err(error) } => {
            format!("background operation {} fails: {error}", seq.0)
        }
        Event::DiskFailed { reason } => format!("the disk fails: {reason}"),
        Event::DiskHasSpace => "the disk has room again".to_owned(),
        Event::Propose { token, command: proposed, .. } => {
            format!("request {}: {}", token.0, command(proposed))
        }
        Event::Query { token, consistency, .. } => format!("request {}: a {consistency:?} query", token.0),
        Event::Administer { token, task, .. } => format!("request {}: {task}", token.0),
        Event::Stop { .. } => "the node is asked to stop".to_owned(),
        Event::MachineHangs => "the state machine hangs".to_owned(),
        Event::MachineResponds => "the state machine answers again".to_owned(),
        Event::PeerObjects { peer, objects } => format!("{peer} has the objects {objects:?}"),
    }
}

/// Describes an action.
#[must_use]
pub fn action(action: &Action) -> String {
    match action {
        Action::Send { to, message: described } => format!("to {to}: {}", message(described)),
        Action::Disk(batch) => {
            let flushed = if batch.sync { "" } else { ", not flushed" };
            format!("batch {} goes to the disk{flushed}", batch.seq.0)
        }
        Action::Background { seq, op } => format!("background operation {}: {}", seq.0, background_io(op)),
        Action::Answer { token, reply } => match reply {
            Reply::Done(outcome) => format!("request {} is done at {}", token.0, outcome.index),
            Reply::Found(_) => format!("request {} has its answer", token.0),
            Reply::Administered(done) => format!("request {} is done: {done}", token.0),
            Reply::Declined(why) => format!("request {} is declined: {why}", token.0),
            Reply::Refused(why) => format!("request {} is refused: {why:?}", token.0),
        },
        Action::Renewed { incarnation } => format!("the node continues with incarnation {incarnation}"),
        Action::CallReply { token, .. } => format!("call {} has its answer", token.0),
        Action::Notice(description) => format!("the node {}", notice(description)),
        Action::Stopped => "the node has stopped".to_string(),
    }
}

fn background_io(op: &BackgroundOp) -> String {
    match op {
        BackgroundOp::Create { file } => format!("create {file}"),
        BackgroundOp::Write { file, offset, data, sync } => {
            let flushed = if *sync { ", flushed" } else { "" };
            format!("write {} bytes to {file} at {offset}{flushed}", data.len())
        }
        BackgroundOp::Finish { file, length, name } => format!("finish {file} of {length} bytes as {name}"),
        BackgroundOp::Read { file, offset, length } => format!("read {length} bytes of {file} at {offset}"),
        BackgroundOp::Remove { file } => format!("remove {file}"),
        BackgroundOp::Entries { first, .. } => format!("read entry {first} and later ones"),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::disk::BackgroundSeq;

    #[test]
    fn background_operations_are_described() {
        let file = "snapshot-7.part".to_owned();
        let data = Bytes::from_static(b"abc");
        let ops = [
            (BackgroundOp::Create { file: file.clone() }, "create snapshot-7.part"),
            (
                BackgroundOp::Write { file, offset: 9, data, sync: true },
                "write 3 bytes to snapshot-7.part at 9, flushed",
            ),
        ];
        for (op, expected) in ops {
            let description = action(&Action::Background { seq: BackgroundSeq(4), op });
            assert_eq!(description, format!("background operation 4: {expected}"));
        }
    }
}
