//! Notices: events that an operator should know about.

mod role_reason;

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{Incarnation, Level, LogIndex, NodeId, StateHash, Term};

pub use role_reason::RoleReason;

/// An event that an operator should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// This server's role changed.
    RoleChanged {
        /// The new role.
        role: Role,
        /// The server's term.
        term: Term,
        /// The reason.
        reason: RoleReason,
    },
    /// This server follows a leader.
    Following {
        /// The leader.
        leader: NodeId,
        /// Its term.
        term: Term,
    },
    /// Enough members have recorded this server's new data directory, so it may vote.
    Admitted,
    /// A peer refuses this server, because the peer knows it with another data directory.
    Wiped {
        /// The peer.
        peer: NodeId,
        /// The incarnation that the peer knows.
        known: Incarnation,
    },
    /// This server's disk was rolled back: a peer knows of frames that are missing here. The server does not
    /// participate in the cluster until it has been admitted again, like one that lost its disk.
    RolledBack {
        /// The peer.
        peer: NodeId,
    },
    /// The cluster now runs at a higher level.
    LevelRaised {
        /// The new level.
        level: Level,
    },
    /// This server and a peer do not accept each other, for another reason.
    HelloRejected {
        /// The peer.
        peer: NodeId,
        /// The reason, as a message for the operator.
        reason: String,
    },
    /// A server that is not a member contacts this one as if it were. It was removed from the cluster, or has
    /// the data of another cluster. This server tells it so. The node may have to connect to it for that.
    FormerMember {
        /// The server.
        peer: NodeId,
        /// The address that the server gave; empty if it gave none.
        address: String,
    },
    /// An unknown server has a later configuration, which lacks this one. The node connects to that server,
    /// which then reports whether this one was removed.
    PossiblyRemoved {
        /// The server.
        peer: NodeId,
        /// The address that the server gave; empty if it gave none.
        address: String,
    },
    /// This server has written a complete snapshot of its state.
    SnapshotTaken {
        /// The last log index that the snapshot covers.
        index: LogIndex,
        /// The length of its file in bytes.
        bytes: u64,
    },
    /// A snapshot could not be written and was abandoned. The log is kept until a snapshot succeeds.
    SnapshotNotTaken {
        /// The log index that the snapshot would have covered.
        index: LogIndex,
        /// The reason, as a message for the operator.
        reason: String,
    },
    /// This server cannot send a snapshot to a follower that needs it, because it cannot read the file.
    SnapshotNotSent {
        /// The follower.
        peer: NodeId,
        /// The reason, as a message for the operator.
        reason: String,
    },
    /// This server sends a snapshot to a follower that needs one. The follower has said from which byte on.
    SendingSnapshot {
        /// The follower.
        to: NodeId,
        /// The last log index that the snapshot covers.
        index: LogIndex,
        /// Offset in the file at which the transfer starts or resumes.
        bytes: u64,
    },
    /// This server receives a snapshot from a leader.
    ReceivingSnapshot {
        /// The leader.
        from: NodeId,
        /// The last log index that the snapshot covers.
        index: LogIndex,
        /// How many bytes of the file this server already has; zero for a new transfer.
        bytes: u64,
    },
    /// This server rejected a snapshot from a leader: it was corrupt, or could not be stored.
    SnapshotNotReceived {
        /// The log index that the snapshot would have covered.
        index: LogIndex,
        /// The reason, as a message for the operator.
        reason: String,
    },
    /// This server replaced its state by a snapshot from its leader.
    SnapshotInstalled {
        /// The last log index that the snapshot covers.
        index: LogIndex,
    },
    /// A member says that this server was removed from the cluster. It no longer starts an election.
    Removed {
        /// The member.
        peer: NodeId,
    },
    /// This server's state differs from that of the others, so it must stop. `Failed` follows.
    Diverged(Divergence),
    /// The disk has not answered for an election timeout. Until it answers, this server does not lead, start
    /// an election or vote.
    DiskHangs {
        /// How long the server has waited.
        waited: Duration,
    },
    /// The disk answers again.
    DiskAnswers {
        /// How long the server had to wait.
        waited: Duration,
    },
    /// The disk has no space for the log's next segment. If this server leads, it tries to transfer
    /// leadership. It continues as a follower while the current segment has space.
    DiskFull {
        /// The reason, as a message for the operator.
        reason: String,
    },
    /// The disk has space again.
    DiskHasSpace,
    /// The replica cannot continue.
    Failed {
        /// The reason.
        reason: String,
    },
}

/// How a server's state differs from the others'.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// A log index at which the states differ. The cause lies at this entry or earlier.
    pub index: LogIndex,
    /// This server's state hash at that index.
    pub ours: StateHash,
    /// The state hash of the others.
    pub theirs: StateHash,
    /// The servers whose state differs: this server's leader, or the followers that outvote it.
    pub peers: Vec<NodeId>,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Divergence { index, ours, theirs, peers } = self;
        let peers = peers.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
        write!(
            f,
            "at log index {index} its state differs from that of {peers} (hash {ours} here, {theirs} there); \
             started again, it rebuilds its state from the log"
        )
    }
}

/// A server's role in its term (paper §5.1; `PreCandidate` and `Learner` from the dissertation, §9.6 and
/// §4.2.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Answers requests from leaders and candidates.
    #[default]
    Follower,
    /// Asks the others whether an election would succeed.
    PreCandidate,
    /// Requests votes in an election.
    Candidate,
    /// Handles all client commands.
    Leader,
    /// Receives the log but does not vote.
    Learner,
}
