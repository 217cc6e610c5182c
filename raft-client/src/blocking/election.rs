//! Observes an election from a blocking program.

use std::time::Duration;

use super::{BlockingStore, Call, Failure, Leader};
use crate::lock::next_leader;

impl BlockingStore {
    /// Waits until the leader of an election, or its value, differs from `known`, and returns it. `None`
    /// stands for no leader. Pass each result to the next call. If nothing has changed at the call's timeout,
    /// the result equals `known`. By default there is no timeout.
    ///
    /// # Errors
    /// As [`BlockingStore::election_leader`]; also see [`Call::interrupted`].
    pub fn observe_election(
        &self,
        name: &str,
        known: Option<&Leader>,
        call: Call<'_>,
    ) -> Result<Option<Leader>, Failure> {
        let limit = call.timeout.unwrap_or(Duration::MAX);
        self.call(Call { timeout: None, ..call }, async |store| next_leader(&store, name, known, limit).await)
    }
}
