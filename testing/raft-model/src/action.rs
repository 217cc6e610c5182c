//! The steps that a cluster can take.

use std::fmt;
use std::sync::Arc;

use raft_core::entry::{Entry, Payload};
use raft_core::message::{AppendResult, Message};
use raft_core::replica::Role;
use raft_core::task::Task;

use crate::packet::Packet;
use crate::server_view::ServerView;
use crate::symmetry::ServerIndex;

/// A step of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The server that takes the step.
    pub server: ServerIndex,
    /// The kind of step.
    pub kind: ActionKind,
    /// Whether the server's disk is slow, so that the writes of this step stay unconfirmed.
    pub slow: bool,
}

/// The kinds of step.
#[derive(Clone, Debug, PartialEq)]
pub enum ActionKind {
    /// A server hears from no leader for an election timeout. A leader hears from no majority.
    Timeout,
    /// A leader's heartbeat is due.
    Heartbeat,
    /// A message arrives. Earlier messages on the same link are lost, unless this one overtakes them.
    Deliver(Arc<Packet>, DeliveryOrder),
    /// A client proposes the command with this number.
    Propose(u8),
    /// A client sends the read with this number.
    Read(u8),
    /// The disk completes its pending writes.
    Persist,
    /// The process dies, and a new one starts from the disk.
    Crash {
        /// Whether the writes that the disk has not confirmed survive.
        kept: bool,
    },
    /// A heartbeat interval passes on all servers. This and the following steps exist only in scenarios.
    Tick,
    /// A message is lost.
    Lose(Arc<Packet>),
    /// A message and all later ones on its link wait until the network heals.
    Delay(Arc<Packet>),
    /// All messages from and to the server are lost until the network heals.
    Partition,
    /// The partition and all delays end.
    Heal,
    /// The server restarts with an empty disk.
    Wipe,
    /// The server restarts from an earlier image of its disk.
    Rollback {
        /// The number of the image; 0 is the oldest.
        image: usize,
    },
    /// An operator gives the leader a task.
    Administer(Task),
}

/// The order in which a message arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryOrder {
    /// Before all messages that were sent later.
    InOrder,
    /// Before some messages that were sent earlier.
    Overtaking,
    /// The message arrives now, and will arrive a second time.
    Twice,
}

impl ActionKind {
    /// Whether this step is a fault that counts towards `Bounds::faults`, if this server takes it.
    pub(crate) fn is_fault(&self, server: &ServerView) -> bool {
        match self {
            ActionKind::Timeout => server.role == Role::Leader,
            ActionKind::Deliver(_, way) => *way != DeliveryOrder::InOrder,
            ActionKind::Crash { .. } | ActionKind::Partition => true,
            _ => false,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = self.server;
        match &self.kind {
            ActionKind::Timeout => write!(f, "{server} hears nobody for an election timeout")?,
            ActionKind::Heartbeat => write!(f, "{server} sends heartbeats")?,
            ActionKind::Deliver(packet, way) => {
                write!(f, "{server} receives from {}: {}", packet.from, MessageDescription(&packet.plain()))?;
                match way {
                    DeliveryOrder::InOrder => {}
                    DeliveryOrder::Overtaking => write!(f, " (out of order)")?,
                    DeliveryOrder::Twice => write!(f, " (it will come again)")?,
                }
            }
            ActionKind::Propose(number) => write!(f, "a client proposes command {number} to {server}")?,
            ActionKind::Read(number) => write!(f, "a client asks {server} its question {number}")?,
            ActionKind::Tick => write!(f, "a heartbeat interval passes")?,
            ActionKind::Lose(packet) => {
                write!(f, "the next message from {} to {server} is lost", packet.from)?
            }
            ActionKind::Delay(packet) => write!(f, "messages from {} to {server} are delayed", packet.from)?,
            ActionKind::Partition => write!(f, "{server} is partitioned from the others")?,
            ActionKind::Heal => write!(f, "the network heals")?,
            ActionKind::Wipe => write!(f, "{server} restarts with an empty disk")?,
            ActionKind::Rollback { image } => write!(f, "{server} restarts from image {image} of its disk")?,
            ActionKind::Administer(task) => write!(f, "an operator asks {server}: {task}")?,
            ActionKind::Persist => write!(f, "the disk of {server} answers")?,
            ActionKind::Crash { kept: false } => {
                write!(f, "{server} crashes and restarts from what is durable")?
            }
            ActionKind::Crash { kept: true } => {
                write!(f, "{server} crashes and restarts, with what it wrote and did not flush")?;
            }
        }
        if self.slow { write!(f, "; its disk takes its time") } else { Ok(()) }
    }
}

/// Describes a message in the paper's terms.
struct MessageDescription<'a>(&'a Message);

impl fmt::Display for MessageDescription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Message::RequestVote(r) => {
                let what = if r.pre_vote { "would you vote for me" } else { "RequestVote" };
                write!(f, "{what}, term {}, last entry {}/{}", r.term, r.last_log_index, r.last_log_term)
            }
            Message::VoteReply(r) => {
                let what = if r.pre_vote { "pre-vote" } else { "vote" };
                match &r.refusal {
                    None => write!(f, "{what} granted, term {}", r.term),
                    Some(refusal) => write!(f, "{what} refused, term {}: {refusal}", r.term),
                }
            }
            Message::AppendEntries(a) => {
                write!(f, "AppendEntries, term {}, after {}/{}", a.term, a.prev_log_index, a.prev_log_term)?;
                if a.entries.is_empty() {
                    write!(f, ", no entries")?
                } else {
                    write!(f, ", ")?
                }
                write!(f, "{}, commit {}", entries(&a.entries), a.leader_commit)?;
                if a.round.0 > 0 { write!(f, ", round {}", a.round.0) } else { Ok(()) }
            }
            Message::AppendReply(r) => match r.result {
                AppendResult::Matched { match_index } => {
                    write!(f, "the logs match up to {match_index}, term {}", r.term)?;
                    if r.round.0 > 0 { write!(f, ", round {}", r.round.0) } else { Ok(()) }
                }
                AppendResult::Conflict { rejected, hint_index, hint_term } => {
                    write!(f, "no match at {rejected}, perhaps at {hint_index}/{hint_term}, term {}", r.term)
                }
                AppendResult::StaleTerm => write!(f, "your term is over, term {}", r.term),
            },
            Message::Forward { command, .. } => write!(f, "a client's command {:?}", &command.data[..]),
            Message::Disks { level, disks } => {
                write!(f, "level {level}, durable frames:")?;
                disks
                    .iter()
                    .try_for_each(|(id, disk)| write!(f, " {id} {}..{}", disk.run.began, disk.run.durable))
            }
            other => write!(f, "{other:?}"),
        }
    }
}

/// Describes entries as `index/term` and their content.
pub(crate) fn entries(entries: &[Entry]) -> String {
    let reported = entries.iter().map(|entry| {
        let what = match &entry.payload {
            Payload::Genesis(_) => "first".to_owned(),
            Payload::Configuration(_) => "configuration".to_owned(),
            Payload::Snapshot => "snapshot".to_owned(),
            Payload::Level(level) => format!("level {level}"),
            Payload::Noop => "opens the term".to_owned(),
            Payload::Command(command) => format!("command {}", command.data[0]),
        };
        format!("[{}/{} {what}]", entry.index, entry.term)
    });
    reported.collect::<Vec<_>>().join("")
}
