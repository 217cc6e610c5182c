//! Runs queries beside an object's commands, if the object can read a consistent state from any thread.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::system::threads;

/// How many queries of one object run at once, each on a thread of its own.
const MAX_THREADS: usize = 8;

type Query = dyn Fn(&Bytes) -> Result<Bytes, String> + Send + Sync;

/// An object's thread-safe query function. Clones share the limit.
#[derive(Clone)]
pub(crate) struct ConcurrentQueries {
    query: Arc<Query>,
    permits: Arc<Semaphore>,
}

impl ConcurrentQueries {
    pub(super) fn new(query: Arc<Query>) -> ConcurrentQueries {
        ConcurrentQueries { query, permits: Arc::new(Semaphore::new(MAX_THREADS)) }
    }

    /// Returns the answer, or why this replica cannot be read. A query whose caller gives up still runs to
    /// its end.
    pub(crate) async fn run(&self, request: Bytes) -> Result<Bytes, String> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let query = Arc::clone(&self.query);
        let result = threads::unblocked(move || {
            let _permit = permit;
            Ok(query(&request))
        });
        result.await.unwrap_or_else(|error| Err(error.to_string()))
    }
}
