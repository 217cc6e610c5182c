//! The events of the event history. Their times are microseconds on the replica's clock.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::EventCause;
use crate::message::{DurableMessage, Message, RequestVote, VoteRefusal, VoteReply};
use crate::notice::{Notice, Role};
use crate::types::{Level, LogIndex, NodeId, Term};

/// An event with its time. It may represent several similar events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRecord {
    /// Identifies the record. It is unchanged when another repeat is merged into the record.
    pub id: u64,
    /// Grows with each change of the event history.
    pub seq: u64,
    /// When the event happened, or the last of its repeats.
    pub at_us: u64,
    /// The server's term at that time.
    pub term: Term,
    /// How many events the record represents.
    pub count: u32,
    /// When the first of them happened.
    pub first_us: u64,
    /// The event, or the last of its repeats.
    #[serde(flatten)]
    pub event: HistoryEvent,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cause: Option<EventCause>,
}

/// A heartbeat, or a message with entries, which has the same effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// When the leader sent it, or the follower received it.
    pub at_us: u64,
    /// The follower's new election deadline. `None` on the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timer_us: Option<u64>,
}

/// The stage of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotStep {
    /// The server has written one.
    Taken,
    /// The leader sends one to a follower.
    Sending,
    /// The follower receives one.
    Receiving,
    /// The follower has replaced its state by one.
    Installed,
    /// The server could not write, send or receive one.
    Failed,
}

/// Something that happened to a server.
///
/// Fields with the same name mean the same in all variants. `peer` is the other server. `sent` tells whether
/// this server sent the message or received it. `last_index` and `last_term` describe the end of a log.
/// `timer_us` is the server's new election deadline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[non_exhaustive]
#[expect(missing_docs, reason = "the type's comment explains the fields")]
pub enum HistoryEvent {
    /// The process started. Its disk was `empty` if it had no term and no log.
    Started { last_index: LogIndex, last_term: Term, snapshot_index: LogIndex, empty: bool },
    /// A follower has lost or changed its leader. These were the last heartbeats. The note has the time of
    /// the very last one.
    Heard { leader: NodeId, beats: Vec<Heartbeat> },
    /// A leader has stopped leading. These were its last heartbeats, and each follower's last answer. The
    /// entries after `commit_index` have waited for a majority since `unconfirmed_us`.
    Sent {
        beats: Vec<Heartbeat>,
        answered: BTreeMap<NodeId, u64>,
        commit_index: LogIndex,
        last_index: LogIndex,
        unconfirmed_us: Option<u64>,
    },
    /// The server's role changed.
    Role {
        role: Role,
        reason: String,
        last_index: LogIndex,
        last_term: Term,
        commit_index: LogIndex,
        timer_us: Option<u64>,
    },
    /// The server follows a leader.
    Following { leader: NodeId },
    /// A request for a vote or pre-vote in the term `for_term`.
    Asked {
        peer: NodeId,
        sent: bool,
        pre_vote: bool,
        for_term: Term,
        transfer: bool,
        last_index: LogIndex,
        last_term: Term,
    },
    /// The response to such a request. A refusal has a code, `refusal`, and a sentence, `reason`.
    Answered {
        peer: NodeId,
        sent: bool,
        pre_vote: bool,
        for_term: Term,
        granted: bool,
        refusal: Option<String>,
        reason: Option<String>,
        timer_us: Option<u64>,
    },
    /// The term and the vote are durable. They changed at `since_us`.
    Saved { voted_for: Option<NodeId>, since_us: u64 },
    /// The leader tells its successor to start an election at once.
    HandOver { peer: NodeId, sent: bool },
    /// The first entries of the term are committed, so writes work.
    Committed { index: LogIndex },
    /// The leader's entries replaced the uncommitted entries `from..=to`. `writes` of these were commands,
    /// and the last was of the term `of_term`.
    Undone { from: LogIndex, to: LogIndex, of_term: Term, writes: u64, leader: NodeId },
    /// A stream to a peer opened.
    Connected { peer: NodeId },
    /// A stream to a peer ended.
    Disconnected { peer: NodeId, process_died: bool },
    /// The server got no time since `since_us`, although it had something to do.
    Paused { since_us: u64 },
    /// The server was told to stop.
    Stopping,
    /// The disk has no space for the log.
    DiskFull { reason: String },
    /// The disk has space again.
    #[serde(rename = "disk_has_room")]
    DiskHasSpace,
    /// The disk has not answered since `since_us`.
    DiskHangs { since_us: u64 },
    /// The disk answers again.
    DiskAnswers { since_us: u64 },
    /// The replica cannot continue.
    Failed { reason: String },
    /// A peer knows this server with another data directory.
    Wiped { peer: NodeId },
    /// A peer knows of writes that this server's disk no longer has.
    #[serde(rename = "went_back")]
    RolledBack { peer: NodeId },
    /// The server's new data directory may vote.
    Admitted,
    /// A peer came back with another data directory.
    NewDisk { peer: NodeId },
    /// The entry at `index` changed the members. While the configuration is `joint`, decisions also need a
    /// majority of the earlier voters.
    Members { index: LogIndex, voters: Vec<NodeId>, learners: Vec<NodeId>, joint: bool },
    /// A peer says that this server is not a member.
    Removed { peer: NodeId },
    /// This server and a peer refuse each other.
    #[serde(rename = "unwelcome")]
    HelloRejected { peer: NodeId, reason: String },
    /// The cluster runs at a higher level.
    Level { level: Level },
    /// A snapshot that covers the log up to `index` has reached a stage.
    Snapshot {
        step: SnapshotStep,
        index: Option<LogIndex>,
        peer: Option<NodeId>,
        bytes: Option<u64>,
        reason: Option<String>,
    },
    /// A request that this server received has deleted many `keys`, at `revision`.
    Deleted { keys: u64, revision: LogIndex },
    /// A kind that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl HistoryEvent {
    /// Returns the event for a message that belongs to an election.
    pub(super) fn of_message(peer: &NodeId, sent: bool, message: &Message) -> Option<HistoryEvent> {
        Some(match message {
            Message::RequestVote(request)
            | Message::Durable { message: DurableMessage::RequestVote(request), .. } => {
                asked(peer, sent, request)
            }
            Message::VoteReply(reply)
            | Message::Durable {
                message: DurableMessage::VoteReply(reply) | DurableMessage::Vote { reply, .. },
                ..
            } => answered(peer, sent, reply),
            Message::TimeoutNow { .. } => HistoryEvent::HandOver { peer: peer.clone(), sent },
            _ => return None,
        })
    }

    /// Returns the event for a notice that needs no further context.
    pub(super) fn of_notice(notice: &Notice, now_us: u64) -> Option<HistoryEvent> {
        let since = |waited| now_us.saturating_sub(super::micros(waited));
        Some(match notice.clone() {
            Notice::Following { leader, .. } => HistoryEvent::Following { leader },
            Notice::Admitted => HistoryEvent::Admitted,
            Notice::Wiped { peer, .. } => HistoryEvent::Wiped { peer },
            Notice::RolledBack { peer } => HistoryEvent::RolledBack { peer },
            Notice::LevelRaised { level } => HistoryEvent::Level { level },
            Notice::HelloRejected { peer, reason } => HistoryEvent::HelloRejected { peer, reason },
            Notice::Removed { peer } => HistoryEvent::Removed { peer },
            Notice::DiskHangs { waited } => HistoryEvent::DiskHangs { since_us: since(waited) },
            Notice::DiskAnswers { waited } => HistoryEvent::DiskAnswers { since_us: since(waited) },
            Notice::DiskFull { reason } => HistoryEvent::DiskFull { reason },
            Notice::DiskHasSpace => HistoryEvent::DiskHasSpace,
            Notice::Failed { reason } => HistoryEvent::Failed { reason },
            other => return of_snapshot(other),
        })
    }

    /// Whether this event repeats an earlier one of the same term. Times and log indexes may differ.
    pub(super) fn repeats(&self, earlier: &HistoryEvent) -> bool {
        use HistoryEvent::{Answered, Asked, Deleted, DiskAnswers, DiskHangs, Heard, Paused, Role, Snapshot};
        match (self, earlier) {
            (Role { role, reason, .. }, Role { role: then, reason: why, .. }) => {
                role == then && reason == why
            }
            (Asked { .. }, Asked { .. }) | (Answered { .. }, Answered { .. }) => {
                self.exchange() == earlier.exchange()
            }
            (Snapshot { step, peer, .. }, Snapshot { step: then, peer: with, .. }) => {
                step == then && peer == with
            }
            (Heard { .. }, Heard { .. })
            | (Paused { .. }, Paused { .. })
            | (Deleted { .. }, Deleted { .. })
            | (DiskHangs { .. }, DiskHangs { .. })
            | (DiskAnswers { .. }, DiskAnswers { .. }) => true,
            _ => self == earlier,
        }
    }

    /// The parts of a request or a response that its repeats share.
    fn exchange(&self) -> Option<(&NodeId, bool, bool, Term, Option<&str>)> {
        match self {
            HistoryEvent::Asked { peer, sent, pre_vote, for_term, .. } => {
                Some((peer, *sent, *pre_vote, *for_term, None))
            }
            HistoryEvent::Answered { peer, sent, pre_vote, for_term, refusal, .. } => {
                Some((peer, *sent, *pre_vote, *for_term, refusal.as_deref()))
            }
            _ => None,
        }
    }
}

fn asked(peer: &NodeId, sent: bool, request: &RequestVote) -> HistoryEvent {
    HistoryEvent::Asked {
        peer: peer.clone(),
        sent,
        pre_vote: request.pre_vote,
        for_term: request.term,
        transfer: request.transfer,
        last_index: request.last_log_index,
        last_term: request.last_log_term,
    }
}

fn answered(peer: &NodeId, sent: bool, reply: &VoteReply) -> HistoryEvent {
    let code = |refusal: &VoteRefusal| match refusal {
        VoteRefusal::OldTerm => "old_term",
        VoteRefusal::LeaderAlive { .. } => "leader_alive",
        VoteRefusal::VotedFor { .. } => "voted_for",
        VoteRefusal::LogBehind { .. } => "log_behind",
        VoteRefusal::NotAdmitted => "not_admitted",
        VoteRefusal::CannotStore => "cannot_store",
    };
    HistoryEvent::Answered {
        peer: peer.clone(),
        sent,
        pre_vote: reply.pre_vote,
        for_term: reply.term,
        granted: reply.refusal.is_none(),
        refusal: reply.refusal.as_ref().map(|refusal| code(refusal).into()),
        reason: reply.refusal.as_ref().map(ToString::to_string),
        timer_us: None,
    }
}

fn of_snapshot(notice: Notice) -> Option<HistoryEvent> {
    use SnapshotStep::{Failed, Installed, Receiving, Sending, Taken};
    let (step, index, peer, bytes, reason) = match notice {
        Notice::SnapshotTaken { index, bytes } => (Taken, Some(index), None, Some(bytes), None),
        Notice::SendingSnapshot { to, index, .. } => (Sending, Some(index), Some(to), None, None),
        Notice::ReceivingSnapshot { from, index, .. } => (Receiving, Some(index), Some(from), None, None),
        Notice::SnapshotInstalled { index } => (Installed, Some(index), None, None, None),
        Notice::SnapshotNotTaken { index, reason } | Notice::SnapshotNotReceived { index, reason } => {
            (Failed, Some(index), None, None, Some(reason))
        }
        Notice::SnapshotNotSent { peer, reason } => (Failed, None, Some(peer), None, Some(reason)),
        _ => return None,
    };
    Some(HistoryEvent::Snapshot { step, index, peer, bytes, reason })
}
