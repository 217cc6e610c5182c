//! The events in the queue of a world.

use raft_core::disk::{BackgroundOp, BackgroundSeq, WriteSeq};
use raft_core::replica::Reply;
use raft_core::types::NodeId;

use super::dialing::DialStep;
use super::network::Packet;

/// A future event. It is ignored if the process or connection that it belongs to is gone by then.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// A process handles its events and looks at its clock.
    Wake { at: usize, generation: u64 },
    /// A message arrives.
    Arrival { from: usize, to: usize, stream: u64, is_late: bool, packet: Packet },
    /// A part of a message arrives over a link with limited bandwidth.
    PartialArrival { from: usize, to: usize },
    /// A process takes the next step to connect to a peer.
    Dial { from: usize, peer: NodeId, dialer: u64, step: DialStep },
    /// A process learns that its connection has ended.
    Ended { from: usize, to: usize, stream: u64, process_died: bool },
    /// A disk has finished a batch.
    DiskDone { at: usize, generation: u64, seq: WriteSeq },
    /// A disk has finished a background operation.
    BackgroundDone { at: usize, generation: u64, seq: BackgroundSeq, op: BackgroundOp },
    /// A full disk has free space again.
    DiskHasSpace { at: usize, generation: u64 },
    /// The objects of a process stop hanging.
    ObjectsAnswer { at: usize, generation: u64 },
    /// A server starts.
    Start { at: usize, generation: u64 },
    /// A process is killed.
    Kill { at: usize, generation: u64 },
    /// A partition heals, or starts again.
    Cut { number: u64 },
    /// Faults may fire.
    Chaos,
    /// A client of etcd's API continues its call, or begins another.
    Etcd { client: usize },
    /// A client requests a new operation.
    Ask { client: usize },
    /// A client's request arrives at a server.
    Request { attempt: u64 },
    /// A client gives up on a write, and its server notices that.
    Abandon { attempt: u64 },
    /// A client retries a failed request.
    Repeat { attempt: u64 },
    /// A client receives a response, or learns that none will come.
    Heard { attempt: u64, answer: ClientResponse },
}

/// What a client learns about its request.
#[derive(Clone, Debug)]
pub(crate) enum ClientResponse {
    Reply(Reply),
    /// No process was running on the server.
    NoConnection,
    /// The server died, or the response was lost.
    Lost,
}
