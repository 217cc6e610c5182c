//! Log Matching: if two logs contain an entry with the same index and term, then the logs are identical in
//! all entries up through the given index (paper §5.3).

use std::collections::BTreeMap;

use raft_core::consensus::EntryLog;
use raft_core::entry::Entry;
use raft_core::log::Recovered;
use raft_core::types::{LogIndex, Term};

use super::ServerView;
use super::leader_completeness::LeaderCompleteness;

/// Every entry ever seen, with the term of the entry before it. If that term is the same in all logs, then
/// by induction all earlier entries are the same too.
pub(crate) struct LogMatching {
    entries: BTreeMap<(LogIndex, Term), (Term, Entry)>,
    /// The terms in each server's log, from index 1. They include entries that a snapshot has replaced.
    terms: Vec<Vec<Term>>,
}

impl LogMatching {
    pub(crate) fn new(servers: usize) -> LogMatching {
        LogMatching { entries: BTreeMap::new(), terms: vec![Vec::new(); servers] }
    }

    /// Records the log that a server found on its disk. A snapshot covers the entries before it.
    pub(crate) fn on_start(&mut self, at: usize, found: Option<&Recovered>, committed: &LeaderCompleteness) {
        let before = std::mem::take(&mut self.terms[at]);
        let Some(found) = found else { return };
        self.terms[at] = committed.terms(found.base.index);
        self.terms[at].extend(found.entries.iter().map(|entry| entry.term));
        // A server that is the only voter leads a term before the term is durable. After a crash, it may
        // lead the same term again. No other server has the entries that it lost, and no client was told
        // about them.
        for (index, term) in (1..).zip(before).skip(self.terms[at].len()) {
            if term > found.hard_state.term {
                self.entries.remove(&(LogIndex(index), term));
            }
        }
    }

    /// Checks a server's log. Returns the index up to which it has not changed.
    pub(crate) fn check(
        &mut self,
        server: &ServerView<'_>,
        log: &EntryLog,
        committed: &LeaderCompleteness,
    ) -> LogIndex {
        let at = server.at;
        let id = server.id;
        let known = &mut self.terms[at];
        let base = log.first_index().prev();
        let mut same = known.len().min(usize::try_from(log.last_index().0).expect("fits"));
        let before = usize::try_from(base.0).expect("fits");
        while same > 0 && same >= before && log.term_at(LogIndex(same as u64)) != Some(known[same - 1]) {
            same -= 1;
        }
        known.truncate(same);
        if same < before {
            // A snapshot has replaced the entries that differ, up to its last index.
            let replaced = std::mem::replace(known, committed.terms(base));
            assert_eq!(known.len(), before, "Log Matching: {id} has a snapshot of what is not committed");
            same = replaced.iter().zip(known.iter()).take_while(|(was, is)| was == is).count();
        }
        let kept = LogIndex(same as u64);
        let checked = LogIndex(known.len() as u64);
        if checked < log.last_index() {
            for entry in log.range(checked.next()..=log.last_index()) {
                let before = known.last().copied().unwrap_or_default();
                assert!(before <= entry.term, "Log Matching: terms fall at entry {} of {id}", entry.index);
                known.push(entry.term);
                let (term_before, first) =
                    self.entries.entry((entry.index, entry.term)).or_insert_with(|| (before, entry.clone()));
                assert_eq!(
                    *term_before, before,
                    "Log Matching: {id} has another entry before {}",
                    entry.index
                );
                let is_same = server.has_expected_entry(entry, first);
                assert!(is_same, "Log Matching: {id} has another entry {} of its term", entry.index);
            }
        }
        kept
    }

    /// Returns the entry that a log has had with this index and term.
    pub(crate) fn entry(&self, index: LogIndex, term: Term) -> Option<&Entry> {
        self.entries.get(&(index, term)).map(|(_, entry)| entry)
    }

    /// Returns the terms of a server's entries up to an index, as of its last step.
    pub(crate) fn terms_to(&self, at: usize, index: LogIndex) -> &[Term] {
        let terms = &self.terms[at];
        &terms[..terms.len().min(usize::try_from(index.0).expect("fits"))]
    }

    /// Records that a server has the log from an earlier copy of its disk.
    pub(crate) fn on_rollback(&mut self, at: usize, terms: Vec<Term>) {
        self.terms[at] = terms;
    }

    /// Returns the term of a server's entry, as of its last step.
    pub(crate) fn term_at(&self, at: usize, index: LogIndex) -> Option<Term> {
        self.terms[at].get(usize::try_from(index.0).ok()?.checked_sub(1)?).copied()
    }
}
