//! The thread of a node or client that runs its awaited calls and monitors its leases. Python's own threads
//! do not always run: gevent and eventlet replace them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use raft_common::system::threads;
use raft_fork::sync::Mutex;
use raft_node::blocking::{Failure, FailureCode};
use raft_node::store::Store;
use tokio::runtime::{Builder, Runtime};

use crate::blocking_calls::closed;

/// A batch starts at this size even if Python is still adding calls, so that the nodes can work meanwhile.
const MAX_BATCH_CALLS: usize = 64;

/// The first use starts the thread. Dropping this ends it.
pub(crate) struct Background {
    connect: Box<dyn Fn() -> Result<Store, Failure> + Send + Sync>,
    state: Mutex<State>,
}

enum State {
    NotStarted,
    Running(Running),
    Closed,
}

pub(crate) struct Running {
    pub(crate) store: Store,
    runtime: Runtime,
    batch: Vec<BoxFuture<'static, ()>>,
    /// Keeps a second close from ending the thread during the revocations of the first.
    closing: Arc<tokio::sync::Mutex<()>>,
}

impl Running {
    /// Adds a call to the batch.
    pub(crate) fn enqueue(&mut self, call: BoxFuture<'static, ()>) {
        self.batch.push(call);
        if self.batch.len() >= MAX_BATCH_CALLS {
            self.start_batch();
        }
    }

    /// The calls start on this thread, so that their requests leave together.
    pub(crate) fn start_batch(&mut self) {
        let calls = std::mem::take(&mut self.batch);
        if !calls.is_empty() {
            self.runtime.spawn(async move {
                for call in calls {
                    tokio::spawn(call);
                }
                // What is spawned last runs first. The calls keep their order.
                tokio::spawn(async {});
            });
        }
    }

    /// Runs `work` at once and to its end, even if the caller stops waiting for the result.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Failure>> {
        let task = self.runtime.spawn(work);
        Box::pin(async move { task.await.map_err(|_| closed("the node or client"))? })
    }

    /// Revokes all leases, and accepts no new ones. Waits for the cluster for `limit` at most.
    pub(crate) fn close_leases(&self, limit: Duration) -> BoxFuture<'static, Result<(), Failure>> {
        let revoke = self.store.close_leases(limit);
        let closing = Arc::clone(&self.closing);
        self.spawn(async move {
            let _earlier_calls_have_ended = closing.lock().await;
            revoke.await;
            Ok(())
        })
    }

    /// Calls a function that needs a current runtime.
    pub(crate) fn enter<R>(&self, work: impl FnOnce() -> R) -> R {
        let _inside = self.runtime.enter();
        work()
    }
}

impl Background {
    pub(crate) fn new(connect: impl Fn() -> Result<Store, Failure> + Send + Sync + 'static) -> Background {
        Background { connect: Box::new(connect), state: Mutex::new(State::NotStarted) }
    }

    /// `work` must not run Python, and so maybe another thread that wants the lock.
    pub(crate) fn with<R>(&self, work: impl FnOnce(&mut Running) -> R) -> Result<R, Failure> {
        let mut state = self.state.lock();
        if matches!(*state, State::NotStarted) {
            *state = State::Running(self.start()?);
        }
        match &mut *state {
            State::Running(running) => Ok(work(running)),
            _ => Err(closed("the node or client")),
        }
    }

    /// As [`Background::with`], but does nothing unless the thread runs.
    pub(crate) fn if_running<R>(&self, work: impl FnOnce(&mut Running) -> R) -> Option<R> {
        match &mut *self.state.lock() {
            State::Running(running) => Some(work(running)),
            _ => None,
        }
    }

    fn start(&self) -> Result<Running, Failure> {
        let store = (self.connect)()?;
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("raft-py-async").enable_all();
        let runtime = threads::start_runtime(&mut builder).map_err(|error| {
            Failure::new(FailureCode::System, format!("cannot start a thread for the call: {error}"))
        })?;
        Ok(Running { store, runtime, batch: Vec::new(), closing: Arc::default() })
    }

    /// Ends the thread. The calls in flight never complete.
    pub(crate) fn close(&self) {
        let state = std::mem::replace(&mut *self.state.lock(), State::Closed);
        if let State::Running(running) = state {
            running.runtime.shutdown_background();
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.close();
    }
}
