//! The blocking calls that nodes and clients have in common.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use pyo3::prelude::*;
use raft_node::blocking::{BlockingStore, Failure, Request, Requests};
use raft_node::store::Store;

use crate::blocking_calls::{blocking, blocking_while, options, while_wanted};
use crate::errors::to_py_err;
use crate::text::Text;
use crate::values::{from_item, loads, read, to_value};
use crate::watch::{Watcher, watch};

type ClusterHandle = Result<BlockingStore, Failure>;

/// The base class of `Node` and `Client`.
#[pyclass(frozen, subclass, module = "raft_py._native")]
pub(crate) struct Cluster {
    /// Returns the store of the node, or of the client of this process.
    reach: Box<dyn Fn() -> ClusterHandle + Send + Sync>,
    /// Ends the watches of a client, which have connections of their own.
    pub(crate) is_closed: Arc<AtomicBool>,
}

impl Cluster {
    pub(crate) fn base(
        reach: impl Fn() -> ClusterHandle + Send + Sync + 'static,
    ) -> PyClassInitializer<Cluster> {
        Cluster { reach: Box::new(reach), is_closed: Arc::default() }.into()
    }

    fn open(&self, py: Python<'_>) -> PyResult<BlockingStore> {
        (self.reach)().map_err(|failure| to_py_err(py, failure))
    }

    /// Makes a call without the GIL.
    fn call<T: Send>(
        &self,
        py: Python<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
        work: impl Send + AsyncFnOnce(Store) -> Result<T, Failure>,
    ) -> PyResult<T> {
        let store = self.open(py)?;
        blocking(py, options(py, timeout, consistency)?, |call| store.call(call, work))
    }
}

#[pymethods]
impl Cluster {
    fn propose(
        &self,
        py: Python<'_>,
        command: &[u8],
        timeout: Option<f64>,
        on: Option<&str>,
    ) -> PyResult<Vec<u8>> {
        let command = Bytes::copy_from_slice(command);
        Ok(self.call(py, None, timeout, async |store| store.propose(on, command).await)?.into())
    }

    fn query(
        &self,
        py: Python<'_>,
        question: &[u8],
        consistency: Option<&str>,
        timeout: Option<f64>,
        on: Option<&str>,
    ) -> PyResult<Vec<u8>> {
        let question = Bytes::copy_from_slice(question);
        Ok(self.call(py, consistency, timeout, async |store| store.query(on, question).await)?.into())
    }

    fn set(&self, key: Text<'_>, value: &Bound<'_, PyAny>, timeout: Option<f64>) -> PyResult<u64> {
        let stored = to_value(value)?;
        Ok(self.call(value.py(), None, timeout, async |store| store.set(&key, stored).await)?.revision.0)
    }

    fn get(
        &self,
        py: Python<'_>,
        key: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Option<(Py<PyAny>, u64)>> {
        let found = self.call(py, consistency, timeout, async |store| store.get(&key).await)?;
        found.map(|item| from_item(py, &key, &item)).transpose()
    }

    fn delete(&self, py: Python<'_>, key: Text<'_>, timeout: Option<f64>) -> PyResult<bool> {
        Ok(self.call(py, None, timeout, async |store| store.delete(&key).await)?.deleted)
    }

    fn keys(
        &self,
        py: Python<'_>,
        prefix: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Vec<String>> {
        self.call(py, consistency, timeout, async |store| store.keys(&prefix).await)
    }

    /// Sends a request of the HTTP API, and converts the response to Python objects. The call ends once
    /// `wanted` returns false.
    #[pyo3(signature = (method, path, json, consistency=None, timeout=None, wanted=None))]
    #[expect(clippy::too_many_arguments, reason = "Python gives them by position")]
    fn request(
        &self,
        py: Python<'_>,
        method: &str,
        path: Text<'_>,
        json: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
        wanted: Option<Py<PyAny>>,
    ) -> PyResult<Py<PyAny>> {
        let options = options(py, timeout, consistency)?;
        let store = self.open(py)?;
        let request = named(method, &path, &json);
        let check = while_wanted(wanted.as_ref());
        let text = blocking_while(py, options, check, |call| Requests::request(&store, request, call))?;
        Ok(read(py, &text, || "the response".to_owned())?.unbind())
    }

    #[pyo3(signature = (path, timeout=None, wanted=None))]
    fn watch(
        &self,
        py: Python<'_>,
        path: Text<'_>,
        timeout: Option<f64>,
        wanted: Option<Py<PyAny>>,
    ) -> PyResult<Watcher> {
        let store = self.open(py)?;
        watch(py, &store, &path, options(py, timeout, None)?, Arc::clone(&self.is_closed), wanted)
    }

    fn status<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> PyResult<Bound<'py, PyAny>> {
        loads(py, &self.call(py, None, timeout, async |store| store.status_json().await)?)
    }

    fn explain<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> PyResult<Bound<'py, PyAny>> {
        loads(py, &self.call(py, None, timeout, async |store| store.explain_json().await)?)
    }
}

/// Returns the request with a method of HTTP.
pub(crate) fn named<'a>(method: &str, path: &'a str, json: &'a str) -> Request<'a> {
    match method {
        "GET" => Request::Get { path },
        "DELETE" => Request::Delete { path },
        _ => Request::Post { path, json },
    }
}
