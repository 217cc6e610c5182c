//! History variables: the part of a state that no server stores, but that the invariants need.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use raft_core::entry::Entry;
use raft_core::replica::model::project_entry;
use raft_core::types::{LogIndex, Term};

use crate::fingerprint::HashInput;
use crate::machine::Applied;
use crate::symmetry::{Permutation, ServerIndex};

/// The history of a cluster, as far as the rules need it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistoryVariables {
    /// The leader of each term.
    pub(crate) leaders: BTreeMap<Term, ServerIndex>,
    /// The votes that servers have sent, by voter and term.
    pub(crate) votes: BTreeMap<(ServerIndex, Term), ServerIndex>,
    /// The committed entries from index 1 on, each with the lowest term in which a server knew that it was
    /// committed.
    pub(crate) committed: Vec<(Entry, Term)>,
    /// The commands that the log executes, as far as any server has come.
    pub(crate) executed: Vec<Applied>,
    /// The highest log index that was acknowledged to a client.
    pub(crate) acknowledged: LogIndex,
    /// The unanswered reads, each with the log index that it must see.
    pub(crate) reads: Vec<LogIndex>,
    /// Whether any read was answered.
    pub(crate) answered: bool,
    /// Whether any follower installed a snapshot.
    pub(crate) installed: bool,
}

impl HistoryVariables {
    pub(crate) fn fingerprint(&self, renaming: &Permutation) -> u64 {
        let HistoryVariables {
            leaders,
            votes,
            committed,
            executed,
            acknowledged,
            reads,
            answered,
            installed,
        } = self;
        let mut out = HashInput::default();
        for (term, leader) in leaders {
            (0u8, term, renaming.of(*leader)).hash(&mut out);
        }
        let renamed = votes
            .iter()
            .map(|((voter, term), candidate)| (renaming.of(*voter), *term, renaming.of(*candidate)));
        let mut votes: Vec<_> = renamed.collect();
        votes.sort_unstable();
        votes.hash(&mut out);
        for (entry, since) in committed {
            project_entry(entry, &mut out);
            since.hash(&mut out);
        }
        // The executed commands are a prefix of the committed ones, so their number is enough.
        (executed.len(), reads, answered, installed).hash(&mut out);
        // The rules compare only reads with this index.
        acknowledged.hash(&mut out);
        out.finish()
    }
}
