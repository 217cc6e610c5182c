//! The client for asyncio. Its calls run on one thread of the client, which passes their results to the event
//! loop.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{AbortHandle, Aborted, abortable};
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use raft_node::blocking::leases::{GOODBYE, Leases};
use raft_node::blocking::{Failure, FailureCode, watch_request};
use raft_node::changes_to_json;
use raft_node::client::{Client, ClientError};
use raft_node::threads;
use tokio::runtime::{Builder, Runtime};

use crate::blocking_calls::{Options, options};
use crate::cluster::named;
use crate::completion_queue::{CompletionQueue, ToPyResult};
use crate::connection::{ClientSettings, Connection};
use crate::errors::to_py_err;
use crate::leases::{self, KeptLease, LeaseGrant};
use crate::text::Text;
use crate::values::{from_item, loads, read, to_value};
use crate::watch::{AsyncWatcher, changes};

/// An in-flight call.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Task {
    abort: AbortHandle,
}

#[pymethods]
impl Task {
    /// Cancels the call. It has no result after this, unless it has already ended.
    fn cancel(&self) {
        self.abort.abort();
    }
}

/// Where the result of a call goes, and the future that waits for it.
type Completion = (Py<CompletionQueue>, Py<PyAny>);

/// A call that has not started.
type PendingCall = Pin<Box<dyn Future<Output = Result<(), Aborted>> + Send>>;

/// A batch starts at this size even if Python is still adding calls, so that the nodes can work meanwhile.
const MAX_BATCH_CALLS: usize = 64;

/// The client and its thread.
struct ClientRuntime {
    client: Client,
    leases: Leases,
    runtime: Runtime,
    waiting: Vec<PendingCall>,
}

impl ClientRuntime {
    fn new(ClientSettings { config, credentials }: ClientSettings) -> Result<ClientRuntime, Failure> {
        let client = Client::with_credentials(config, credentials)?;
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("raft-py-async").enable_all();
        let runtime = threads::start_runtime(&mut builder).map_err(|error| {
            Failure::new(FailureCode::System, format!("cannot start a thread for the call: {error}"))
        })?;
        Ok(ClientRuntime { client, leases: Leases::default(), runtime, waiting: Vec::new() })
    }

    /// Starts the calls that wait. They start on the client's thread, so that their requests leave together.
    fn start(&mut self) {
        let calls = std::mem::take(&mut self.waiting);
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
}

/// A client for asyncio.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct AsyncClient {
    running: Connection<ClientRuntime>,
    #[pyo3(get)]
    endpoints: Vec<String>,
}

impl AsyncClient {
    /// Uses the thread of this process. A forked child gets one of its own.
    fn here<T>(&self, py: Python<'_>, work: impl FnOnce(&mut ClientRuntime) -> T) -> PyResult<T> {
        self.running.with(work).map_err(|failure| to_py_err(py, failure))
    }

    /// Makes a call, which begins with the next `start`. `translate` converts its result to a Python object.
    fn begin<T, F>(
        &self,
        py: Python<'_>,
        options: Options,
        done: Completion,
        work: impl FnOnce(Client) -> F,
        translate: impl FnOnce(Python<'_>, T) -> PyResult<Py<PyAny>> + Send + 'static,
    ) -> PyResult<Task>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let mut client = self.here(py, |running| running.client.clone())?;
        if let Some(timeout) = options.timeout {
            client = client.with_timeout(timeout);
        }
        if let Some(consistency) = options.consistency {
            client = client.with_consistency(consistency);
        }
        let work = work(client);
        let (results, future) = done;
        let arrived = results.get().arrived();
        let (work, abort) = abortable(async move {
            let result = work.await.map_err(Failure::from);
            let translate: ToPyResult = Box::new(move |py: Python<'_>| match result {
                Ok(found) => translate(py, found),
                Err(failure) => Err(to_py_err(py, failure)),
            });
            if arrived.add((future, translate)) {
                // The other calls whose responses have arrived complete first.
                tokio::spawn(async move {
                    tokio::task::yield_now().await;
                    arrived.ring();
                });
            }
        });
        self.here(py, |running| {
            running.waiting.push(Box::pin(work));
            if running.waiting.len() >= MAX_BATCH_CALLS {
                running.start();
            }
        })?;
        Ok(Task { abort })
    }
}

#[pymethods]
impl AsyncClient {
    #[new]
    fn new(py: Python<'_>, settings: &ClientSettings) -> PyResult<AsyncClient> {
        let running =
            Connection::new(settings, ClientRuntime::new).map_err(|failure| to_py_err(py, failure))?;
        let endpoints = running.if_open(|running| running.client.endpoints().map(str::to_owned).collect());
        Ok(AsyncClient { running, endpoints: endpoints.unwrap_or_default() })
    }

    /// Starts the calls that were made since the last time.
    fn start(&self) {
        self.running.if_open(ClientRuntime::start);
    }

    /// Closes all connections and ends the thread. In-flight calls never complete.
    fn close(&self) {
        if let Some(ClientRuntime { client, leases, runtime, waiting }) = self.running.close() {
            drop((client, leases, waiting));
            runtime.shutdown_background();
        }
    }

    /// Starts the keep-alive of a lease granted in an event loop. Calls `lost` if it is lost while the
    /// program relies on it.
    fn keep(
        &self,
        py: Python<'_>,
        lease: LeaseGrant,
        lost: Py<PyAny>,
        event_loop: Py<PyAny>,
    ) -> PyResult<KeptLease> {
        let kept = KeptLease::new(lease, lost);
        let lease = Arc::clone(&kept.lease);
        self.here(py, |running| {
            let keep = running.leases.keep(Arc::clone(&lease), running.client.clone(), kept.over());
            running.runtime.spawn(async move {
                tokio::select! {
                    () = keep => {}
                    () = leases::abandoned(lease, event_loop) => {}
                }
            });
        })?;
        Ok(kept)
    }

    /// Revokes a lease in the background, once the cluster is available.
    fn revoke_later(&self, lease: u64) {
        self.running.if_open(|running| {
            running.runtime.spawn(running.leases.revoke(lease, running.client.clone()));
        });
    }

    /// Whether any keep-alive runs.
    #[getter]
    fn is_keeping(&self) -> bool {
        self.running.if_open(|running| running.leases.are_kept()).unwrap_or(false)
    }

    /// Revokes its leases. Waits for the cluster for a moment.
    fn end_leases(&self, py: Python<'_>, done: Completion) -> PyResult<Task> {
        let leases = self.here(py, |running| running.leases.clone())?;
        let work = |_| async move {
            leases.close(GOODBYE).await;
            Ok(())
        };
        self.begin(py, Options::default(), done, work, |py, ()| object(py, ()))
    }

    /// Waits until a lease's keep-alive stops.
    fn ended(&self, py: Python<'_>, done: Completion, kept: &KeptLease) -> PyResult<Task> {
        let lease = Arc::clone(&kept.lease);
        let work = |_| async move {
            lease.ended().await;
            Ok(())
        };
        self.begin(py, Options::default(), done, work, |py, ()| object(py, ()))
    }

    fn propose(
        &self,
        py: Python<'_>,
        done: Completion,
        command: &[u8],
        timeout: Option<f64>,
        on: Option<String>,
    ) -> PyResult<Task> {
        let command = Bytes::copy_from_slice(command);
        let work = |client: Client| async move { client.propose_on(on.as_deref(), command).await };
        self.begin(py, options(py, timeout, None)?, done, work, answer)
    }

    fn query(
        &self,
        py: Python<'_>,
        done: Completion,
        question: &[u8],
        consistency: Option<&str>,
        timeout: Option<f64>,
        on: Option<String>,
    ) -> PyResult<Task> {
        let question = Bytes::copy_from_slice(question);
        let work = |client: Client| async move { client.query_on(on.as_deref(), question).await };
        self.begin(py, options(py, timeout, consistency)?, done, work, answer)
    }

    #[pyo3(signature = (done, key, value, timeout=None))]
    fn set(
        &self,
        py: Python<'_>,
        done: Completion,
        key: Text<'_>,
        value: &Bound<'_, PyAny>,
        timeout: Option<f64>,
    ) -> PyResult<Task> {
        let key = String::from(key);
        let value = to_value(value)?;
        let options = options(py, timeout, None)?;
        let work = |client: Client| async move { client.set_value(&key, value).await };
        self.begin(py, options, done, work, |py, written| object(py, written.revision.0))
    }

    fn get(
        &self,
        py: Python<'_>,
        done: Completion,
        key: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Task> {
        let key = String::from(key);
        let asked = key.clone();
        let work = |client: Client| async move { client.get(&asked).await };
        self.begin(py, options(py, timeout, consistency)?, done, work, move |py, item| {
            object(py, item.map(|item| from_item(py, &key, &item)).transpose()?)
        })
    }

    fn delete(
        &self,
        py: Python<'_>,
        done: Completion,
        key: Text<'_>,
        timeout: Option<f64>,
    ) -> PyResult<Task> {
        let key = String::from(key);
        let work = |client: Client| async move { client.delete(&key).await };
        self.begin(py, options(py, timeout, None)?, done, work, |py, done| object(py, done.deleted))
    }

    fn keys(
        &self,
        py: Python<'_>,
        done: Completion,
        prefix: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Task> {
        let prefix = String::from(prefix);
        let work = |client: Client| async move { client.keys(&prefix).await };
        self.begin(py, options(py, timeout, consistency)?, done, work, |py, keys: Vec<String>| {
            object(py, keys)
        })
    }

    /// Sends a request of the HTTP API: its method, path and JSON.
    fn request(
        &self,
        py: Python<'_>,
        done: Completion,
        what: (String, Text<'_>, Text<'_>),
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Task> {
        let (method, path, json) = what;
        let path = String::from(path);
        let json = String::from(json);
        let work = |client: Client| async move { client.request(named(&method, &path, &json)).await };
        self.begin(py, options(py, timeout, consistency)?, done, work, |py, text: String| {
            Ok(read(py, &text, || "the response".to_owned())?.unbind())
        })
    }

    /// Begins to watch what a path of the HTTP API selects. The result is an `AsyncWatcher`.
    fn watch(&self, py: Python<'_>, done: Completion, path: &str, timeout: Option<f64>) -> PyResult<Task> {
        let request = watch_request(path).map_err(|failure| to_py_err(py, failure))?;
        let work = |client: Client| async move { client.watch(request).await };
        self.begin(py, options(py, timeout, None)?, done, work, |py, watcher| {
            object(py, AsyncWatcher::from(watcher))
        })
    }

    /// Waits for the changes of a watcher that follow the revision `after`, which Python has taken.
    fn next_changes(
        &self,
        py: Python<'_>,
        done: Completion,
        watcher: &AsyncWatcher,
        after: u64,
    ) -> PyResult<Task> {
        let watcher = Arc::clone(&watcher.watcher);
        let work = |_| async move { watcher.lock().await.next(after).await };
        self.begin(py, Options::default(), done, work, |py, found| {
            Ok(changes(py, &changes_to_json(&found))?.unbind())
        })
    }

    fn status(&self, py: Python<'_>, done: Completion, timeout: Option<f64>) -> PyResult<Task> {
        let work = |client: Client| async move { client.document("/api/status").await };
        self.begin(py, options(py, timeout, None)?, done, work, document)
    }

    fn explain(&self, py: Python<'_>, done: Completion, timeout: Option<f64>) -> PyResult<Task> {
        let work = |client: Client| async move { client.why_document().await };
        self.begin(py, options(py, timeout, None)?, done, work, document)
    }
}

impl Drop for AsyncClient {
    fn drop(&mut self) {
        self.close();
    }
}

fn object<'py>(py: Python<'py>, found: impl IntoPyObject<'py>) -> PyResult<Py<PyAny>> {
    found.into_py_any(py)
}

fn document(py: Python<'_>, text: String) -> PyResult<Py<PyAny>> {
    Ok(loads(py, &text)?.unbind())
}

fn answer(py: Python<'_>, answer: Bytes) -> PyResult<Py<PyAny>> {
    object(py, &answer[..])
}
