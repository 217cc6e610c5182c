//! The reasons for which a server changes its role.

use core::fmt;

/// Why a server changed its role.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RoleReason {
    /// Its election timeout has expired.
    NoLeaderHeard,
    /// A quorum has granted its pre-vote.
    PreVoteWon,
    /// A quorum has granted its vote.
    ElectionWon,
    /// The leader transfers leadership to it.
    Transfer,
    /// It gives way to another pre-candidate.
    OtherPreCandidate,
    /// A voter has refused it in a later term.
    LaterTermOfVoter,
    /// A follower has responded in a later term.
    LaterTermOfFollower,
    /// A candidate has asked for its vote in a later term.
    LaterTermOfCandidate,
    /// It has received a message from a leader.
    LeaderIsAlive,
    /// No quorum has responded for an election timeout.
    QuorumLost,
    /// The leader is no longer a voter.
    Removed,
    /// The candidate is no longer a voter.
    NoLongerVoter,
    /// Its disk does not respond.
    DiskHangs,
    /// Its disk was rolled back.
    DiskRolledBack,
    /// The disks of a quorum were rolled back.
    QuorumRolledBack,
    /// The cluster continued without it, and has added it again as a learner.
    AddedAgain,
    /// The leader needs a new term to number further heartbeat rounds.
    RoundsExhausted,
    /// A follower has committed entries that the leader lacks.
    LacksCommittedEntries,
}

impl RoleReason {
    /// The reason for the operator, as part of a sentence. The CLI and the dashboard of 0.13.0 classify some
    /// of these texts, so those must not change.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            RoleReason::NoLeaderHeard => "no leader was heard",
            RoleReason::PreVoteWon => "a majority would vote for it",
            RoleReason::ElectionWon => "a majority voted for it",
            RoleReason::Transfer => "the leader hands over",
            RoleReason::OtherPreCandidate => "another pre-candidate goes first",
            RoleReason::LaterTermOfVoter => "a voter is in a later term",
            RoleReason::LaterTermOfFollower => "a follower is in a later term",
            RoleReason::LaterTermOfCandidate => "a candidate is in a later term",
            RoleReason::LeaderIsAlive => "a leader was heard",
            RoleReason::QuorumLost => "a majority was not heard for an election timeout",
            RoleReason::Removed => "it is no longer a member",
            RoleReason::NoLongerVoter => "it is no voter any more",
            RoleReason::DiskHangs => "its disk hangs",
            RoleReason::DiskRolledBack => "its disk went back in time",
            RoleReason::QuorumRolledBack => "a quorum was rolled back",
            RoleReason::AddedAgain => "it was added to the cluster again",
            RoleReason::RoundsExhausted => "its term has used up the numbers of heartbeat rounds",
            RoleReason::LacksCommittedEntries => "a follower has committed entries that it lacks",
        }
    }
}

impl fmt::Display for RoleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// Shows the text. The simulator hashes this, so renaming a variant changes no trace.
impl fmt::Debug for RoleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.text(), f)
    }
}
