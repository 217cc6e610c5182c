//! Gives the reason of an event a type, so that readers of a history need not match message text.

use serde::{Deserialize, Serialize};

use super::HistoryRecord;
use crate::notice::RoleReason;

/// Why a node changed its role, or why it cannot write to its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EventCause {
    /// The data directory was deleted, moved or replaced. The node treats that like a full disk.
    DataGone,
    /// The node stepped down because its disk does not respond.
    DiskHangs,
    /// The leader stepped down because it is no longer a voter.
    Removed,
    /// The leader stepped down because no quorum responded for an election timeout.
    QuorumLost,
    /// The node became a follower because it learned of a later term, or of the leader of its term.
    LaterTerm,
    /// The node became a candidate because the leader transfers leadership to it.
    Transfer,
    /// A cause that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl EventCause {
    /// Returns the cause of a role change of this server.
    pub(super) fn of_role_change(reason: RoleReason) -> Option<EventCause> {
        match reason {
            RoleReason::DiskHangs => Some(EventCause::DiskHangs),
            RoleReason::Removed => Some(EventCause::Removed),
            RoleReason::QuorumLost => Some(EventCause::QuorumLost),
            RoleReason::LaterTermOfVoter
            | RoleReason::LaterTermOfFollower
            | RoleReason::LaterTermOfCandidate
            | RoleReason::LeaderIsAlive => Some(EventCause::LaterTerm),
            RoleReason::Transfer => Some(EventCause::Transfer),
            _ => None,
        }
    }
}

impl HistoryRecord {
    /// Returns the cause of a role change or disk event. `None` if its reason has no [`EventCause`].
    #[must_use]
    pub fn cause(&self) -> Option<EventCause> {
        self.cause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The texts are literals, because the CLI and dashboard of 0.13.0 still classify them.
    #[test]
    fn role_changes_have_their_causes() {
        for (reason, text, cause) in [
            (RoleReason::DiskHangs, "its disk hangs", Some(EventCause::DiskHangs)),
            (RoleReason::Removed, "it is no longer a member", Some(EventCause::Removed)),
            (
                RoleReason::QuorumLost,
                "a majority was not heard for an election timeout",
                Some(EventCause::QuorumLost),
            ),
            (RoleReason::LaterTermOfVoter, "a voter is in a later term", Some(EventCause::LaterTerm)),
            (RoleReason::LaterTermOfFollower, "a follower is in a later term", Some(EventCause::LaterTerm)),
            (RoleReason::LaterTermOfCandidate, "a candidate is in a later term", Some(EventCause::LaterTerm)),
            (RoleReason::LeaderIsAlive, "a leader was heard", Some(EventCause::LaterTerm)),
            (RoleReason::Transfer, "the leader hands over", Some(EventCause::Transfer)),
            (RoleReason::NoLeaderHeard, "no leader was heard", None),
        ] {
            assert_eq!(reason.text(), text);
            assert_eq!(EventCause::of_role_change(reason), cause, "{reason}");
        }
    }
}
