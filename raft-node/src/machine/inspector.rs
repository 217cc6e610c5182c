//! Reads an object's data for the dashboard and the CLI. This is separate from queries, so that the program's
//! `query` never gets such a request, and a halted object can still be read.

use std::sync::Arc;

use bytes::Bytes;
use raft_core::types::Time;
use tokio::sync::{Semaphore, oneshot};

use super::RunningObject;
use super::worker::MachineJob;
use crate::system::threads;

/// How many requests for one object run, or wait in the queue of its thread.
const MAX_REQUESTS: usize = 4;

/// Takes a request and returns a page, both in JSON.
type ReadPage = dyn Fn(&str) -> Result<Bytes, String> + Send + Sync;

/// An object's function that reads its data. Clones share the limit.
#[derive(Clone)]
pub(crate) struct Inspector {
    read_page: Arc<ReadPage>,
    permits: Arc<Semaphore>,
}

impl Inspector {
    pub(super) fn new(read_page: Arc<ReadPage>) -> Inspector {
        Inspector { read_page, permits: Arc::new(Semaphore::new(MAX_REQUESTS)) }
    }

    /// Reads a page between two commands, or beside them if the object's queries are concurrent. `request` is
    /// called when the wait for a permit has ended. Returns `None` if there is no thread to run it.
    pub(crate) async fn run(
        &self,
        object: &RunningObject,
        request: impl FnOnce() -> String,
    ) -> Option<Result<Bytes, String>> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let (read_page, request) = (Arc::clone(&self.read_page), request());
        let read = move || {
            let _permit = permit;
            read_page(&request)
        };
        if object.concurrent_queries.is_some() {
            return threads::unblocked(move || Ok(read())).await.ok();
        }
        let (respond, response) = oneshot::channel();
        let job = MachineJob::Run(Box::new(move |_| drop(respond.send(read()))));
        // Python objects have no timers, so they ignore the time.
        object.jobs.lock().as_ref()?.send((Time::ZERO, job)).ok()?;
        response.await.ok()
    }
}
