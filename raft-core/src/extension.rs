//! Peer messages from level 6 on.
//!
//! [`Message`](crate::message::Message) is a released exhaustive enum, so it cannot gain variants. An
//! [`Extension`] is sent in a reserved slot of `Message::Disks` instead (`rollback_detection/encoding.rs`).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::state_machine::SnapshotDigest;
use crate::types::{Applied, EntryId, Level, LogIndex, Term};

/// A new variant goes last: its position is the format. The sender is not checked before the handler runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Extension {
    ReadmissionRequest(ReadmissionRequest),
    ReadmissionVote(ReadmissionVote),
    /// Between the leader of a term and a follower.
    Healing(Term, HealingMessage),
    Comparison(ComparisonMessage),
    /// How many milliseconds a sync of the sender's log takes (`consensus/adaptive_timing.rs`).
    SyncTime(u32),
}

impl Extension {
    /// The level that the receiver must support.
    pub(crate) fn level(&self) -> Level {
        match self {
            Extension::ReadmissionRequest(_) | Extension::ReadmissionVote(_) => Level::REVISION_BUMPS,
            Extension::Healing(_, HealingMessage::FollowerHalted) => Level::HALTED_FOLLOWERS,
            Extension::Healing(..) => Level::OBJECT_HEALING,
            Extension::Comparison(_) => Level::SNAPSHOT_DIGESTS,
            Extension::SyncTime(_) => Level::SYNC_TIMES,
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

/// The messages of `replica/snapshots/healing.rs` and `replica/object_divergence.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum HealingMessage {
    /// A follower requests the offer of a snapshot with an index in this inclusive range.
    SnapshotRequest { first: LogIndex, last: LogIndex },
    /// A follower requests a chunk of the offered snapshot.
    ChunkRequest { snapshot: EntryId, offset: u64 },
    /// An object of the leader has failed or is outvoted. A voter whose objects have reached this index
    /// should take over.
    LeaderHalted(LogIndex),
    /// The leader's recent checksums, for a follower whose state hash differs, or before an offer.
    Checksums(PartChecksums),
    /// The follower's response.
    Differences(PartDifferences),
    /// The response to `LeaderHalted` of a follower that has a halted object too. All members get it.
    FollowerHalted,
}

/// The messages of `replica/snapshots/comparison.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum ComparisonMessage {
    /// The sender's digests. It may ask for the receiver's, if those are of the same snapshot.
    Digests { digests: SnapshotDigests, wants_reply: bool },
    /// The leader of a term tells a follower which of its objects differ in a snapshot from the majority's,
    /// or from those that an operator has chosen.
    Outvoted { term: Term, at: Applied, objects: Vec<String> },
}

/// The digests of the objects in one server's snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct SnapshotDigests {
    pub(crate) at: Applied,
    pub(crate) objects: BTreeMap<String, SnapshotDigest>,
}

/// The name of each part, which is empty for the store, and the checksums of its results by log index.
pub(crate) type PartChecksums = Vec<(String, Vec<Checksum>)>;

/// The checksum of a part's result and digest at a log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub(crate) index: LogIndex,
    pub(crate) sum: u32,
    /// Whether the state machine has reported the command as unhandled.
    pub(crate) is_unhandled: bool,
}

pub(crate) type PartDifferences = Vec<PartDifference>;

/// A part that differs between two servers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PartDifference {
    pub(crate) name: String,
    /// The first log index at which it differs.
    pub(crate) index: LogIndex,
    /// Whether that command was unhandled on either server.
    pub(crate) is_unhandled: bool,
}
