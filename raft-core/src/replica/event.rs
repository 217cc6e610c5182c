//! The events that a replica takes and the actions that it returns. They are plain data, so that tests can
//! compare them.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::consensus::DiskReport;
use crate::disk::{BackgroundOp, BackgroundOutcome, BackgroundSeq, DiskBatch, DiskFault, WriteSeq};
use crate::entry::Command;
use crate::message::{AppendEntries, AppendResult, LevelTooLow, Message, RequestVote, VoteReply};
use crate::notice::Notice;
use crate::outcome::Outcome;
use crate::task::{Task, TaskRefused, TaskResult};
use crate::types::{ClusterId, Incarnation, Level, LogIndex, NodeId, Term, Time};

/// Identifies a request from outside until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub u64);

/// An input of the replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Event {
    /// Time has passed. The replica's deadline may have been reached.
    Tick,
    /// A message from a peer has arrived.
    Received {
        /// The peer.
        from: NodeId,
        /// The peer's incarnation.
        incarnation: Incarnation,
        /// The message.
        message: Message,
    },
    /// A stream to a peer has opened.
    Connected {
        /// The peer.
        peer: NodeId,
    },
    /// The peer's process reports the highest level that it understands. A process that does not report one
    /// understands only the first level.
    PeerLevel {
        /// The peer.
        peer: NodeId,
        /// The highest level that it understands.
        level: Level,
    },
    /// A stream to a peer has ended.
    Disconnected {
        /// The peer.
        peer: NodeId,
        /// Whether the peer's kernel closed the connection, which it does as soon as the process is gone. An
        /// unresponsive peer does not cause this event.
        process_died: bool,
    },
    /// An RPC has arrived over HTTP. [`Action::CallReply`] answers it.
    Called {
        /// Identifies the call.
        token: Token,
        /// The server that the call claims to come from.
        from: NodeId,
        /// The RPC.
        call: Call,
    },
    /// This batch and all before it are durable. It is one that asked for `sync`.
    Persisted(WriteSeq),
    /// A background operation has succeeded or failed.
    BackgroundDone {
        /// The operation's number.
        seq: BackgroundSeq,
        /// Its outcome.
        outcome: BackgroundOutcome,
    },
    /// The disk has failed. Batches that were not reported as persisted never will be.
    DiskFailed {
        /// The reason, for the operator.
        reason: String,
    },
    /// The log can grow again, after a [`DiskFault`](crate::disk::DiskFault).
    DiskHasSpace,
    /// A client sends a command.
    Propose {
        /// Identifies the request.
        token: Token,
        /// The time by which the client gets a response.
        deadline: Time,
        /// The command.
        command: Command,
    },
    /// A client sends a query.
    Query {
        /// Identifies the request.
        token: Token,
        /// The time by which the client gets a response.
        deadline: Time,
        /// How fresh the response must be.
        consistency: Consistency,
        /// The query in the state machine's encoding.
        query: Bytes,
    },
    /// An operator sends a task.
    Administer {
        /// Identifies the request.
        token: Token,
        /// The time by which the operator gets a response.
        deadline: Time,
        /// The task.
        task: Task,
    },
    /// The node is about to stop. The replica accepts no new requests, and a leader transfers its leadership.
    /// [`Action::Stopped`] follows once that is done, or at the deadline.
    Stop {
        /// The deadline of the transfer.
        deadline: Time,
    },
    /// A call of the state machine takes so long that it may never return. Only a state machine on another
    /// thread can cause this.
    MachineHangs,
    /// That call has ended.
    MachineResponds,
    /// The peer's process reports its objects, after [`Event::Connected`]. A process that reports nothing has
    /// none.
    PeerObjects {
        /// The peer.
        peer: NodeId,
        /// The name of each object, and the highest version that the peer supports.
        objects: Vec<(String, u32)>,
    },
}

/// A finding about the network or the disk, for [`Replica::observe`](crate::replica::Replica::observe).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// A peer has responded to a ping.
    RoundTrip {
        /// The peer.
        peer: NodeId,
        /// The time from the ping to the response.
        time: Duration,
    },
    /// A part of a large message has arrived. Heartbeats and their responses queue behind such a message, so
    /// report this about twice per heartbeat interval until the message is complete.
    Receiving {
        /// The sender.
        peer: NodeId,
    },
    /// The file of a snapshot seems corrupt or missing. The replica verifies it, and replaces it if so.
    CorruptSnapshot {
        /// The log index of the snapshot.
        index: LogIndex,
    },
    /// The log cannot grow until `Event::DiskHasSpace`. Nothing is lost: writes continue in segments that
    /// were prepared before, and the rest waits.
    DiskFault {
        /// The cause.
        fault: DiskFault,
        /// A message for the operator.
        reason: String,
    },
    /// A peer has responded to a handshake. `Event::Connected` follows.
    Handshake {
        /// The peer.
        peer: NodeId,
        /// The address at which it responded.
        address: String,
        /// What it knows about disks.
        report: Box<DiskReport>,
    },
    /// An attempt to connect has failed. It is enough to report the first failure at each address.
    DialFailed {
        /// The peer.
        peer: NodeId,
        /// The address that was dialed.
        address: String,
    },
    /// A peer's cluster was recovered from another one. Its `Handshake` follows.
    Recovered {
        /// The peer.
        peer: NodeId,
        /// The incarnation of its data directory.
        disk: Incarnation,
        /// The cluster from which it was recovered.
        from: ClusterId,
    },
    /// The caller of a command has given up. The request ends as at its deadline, and is not sent again.
    /// `Replica::writes_to_resume` tells which commands to check.
    CallerGone {
        /// The number in the command's token.
        token: u64,
    },
}

/// The two RPCs of Figure 2 as they arrive over HTTP.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// `POST /api/vote`.
    RequestVote(RequestVote),
    /// `POST /api/append_entries`.
    AppendEntries(AppendEntries),
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The response reflects every write that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// The response reflects what this server has applied, which may be old.
    Stale,
}

/// An output of the replica, to be executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a message to a peer. It may be dropped if no stream to the peer is open.
    Send {
        /// The peer.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Write this batch to the disk.
    Disk(DiskBatch),
    /// Carry out an operation in the background, without delaying any batch. [`Event::BackgroundDone`]
    /// reports its outcome. There is only one at a time.
    Background {
        /// The operation's number.
        seq: BackgroundSeq,
        /// The operation.
        op: BackgroundOp,
    },
    /// Answer a client's command or query, or an operator's task.
    Answer {
        /// The request.
        token: Token,
        /// The response.
        reply: Reply,
    },
    /// Answer an RPC that arrived over HTTP.
    CallReply {
        /// The call.
        token: Token,
        /// The response.
        reply: CallReply,
    },
    /// The server has a new incarnation. All streams to peers have to be opened again with it.
    Renewed {
        /// The new incarnation.
        incarnation: Incarnation,
    },
    /// Report something to the operator.
    Notice(Notice),
    /// The node may stop: leadership was transferred, or there was no need to, or the deadline has passed.
    Stopped,
}

/// The response to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The outcome of a command, which is committed and applied.
    Done(Outcome),
    /// The response to a query, in the state machine's encoding.
    Found(Bytes),
    /// The operator's task is done.
    Administered(TaskResult),
    /// The cluster refused the operator's task.
    Declined(TaskRefused),
    /// The request was not answered.
    Refused(Refused),
}

/// Why a client's request was not answered. "No effect" means that a command was not executed and never will
/// be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// No leader was known before the deadline; no effect.
    NoLeader,
    /// The outcome of a command or task is unknown. It may have taken effect or may still do so.
    Unknown,
    /// A query could not be answered in time.
    ReadTimeout,
    /// Too many requests are waiting; no effect.
    Overloaded,
    /// The node is stopping; no effect.
    ShuttingDown,
    /// The leader's disk is full; no effect.
    DiskFull,
    /// The cluster runs at too low a level; no effect.
    LevelTooLow(LevelTooLow),
    /// The replica has failed. A command that is in the log may still take effect on other servers.
    Failed,
}

/// The response to an RPC that arrived over HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallReply {
    /// To `RequestVote`.
    Vote(VoteReply),
    /// To `AppendEntries`.
    Append {
        /// This server's term.
        term: Term,
        /// How the logs compare.
        result: AppendResult,
    },
    /// The caller is not a member, or this server takes no part in consensus at the moment.
    Refused {
        /// The reason.
        reason: String,
    },
}

/// Everything to do after an event, in order.
pub type Actions = Vec<Action>;
