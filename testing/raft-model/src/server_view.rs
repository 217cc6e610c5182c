//! What the rules see of a server.

use raft_core::consensus::Configuration;
use raft_core::entry::Entry;
use raft_core::replica::Role;
use raft_core::rollback_detection::Run;
use raft_core::types::{EntryId, Incarnation, Level, LogIndex, Term};

use crate::machine::Applied;
use crate::symmetry::ServerIndex;

/// The part of a server's state that the rules refer to.
#[derive(Clone, Debug)]
pub struct ServerView {
    /// The server's role.
    pub role: Role,
    /// The server's term.
    pub term: Term,
    /// The server's vote in this term.
    pub voted_for: Option<ServerIndex>,
    /// The term that recovery would find.
    pub durable_term: Term,
    /// The vote that recovery would find for `durable_term`.
    pub durable_vote: Option<ServerIndex>,
    /// The last entry that a snapshot has replaced.
    pub base: EntryId,
    /// The log's entries after the base.
    pub log: Vec<Entry>,
    /// The commit index.
    pub commit_index: LogIndex,
    /// The last log index that the server has applied.
    pub last_applied: LogIndex,
    pub(crate) applied: Vec<Applied>,
    pub(crate) configuration: Configuration,
    pub(crate) is_admitted: bool,
    pub(crate) incarnation: Incarnation,
    pub(crate) run: Run,
    pub(crate) level: Level,
}
