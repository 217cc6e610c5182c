//! Orders a peer's configuration against this server's, knowing only its log index.

use super::Consensus;
use crate::types::LogIndex;

/// How a peer's configuration relates to this server's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigurationOrder {
    /// It precedes this server's.
    Older,
    /// It is this server's, which is committed.
    Same,
    /// It may have replaced this server's. While that is not committed, a leader may have overwritten it with
    /// one at any index after the commit index, even a lower one.
    MaybeNewer,
}

impl Consensus {
    /// The order of a peer's configuration at the log index `theirs`.
    pub(super) fn configuration_order(&self, theirs: LogIndex) -> ConfigurationOrder {
        let ours = self.configurations.index();
        if theirs > ours.min(self.commit_index) {
            ConfigurationOrder::MaybeNewer
        } else if theirs == ours {
            ConfigurationOrder::Same
        } else {
            ConfigurationOrder::Older
        }
    }
}
