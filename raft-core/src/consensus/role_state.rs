//! The state that a server has only in one role.

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Leadership;
use crate::message::{Round, VoteRefusal};
use crate::types::{LogIndex, NodeId};

/// A server's role, with the state that only this role needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "a server has only one, and a leader uses it for every entry")]
pub(crate) enum RoleState {
    Follower(FollowerState),
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(Leadership),
}

/// A follower's state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FollowerState {
    pub(crate) leader: Option<NodeId>,
    /// The log is known to equal the leader's up to this index.
    pub(crate) verified: LogIndex,
    /// The last match index that was reported to the leader.
    pub(crate) reported: LogIndex,
    pub(crate) round: Round,
    /// Whether the next flush has to send a response to the leader.
    pub(crate) reply_due: bool,
}

/// The votes and refusals received in an election or pre-vote.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Votes {
    pub(crate) granted: BTreeSet<NodeId>,
    pub(crate) refused: BTreeMap<NodeId, VoteRefusal>,
    pub(crate) transfer: bool,
}

/// Which parts have yet to apply the commit index that a server found on its disk (`replica/startup.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Startup {
    Store(LogIndex),
    Objects(LogIndex),
    Done,
}
