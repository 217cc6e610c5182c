//! Tracks which configuration is in effect: the latest one in the log, committed or not (paper §6). When
//! entries are removed from the log, the latest remaining configuration is in effect again.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Configuration;
use crate::entry::{Entry, Payload};
use crate::types::LogIndex;

/// The configurations in the log, and the last one before the log begins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConfigurationHistory {
    /// The last configuration before the log begins, or the one that the server was started with (index 0).
    base: (LogIndex, Configuration),
    /// The configurations in the log, in log order.
    in_log: Vec<(LogIndex, Configuration)>,
}

/// The configuration in an entry, if the entry has one.
pub(crate) fn configuration_in(entry: &Entry) -> Option<&Configuration> {
    match &entry.payload {
        Payload::Genesis(genesis) => Some(&genesis.configuration),
        Payload::Configuration(configuration) => Some(configuration),
        _ => None,
    }
}

impl ConfigurationHistory {
    /// The history of an empty log.
    pub(crate) fn new(start: Configuration) -> ConfigurationHistory {
        ConfigurationHistory { base: (LogIndex::ZERO, start), in_log: Vec::new() }
    }

    /// Adopts the configuration from a snapshot that ends at `snapshot`. The configuration's own log index is
    /// `index`. It replaces the log's configurations up to there, because the snapshot holds only committed
    /// entries.
    pub(crate) fn restore(&mut self, snapshot: LogIndex, index: LogIndex, configuration: Configuration) {
        self.in_log.retain(|(at, _)| *at > snapshot);
        self.base = (index, configuration);
    }

    /// Notes the configuration in an appended entry.
    pub(crate) fn note(&mut self, entry: &Entry) {
        if let Some(configuration) = configuration_in(entry) {
            assert!(entry.index > self.index(), "configurations come in the order of the log");
            self.in_log.push((entry.index, configuration.clone()));
        }
    }

    /// Removes the configurations at and after `from`, because the log was truncated there.
    pub(crate) fn truncate(&mut self, from: LogIndex) {
        self.in_log.retain(|(index, _)| *index < from);
    }

    /// Keeps only the last configuration up to `up_to`, because the log was compacted to there.
    pub(crate) fn compact(&mut self, up_to: LogIndex) {
        let gone = self.in_log.iter().take_while(|(index, _)| *index <= up_to).count();
        if let Some(last) = self.in_log.drain(..gone).next_back() {
            self.base = last;
        }
    }

    /// All configurations, the oldest first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Configuration> {
        [&self.base].into_iter().chain(&self.in_log).map(|(_, configuration)| configuration)
    }

    /// The same, without the one that the server was started with.
    pub(crate) fn all_from_log(&self) -> impl Iterator<Item = &Configuration> {
        self.all().skip(usize::from(self.base.0 == LogIndex::ZERO))
    }

    /// The configuration in effect.
    pub(crate) fn current(&self) -> &Configuration {
        &self.in_log.last().unwrap_or(&self.base).1
    }

    /// Its log index; 0 while the log has had none.
    pub(crate) fn index(&self) -> LogIndex {
        self.in_log.last().unwrap_or(&self.base).0
    }

    /// The latest configuration at or before `index`, with its own log index.
    pub(crate) fn at(&self, index: LogIndex) -> (LogIndex, &Configuration) {
        let (at, configuration) = self.in_log.iter().rev().find(|(at, _)| *at <= index).unwrap_or(&self.base);
        (*at, configuration)
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::format;

    use super::*;
    use crate::types::{NodeId, Term};

    fn of(n: usize) -> Configuration {
        Configuration::new((0..n).map(|i| NodeId::new(&format!("n{i}")).unwrap()))
    }

    fn history(indexes: &[u64]) -> ConfigurationHistory {
        let mut history = ConfigurationHistory::new(of(1));
        for index in indexes {
            let payload = Payload::Configuration(Box::new(of(usize::try_from(*index).unwrap())));
            history.note(&Entry { index: LogIndex(*index), term: Term(1), payload });
        }
        history
    }

    fn voters(configuration: &Configuration) -> usize {
        configuration.voter_count()
    }

    #[test]
    fn the_latest_configuration_in_the_log_applies() {
        let history = history(&[3, 7]);
        assert_eq!((history.index(), voters(history.current())), (LogIndex(7), 7));
        for (index, at, count) in [(2, 0, 1), (3, 3, 3), (6, 3, 3), (7, 7, 7), (99, 7, 7)] {
            let (found, configuration) = history.at(LogIndex(index));
            assert_eq!((found, voters(configuration)), (LogIndex(at), count), "at {index}");
        }
    }

    #[test]
    fn truncation_restores_the_previous_configuration() {
        let mut history = history(&[3, 7]);
        history.truncate(LogIndex(8));
        assert_eq!(history.index(), LogIndex(7));
        history.truncate(LogIndex(7));
        assert_eq!((history.index(), voters(history.current())), (LogIndex(3), 3));
        history.truncate(LogIndex(1));
        assert_eq!((history.index(), voters(history.current())), (LogIndex::ZERO, 1));
    }

    #[test]
    fn a_snapshots_configuration_replaces_those_before_its_index() {
        let mut history = history(&[3, 7]);
        history.restore(LogIndex(5), LogIndex(4), of(4));
        assert_eq!((history.at(LogIndex(6)).0, voters(history.at(LogIndex(6)).1)), (LogIndex(4), 4));
        assert_eq!((history.index(), voters(history.current())), (LogIndex(7), 7));
        // The log's own entry at the snapshot's last index may never have been committed.
        history.restore(LogIndex(7), LogIndex(7), of(1));
        assert_eq!((history.index(), voters(history.current())), (LogIndex(7), 1));
        history.restore(LogIndex(9), LogIndex(8), of(2));
        assert_eq!((history.index(), voters(history.current())), (LogIndex(8), 2));
    }

    #[test]
    fn the_last_compacted_configuration_is_kept_as_the_base() {
        let mut history = history(&[3, 5, 7]);
        history.compact(LogIndex(2));
        assert_eq!(history.at(LogIndex(2)).0, LogIndex::ZERO);
        history.compact(LogIndex(6));
        assert_eq!((history.at(LogIndex(6)).0, history.index()), (LogIndex(5), LogIndex(7)));
        assert_eq!((history.base.0, history.in_log.len()), (LogIndex(5), 1), "those before are let go of");
        history.truncate(LogIndex(7));
        assert_eq!((history.index(), voters(history.current())), (LogIndex(5), 5));
    }
}
