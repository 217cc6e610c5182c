//! A state machine that records its own history.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::LogIndex;

/// An applied command and its log index.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Applied {
    pub(crate) index: LogIndex,
    pub(crate) command: Bytes,
}

/// The applied commands in order. The replica that applies them shares this list.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<Vec<Applied>>>);

impl History {
    pub(crate) fn applied(&self) -> Vec<Applied> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Copies the history, so that a step can continue it separately.
    pub(crate) fn fork(applied: &[Applied]) -> History {
        History(Arc::new(Mutex::new(applied.to_vec())))
    }
}

/// The answer to each query is the log index of the last command applied.
impl StateMachine for History {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let mut applied = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        applied.extend(batch.iter().map(|c| Applied { index: c.index, command: c.command.clone() }));
        batch.iter().map(|c| c.command.clone()).collect()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        let applied = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last = applied.last().map_or(0, |last| last.index.0);
        Bytes::copy_from_slice(&last.to_le_bytes())
    }
}

/// Decodes the answer to a query.
pub(crate) fn last_seen(answer: &Bytes) -> LogIndex {
    LogIndex(u64::from_le_bytes(answer.as_ref().try_into().expect("eight bytes")))
}
