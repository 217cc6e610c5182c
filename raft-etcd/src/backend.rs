//! The interface through which the calls use the node.

use raft_core::kv::{Answer, Changes, Command, Keys, LockWaiters, Request, Response};
use raft_core::replica::Consistency;
use raft_core::types::{Level, LogIndex};

use crate::error::Error;
use crate::header::MemberIdentity;

/// etcd's default for [`Backend::max_txn_ops`].
pub const DEFAULT_MAX_TXN_OPS: usize = 128;

/// One member of a cluster, used in the name of one caller. It checks the caller's rights and the sizes.
///
/// The calls wait for nothing but these futures. So they need no runtime: the simulator polls them by hand.
pub trait Backend: Sync {
    /// The maximum number of keys that one query lists. The replica does nothing else while it lists them.
    const PART: u32 = 1024;

    /// Returns the member's ids and its term.
    fn origin(&self) -> MemberIdentity;

    /// Returns the cluster's level. It may be out of date.
    fn level(&self) -> Level;

    /// Returns the maximum number of a transaction's conditions, and of the operations in each branch. Nested
    /// transactions get what is left.
    fn max_txn_ops(&self) -> usize {
        DEFAULT_MAX_TXN_OPS
    }

    /// Returns the maximum memory for the keys that a transaction returns, apart from its largest range.
    fn max_txn_range_bytes(&self) -> usize {
        usize::MAX
    }

    /// Returns 64 random bits.
    fn random(&self) -> u64;

    /// Runs a short function on what the member's calls share about the queues of locks.
    fn with_lock_waiters<T>(&self, access: impl FnOnce(&mut LockWaiters) -> T) -> T;

    /// Commits a command. Returns its response and its log index.
    fn commit(&self, command: Command) -> impl Future<Output = Result<(Answer, LogIndex), Error>> + Send;

    /// Executes a request: a read as a query with this consistency, any other as a command. Fails with
    /// [`Error::NOT_CAPABLE`] if the cluster's level is too low for it.
    fn execute(
        &self,
        request: Request,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Response, Error>> + Send;

    /// Runs a long computation, on another thread if the caller's thread also runs the replica.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Error>> + Send {
        std::future::ready(Ok(work()))
    }

    /// Waits for the first change of these keys after a revision. Fails with [`Error::COMPACTED`] if the
    /// member no longer has that revision, and with [`Error::CANCELED`] once the caller has gone.
    fn next_change(&self, keys: Keys, after: LogIndex)
    -> impl Future<Output = Result<Changes, Error>> + Send;
}
