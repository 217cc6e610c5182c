//! Reads an object's data for the dashboard and the CLI. This is separate from queries, so that the program's
//! `query` never gets such a request, and a halted object can still be read.

use bytes::Bytes;
use raft_core::types::Time;
use tokio::sync::oneshot;

use super::RunningObject;
use super::concurrent_queries::{ConcurrentQueries, QueryResult};
use super::worker::MachineJob;

/// How many requests for one object run, or wait in the queue of its thread. They have permits of their own,
/// so that they never delay the program's queries.
const MAX_REQUESTS: usize = 4;

/// An object's function that reads its data. Clones share the limit.
#[derive(Clone)]
pub(crate) struct Inspector(ConcurrentQueries);

impl Inspector {
    /// `read_page` takes a request and returns a page, both in JSON.
    pub(super) fn new(read_page: impl Fn(&str) -> QueryResult + Send + Sync + 'static) -> Inspector {
        let query = move |request: &Bytes| read_page(&String::from_utf8_lossy(request));
        Inspector(ConcurrentQueries::new(query, MAX_REQUESTS))
    }

    /// Reads a page between two commands, or beside them if the object's queries are concurrent. `request` is
    /// called when the wait for a permit has ended. Returns `None` if there is no thread to run it.
    pub(crate) async fn run(
        &self,
        object: &RunningObject,
        request: impl FnOnce() -> Bytes,
    ) -> Option<QueryResult> {
        if object.concurrent_queries.is_some() {
            return self.0.run(request).await.ok();
        }
        let read = self.0.admit(request).await;
        let (respond, response) = oneshot::channel();
        let job = MachineJob::Run(Box::new(move |_| drop(respond.send(read()))));
        // Python objects have no timers, so they ignore the time.
        object.jobs.lock().as_ref()?.send((Time::ZERO, job)).ok()?;
        response.await.ok()
    }
}
