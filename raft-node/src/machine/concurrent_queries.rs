//! Runs queries beside an object's commands, if the object can read a consistent state from any thread.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use raft_common::system::threads;

/// How many of the program's queries of one object run at once.
pub(super) const MAX_QUERIES: usize = 8;

/// The result of a query, or why this replica cannot be read.
pub(super) type QueryResult = Result<Bytes, String>;

type Query = dyn Fn(&Bytes) -> QueryResult + Send + Sync;

/// An object's thread-safe query function, with a limit on its concurrent calls. Clones share the limit.
#[derive(Clone)]
pub(crate) struct ConcurrentQueries {
    query: Arc<Query>,
    permits: Arc<Semaphore>,
}

impl ConcurrentQueries {
    pub(super) fn new(query: impl Fn(&Bytes) -> QueryResult + Send + Sync + 'static, limit: usize) -> Self {
        ConcurrentQueries { query: Arc::new(query), permits: Arc::new(Semaphore::new(limit)) }
    }

    /// Waits for a permit, then builds the request. Returns the call, which holds the permit until it ends.
    pub(super) async fn admit(
        &self,
        request: impl FnOnce() -> Bytes,
    ) -> Box<dyn FnOnce() -> QueryResult + Send> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let query = Arc::clone(&self.query);
        let request = request();
        Box::new(move || {
            let _permit = permit;
            query(&request)
        })
    }

    /// Runs a query on a thread of its own. If its caller gives up, it still runs to its end.
    ///
    /// # Errors
    /// If the thread cannot start, or panics.
    pub(crate) async fn run(&self, request: impl FnOnce() -> Bytes) -> io::Result<QueryResult> {
        let call = self.admit(request).await;
        threads::unblocked(move || Ok(call())).await
    }
}
