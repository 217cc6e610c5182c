//! Locks and elections.

use crate::blocking::{Call, Client, Failure, Leader, Lock, LockOptions, Value};
use crate::lock::holder::lock_value;

/// Superseded by [`BlockingStore`](crate::blocking::BlockingStore).
/// [Locks and elections](crate::lock), through a node or a client.
#[doc(hidden)]
pub trait Locks {
    /// As the async [`Client::lock`](crate::client::Client::lock). The wait ends at the timeout of `options`
    /// or of `call`, whichever is shorter. By default it has none.
    ///
    /// # Errors
    /// As for the async client; also see [`Call::interrupted`].
    fn lock(&self, name: &str, options: LockOptions, call: Call<'_>) -> Result<Lock, Failure> {
        self.campaign(name, lock_value(), options, call)
    }

    /// Waits to become the leader of an election. Others read `value` with [`Locks::election_leader`].
    ///
    /// # Errors
    /// As [`Locks::lock`].
    fn campaign(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        call: Call<'_>,
    ) -> Result<Lock, Failure>;

    /// Returns the leader of an election or the holder of a lock, if there is one. The read is linearizable.
    ///
    /// # Errors
    /// See [`FailureCode`](crate::FailureCode).
    fn election_leader(&self, name: &str, call: Call<'_>) -> Result<Option<Leader>, Failure>;
}

impl Locks for Client {
    fn campaign(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        call: Call<'_>,
    ) -> Result<Lock, Failure> {
        self.store().campaign_with(name, value, options.fail_fast(), call)
    }

    fn election_leader(&self, name: &str, call: Call<'_>) -> Result<Option<Leader>, Failure> {
        self.store().call(call, async |store| store.election_leader(name).await)
    }
}
