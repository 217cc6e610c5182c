//! Gives the reason of an event a type, so that readers of a history need not match message text.
//!
//! Events carry their reason only as text, as nodes of 0.12.0 send and read it. [`HistoryRecord::cause`] is
//! the one place that classifies it, and the result is serialized beside the text.

use serde::{Serialize, Serializer};

use super::{HistoryEvent, HistoryRecord};
use crate::disk::DiskFault;
use crate::notice::role_reason;
use crate::types::Term;

/// Why a node changed its role, or why it cannot write to its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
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
}

impl HistoryRecord {
    /// Returns the cause of a role change or disk event. `None` if its reason has no [`EventCause`].
    #[must_use]
    pub fn cause(&self) -> Option<EventCause> {
        match &self.event {
            HistoryEvent::DiskFull { reason } => (DiskFault::of_released_reason(reason)
                == DiskFault::DirectoryGone)
                .then_some(EventCause::DataGone),
            HistoryEvent::Role { reason, .. } => match reason.as_str() {
                role_reason::DISK_HANGS => Some(EventCause::DiskHangs),
                role_reason::REMOVED => Some(EventCause::Removed),
                role_reason::QUORUM_LOST => Some(EventCause::QuorumLost),
                role_reason::LATER_TERM_OF_VOTER
                | role_reason::LATER_TERM_OF_FOLLOWER
                | role_reason::LATER_TERM_OF_CANDIDATE
                | role_reason::LEADER_IS_ALIVE => Some(EventCause::LaterTerm),
                role_reason::TRANSFER => Some(EventCause::Transfer),
                _ => None,
            },
            _ => None,
        }
    }
}

/// Serializes the fields, and adds `cause` if [`HistoryRecord::cause`] returns one.
impl Serialize for HistoryRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct RecordWithCause<'a> {
            id: u64,
            seq: u64,
            at_us: u64,
            term: Term,
            count: u64,
            first_us: u64,
            #[serde(flatten)]
            event: &'a HistoryEvent,
            #[serde(skip_serializing_if = "Option::is_none")]
            cause: Option<EventCause>,
        }

        let HistoryRecord { id, seq, at_us, term, count, first_us, ref event } = *self;
        RecordWithCause { id, seq, at_us, term, count, first_us, event, cause: self.cause() }
            .serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notice::Role;
    use crate::types::LogIndex;

    fn cause_of(event: HistoryEvent) -> Option<EventCause> {
        HistoryRecord { id: 1, seq: 1, at_us: 0, term: Term(1), count: 1, first_us: 0, event }.cause()
    }

    /// The texts are literals, because released nodes keep sending them even if the constants change.
    #[test]
    fn the_reasons_of_released_nodes_are_classified() {
        for (reason, cause) in [
            ("its disk hangs", Some(EventCause::DiskHangs)),
            ("it is no longer a member", Some(EventCause::Removed)),
            ("a majority was not heard for an election timeout", Some(EventCause::QuorumLost)),
            ("a voter is in a later term", Some(EventCause::LaterTerm)),
            ("a follower is in a later term", Some(EventCause::LaterTerm)),
            ("a candidate is in a later term", Some(EventCause::LaterTerm)),
            ("a leader was heard", Some(EventCause::LaterTerm)),
            ("the leader hands over", Some(EventCause::Transfer)),
            ("no leader was heard", None),
        ] {
            let role_change = HistoryEvent::Role {
                role: Role::Follower,
                reason: reason.into(),
                last_index: LogIndex(1),
                last_term: Term(1),
                commit_index: LogIndex(1),
                timer_us: None,
            };
            assert_eq!(cause_of(role_change), cause, "{reason}");
        }
        let disk_full = |reason: &str| cause_of(HistoryEvent::DiskFull { reason: reason.into() });
        let gone = "cannot use /data: it was deleted, moved or replaced while the node ran";
        assert_eq!(disk_full(gone), Some(EventCause::DataGone));
        assert_eq!(disk_full("No space left on device"), None);
    }
}
