//! Leader Completeness: if a log entry is committed in a given term, then that entry will be present in the
//! logs of the leaders for all higher-numbered terms (paper §5.4).

use raft_core::consensus::{Configuration, Consensus};
use raft_core::entry::{Entry, Payload};
use raft_core::types::{LogIndex, NodeId, Term};

use super::ServerView;
use super::log_matching::LogMatching;

pub(crate) struct LeaderCompleteness {
    /// The committed entries from index 1 on. Each has the lowest term in which a server knew that it was
    /// committed.
    committed: Vec<(Entry, Term)>,
    noted: Vec<LogIndex>,
}

impl LeaderCompleteness {
    pub(crate) fn new(servers: usize) -> LeaderCompleteness {
        LeaderCompleteness { committed: Vec::new(), noted: vec![LogIndex::ZERO; servers] }
    }

    /// Records the entries that a server considers committed, and checks that all servers agree on them.
    pub(crate) fn note_committed(
        &mut self,
        server: &ServerView<'_>,
        consensus: &Consensus,
        seen: &LogMatching,
    ) {
        let at = server.at;
        let id = server.id;
        let term = consensus.term();
        let commit_index = consensus.commit_index();
        let noted = &mut self.noted[at];
        let from = if commit_index < *noted { LogIndex(1) } else { noted.next() };
        *noted = commit_index;
        if from > commit_index {
            return;
        }
        let base = consensus.log().first_index().prev();
        assert!(base.0 <= self.committed.len() as u64, "Commit: {id} begins after what is not committed");
        assert!(commit_index <= consensus.log().last_index(), "Commit: {id} commits beyond its log");
        // A leader whose store waits for an object can evict an entry in the step that commits it.
        let log = consensus.log();
        for index in self.committed.len() as u64 + 1..=log.cold().min(commit_index).0 {
            let index = LogIndex(index);
            let entry = log.term_at(index).and_then(|term| seen.entry(index, term));
            let entry = entry.unwrap_or_else(|| panic!("Commit: {id} commits {index}, which no log had"));
            self.committed.push((entry.clone(), term));
        }
        for entry in log.range(from..=commit_index) {
            let at = usize::try_from(entry.index.0).expect("fits") - 1;
            match self.committed.get_mut(at) {
                None => self.committed.push((entry.clone(), term)),
                Some((known, since)) => {
                    let is_same = server.has_expected_entry(entry, known);
                    assert!(is_same, "State Machine Safety: {id} takes another entry for committed");
                    *since = term.min(*since);
                }
            }
        }
    }

    pub(crate) fn check_new_leader(&self, id: &NodeId, consensus: &Consensus) {
        // A snapshot covers the entries before the log.
        let before = usize::try_from(consensus.log().first_index().prev().0).expect("fits");
        for (entry, since) in self.committed.iter().skip(before) {
            let has = consensus.log().term_at(entry.index) == Some(entry.term);
            assert!(
                has || *since >= consensus.term(),
                "Leader Completeness: {id} leads term {} without entry {}/{}, committed in term {since}",
                consensus.term(),
                entry.index,
                entry.term
            );
        }
    }

    pub(crate) fn committed_at(&self, index: LogIndex) -> Option<&Entry> {
        let at = usize::try_from(index.0).ok()?.checked_sub(1)?;
        self.committed.get(at).map(|(entry, _)| entry)
    }

    pub(crate) fn committed(&self) -> &[(Entry, Term)] {
        &self.committed
    }

    /// Returns the latest configuration up to this index, with its own log index.
    pub(crate) fn configuration_at(&self, index: LogIndex) -> Option<(LogIndex, &Configuration)> {
        let entries = self.committed.iter().take(usize::try_from(index.0).ok()?).rev();
        let mut brought = entries.filter_map(|(entry, _)| Some((entry.index, configuration_in(entry)?)));
        brought.next()
    }

    /// Returns the terms of the committed entries from index 1 to `up_to`.
    pub(crate) fn terms(&self, up_to: LogIndex) -> Vec<Term> {
        let count = usize::try_from(up_to.0).expect("fits");
        self.committed.iter().take(count).map(|(entry, _)| entry.term).collect()
    }
}

/// The configuration that an entry contains.
pub(crate) fn configuration_in(entry: &Entry) -> Option<&Configuration> {
    match &entry.payload {
        Payload::Genesis(genesis) => Some(&genesis.configuration),
        Payload::Configuration(configuration) => Some(configuration),
        _ => None,
    }
}
