//! Peer messages from level 6 on.
//!
//! [`Message`](crate::message::Message) is a released exhaustive enum, so it cannot gain variants. An
//! [`Extension`] is sent in a reserved slot of `Message::Disks` instead (`rollback_detection/encoding.rs`).

use serde::{Deserialize, Serialize};

use crate::types::{EntryId, Level, Term};

/// A new variant goes last: its position is the format. The sender is not checked before the handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Extension {
    ReadmissionRequest(ReadmissionRequest),
    ReadmissionVote(ReadmissionVote),
}

impl Extension {
    /// The level that the receiver must support.
    pub(crate) fn level(&self) -> Level {
        match self {
            Extension::ReadmissionRequest(_) | Extension::ReadmissionVote(_) => Level::REVISION_BUMPS,
        }
    }
}

/// Requests a vote in a unanimous election (`consensus/readmission.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ReadmissionRequest {
    /// A random number. Terms cannot identify a request, because they may repeat after a rollback.
    pub(crate) id: u64,
    /// The term of the election; `None` for a pre-vote.
    pub(crate) term: Option<Term>,
    /// The candidate's last entry.
    pub(crate) last: EntryId,
}

/// Grants a [`ReadmissionRequest`]. A refusal is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ReadmissionVote {
    /// The id of the request.
    pub(crate) request: u64,
    /// The voter's current term.
    pub(crate) term: Term,
    pub(crate) is_admitted: bool,
    /// Whether it could win an ordinary election, according to its own configuration.
    pub(crate) is_electable: bool,
    /// The voter's last entry.
    pub(crate) last: EntryId,
}
