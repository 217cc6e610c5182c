//! A state machine that records its own history.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raft_core::state_machine::{Committed, RestoreError, StateMachine};
use raft_core::types::LogIndex;

/// An applied command and its log index.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Applied {
    pub(crate) index: LogIndex,
    pub(crate) command: Bytes,
}

/// The applied commands in order, and those of the snapshots in progress.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct State {
    pub(crate) applied: Vec<Applied>,
    frozen: Vec<Applied>,
    restoring: Vec<Applied>,
}

/// The state, shared with the replica that changes it.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<State>>);

impl History {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Copies the history, so that a step can continue it separately.
    pub(crate) fn fork(&self) -> History {
        History(Arc::new(Mutex::new(self.state().clone())))
    }
}

/// The response to each query is the log index of the last command applied. A snapshot has one piece for each
/// command.
impl StateMachine for History {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        self.state()
            .applied
            .extend(batch.iter().map(|c| Applied { index: c.index, command: c.command.clone() }));
        batch.iter().map(|c| c.command.clone()).collect()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        let last = self.state().applied.last().map_or(0, |last| last.index.0);
        Bytes::copy_from_slice(&last.to_le_bytes())
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        let mut state = self.state();
        state.frozen = state.applied.iter().rev().cloned().collect();
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        let Applied { index, command } = self.state().frozen.pop()?;
        Some([&index.0.to_be_bytes()[..], &command].concat().into())
    }

    fn thaw(&mut self) {
        self.state().frozen.clear();
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        let (index, command) = piece.split_first_chunk().ok_or_else(|| RestoreError::new("a short piece"))?;
        let index = LogIndex(u64::from_be_bytes(*index));
        self.state().restoring.push(Applied { index, command: Bytes::copy_from_slice(command) });
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        let mut state = self.state();
        state.applied = std::mem::take(&mut state.restoring);
        Ok(())
    }

    fn abandon_restore(&mut self) {
        self.state().restoring.clear();
    }
}

/// Decodes the response to a query.
pub(crate) fn last_seen(answer: &Bytes) -> LogIndex {
    LogIndex(u64::from_le_bytes(answer.as_ref().try_into().expect("eight bytes")))
}
