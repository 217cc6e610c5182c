//! Identifies the history that a log belongs to.
//!
//! Raft compares logs by index and term, and relies on every leader having all committed entries (paper
//! Figure 3). Both hold only while disks keep what they have stored. After a disk rollback that no running
//! server can detect, a quorum may elect a leader that lacks committed entries, even in a term that had a
//! leader before. The history then *forks*, and equal indexes and terms no longer mean equal entries.
//!
//! So each leader gives its term a random id, and records the entry after which the term starts. These
//! records describe a whole log in a few bytes for each term, and outlive its compaction.
//! `consensus/forks.rs` exchanges them.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{ClusterId, EntryId, Term};

/// How many terms a server remembers. A fork before the oldest is found only if the terms after it show it.
const MAX_TERMS: usize = 256;

/// Distinguishes two leaders of the same term. Never zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct TermId(pub(crate) u32);

impl TermId {
    pub(crate) const BITS: u32 = 24;

    pub(crate) fn from_random(random: u64) -> TermId {
        TermId(((random >> (u64::BITS - TermId::BITS)) as u32).max(1))
    }
}

/// How a leader started its term. It never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct TermStart {
    pub(crate) id: TermId,
    /// The last entry in the leader's log when it was elected.
    pub(crate) after: EntryId,
}

impl TermStart {
    /// The start of the term in which a cluster was created. A new cluster is at level 1, where lineages are
    /// not stored. So the id of this term is derived from the cluster's id.
    pub(crate) fn first_of(cluster: ClusterId) -> TermStart {
        TermStart { id: TermId::from_random(cluster.0 as u64), after: EntryId::default() }
    }
}

/// The starts of terms. Those that a server with a lower level led are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Terms(BTreeMap<Term, TermStart>);

impl Terms {
    #[inline]
    pub(crate) fn id_of(&self, term: Term) -> Option<TermId> {
        self.0.get(&term).map(|start| start.id)
    }

    pub(crate) fn begin_with(&self, start: TermStart) -> bool {
        self.0.values().next() == Some(&start)
    }

    /// Whether a log with these terms certainly has no entry of this term and leader. Terms before the first
    /// one may have been evicted.
    pub(crate) fn lack(&self, term: Term, id: TermId) -> bool {
        self.0.keys().next().is_none_or(|first| *first <= term) && self.id_of(term) != Some(id)
    }

    pub(crate) fn latest(&self) -> Option<Term> {
        self.0.keys().next_back().copied()
    }

    /// Adds a term, and evicts the oldest if there are too many.
    pub(crate) fn insert(&mut self, term: Term, start: TermStart) {
        self.0.insert(term, start);
        if self.0.len() > MAX_TERMS {
            self.0.pop_first();
        }
    }

    pub(crate) fn extend(&mut self, other: &Terms) {
        other.0.iter().for_each(|(term, start)| self.insert(*term, *start));
    }

    /// The terms of a log that ends in `last`. Leaves out those whose entries were all overwritten.
    pub(crate) fn leading_to(&self, last: Term) -> Terms {
        let mut terms = BTreeMap::new();
        let mut wanted = last;
        for (term, start) in self.0.iter().rev() {
            if *term == wanted {
                terms.insert(*term, *start);
                wanted = start.after.term;
            }
        }
        Terms(terms)
    }

    /// Whether a log with these terms can never contain the entry.
    pub(crate) fn exclude(&self, entry: EntryId) -> bool {
        self.0.iter().any(|(term, TermStart { after, .. })| {
            if entry.index <= after.index { entry.term > after.term } else { entry.term < *term }
        })
    }

    /// Whether the two name different leaders for a term.
    pub(crate) fn contradict(&self, other: &Terms) -> bool {
        self.0.iter().any(|(term, ours)| other.0.get(term).is_some_and(|theirs| theirs != ours))
    }
}

/// The history of one server's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Lineage {
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) terms: Terms,
    /// The last entry that the server knows to be committed.
    pub(crate) committed: EntryId,
}

impl Lineage {
    /// Whether each of the two servers has committed entries that the other can never get.
    pub(crate) fn has_forked_from(&self, other: &Lineage) -> bool {
        let ours = self.terms.leading_to(self.committed.term);
        let theirs = other.terms.leading_to(other.committed.term);
        ours.contradict(&theirs) || ours.exclude(other.committed) || theirs.exclude(self.committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LogIndex;

    fn entry(index: u64, term: u64) -> EntryId {
        EntryId { index: LogIndex(index), term: Term(term) }
    }

    /// The lineage of a log with one digit for each entry's term. Letters are the terms 1 to 9 under other
    /// leaders.
    fn lineage(log: &str, committed: usize) -> Lineage {
        let mut lineage = Lineage::default();
        let mut last = EntryId::default();
        for (position, sign) in log.bytes().enumerate() {
            let next = entry(last.index.0 + 1, u64::from(sign & 0xf));
            if next.term != last.term {
                lineage.terms.insert(next.term, TermStart { id: TermId(sign.into()), after: last });
            }
            if position < committed {
                lineage.committed = next;
            }
            last = next;
        }
        lineage
    }

    #[test]
    fn only_conflicting_committed_entries_are_a_fork() {
        for (one, other, is_fork, what) in [
            (("1122", 4), ("11", 2), false, "a lagging server"),
            (("1122", 4), ("", 0), false, "an empty log"),
            (("1122", 4), ("1111", 2), false, "a deposed leader"),
            (("1124", 4), ("1133", 2), false, "a later term that committed nothing"),
            (("1122", 3), ("1111", 3), true, "a leader without a committed entry"),
            (("1122", 3), ("11bb", 3), true, "two leaders of a term"),
            (("11223", 5), ("11bb4444", 8), true, "later terms on both sides"),
        ] {
            let (one, other) = (lineage(one.0, one.1), lineage(other.0, other.1));
            assert_eq!([one.has_forked_from(&other), other.has_forked_from(&one)], [is_fork; 2], "{what}");
        }
    }

    #[test]
    fn overwritten_terms_are_not_part_of_a_log() {
        let mut terms = lineage("1122", 0).terms;
        terms.extend(&lineage("1113", 0).terms);
        assert_eq!(terms.leading_to(Term(3)), lineage("1113", 0).terms);
        assert_eq!(terms.leading_to(Term(4)), Terms::default());
    }

    #[test]
    fn the_oldest_terms_are_forgotten() {
        let mut terms = Terms::default();
        for term in 0..=MAX_TERMS as u64 {
            terms.insert(Term(term + 1), TermStart { id: TermId(1), after: entry(term, term) });
        }
        assert_eq!((terms.id_of(Term(1)), terms.id_of(Term(2))), (None, Some(TermId(1))));
    }
}
