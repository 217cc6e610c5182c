//! A running node.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use raft_node::blocking::{self, Administration, Call, FailureCode, NewMember, Request, Requests, Store};
use raft_node::leases::GOODBYE;

use crate::calls::{Options, blocking, blocking_while, options, while_wanted};
use crate::errors::{failure, raised};
use crate::leases::{Granted, Keeping, Kept};
use crate::logging;
use crate::machine::Machine;
use crate::settings::Settings;
use crate::text::Text;
use crate::values::{from_item, loads, read, to_value};
use crate::watch::{Watcher, watch};

/// A node in this process. Dropping it stops the node.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Node {
    /// `None` only while it is being dropped.
    node: Option<blocking::Node>,
    keeping: Keeping<raft_node::Node>,
}

impl Node {
    fn node(&self) -> &blocking::Node {
        self.node.as_ref().expect("the node is there until it is dropped")
    }
}

#[pymethods]
impl Node {
    /// Starts the node. Gives up when `is_wanted` returns false. `host` is a `raft_py._machine.Host`, for a
    /// state machine of the program.
    #[new]
    #[pyo3(signature = (settings, is_wanted, timeout=None, host=None))]
    fn new(
        py: Python<'_>,
        settings: &Settings,
        is_wanted: Py<PyAny>,
        timeout: Option<f64>,
        host: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Node> {
        logging::start(py);
        let options = options(py, timeout, None)?;
        let config = settings.config.clone();
        let check = |py: Python<'_>| match is_wanted.call0(py)?.is_truthy(py)? {
            true => Ok(()),
            false => {
                Err(raised(py, failure(FailureCode::ShuttingDown, "stop() was called during the start")))
            }
        };
        let machine = host.map(Machine::new).transpose()?;
        let node = blocking_while(py, options, check, |call| match machine {
            Some(machine) => blocking::Node::start_hosting(config, Box::new(machine), call),
            None => blocking::Node::start_by(config, call),
        })?;
        Ok(Node { node: Some(node), keeping: Keeping::default() })
    }

    /// Ends the leases that the program keeps through the node, and stops it.
    #[pyo3(signature = (timeout=None))]
    fn stop(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<()> {
        let (began, mut options) = (Instant::now(), options(py, timeout, None)?);
        self.keeping.close(py, options.timeout.map_or(GOODBYE, |time| GOODBYE.min(time / 2)));
        options.timeout = options.timeout.map(|time| (time / 4).max(time.saturating_sub(began.elapsed())));
        blocking(py, options, |call| self.node().stop(call))
    }

    /// Stops the node while the interpreter exits. Signals do not interrupt this, and the end of other calls
    /// does not either.
    fn stop_at_exit(&self, py: Python<'_>) -> PyResult<()> {
        self.keeping.close(py, GOODBYE);
        py.detach(|| self.node().stop(Call::default())).map_err(|failure| raised(py, failure))
    }

    #[pyo3(signature = (command, timeout=None))]
    fn propose<'py>(
        &self,
        py: Python<'py>,
        command: &[u8],
        timeout: Option<f64>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let command = Bytes::copy_from_slice(command);
        let answer = blocking(py, options(py, timeout, None)?, |call| self.node().propose(command, call))?;
        Ok(PyBytes::new(py, &answer))
    }

    #[pyo3(signature = (question, consistency=None, timeout=None))]
    fn query<'py>(
        &self,
        py: Python<'py>,
        question: &[u8],
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let (question, options) = (Bytes::copy_from_slice(question), options(py, timeout, consistency)?);
        let answer = blocking(py, options, |call| self.node().query(question, call))?;
        Ok(PyBytes::new(py, &answer))
    }

    #[pyo3(signature = (key, value, timeout=None))]
    fn set(
        &self,
        py: Python<'_>,
        key: Text<'_>,
        value: &Bound<'_, PyAny>,
        timeout: Option<f64>,
    ) -> PyResult<u64> {
        set(py, self.node(), &key, value, timeout)
    }

    #[pyo3(signature = (key, consistency=None, timeout=None))]
    fn get(
        &self,
        py: Python<'_>,
        key: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Option<(Py<PyAny>, u64)>> {
        get(py, self.node(), &key, options(py, timeout, consistency)?)
    }

    #[pyo3(signature = (key, timeout=None))]
    fn delete(&self, py: Python<'_>, key: Text<'_>, timeout: Option<f64>) -> PyResult<(bool, u64)> {
        delete(py, self.node(), &key, timeout)
    }

    #[pyo3(signature = (prefix, consistency=None, timeout=None))]
    fn keys(
        &self,
        py: Python<'_>,
        prefix: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Vec<String>> {
        blocking(py, options(py, timeout, consistency)?, |call| self.node().keys(&prefix, call))
    }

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
        request(py, self.node(), (method, &path, &json), options, wanted.as_ref())
    }

    /// Keeps a lease. Calls `lost` if it is lost while the program relies on it.
    fn keep(&self, py: Python<'_>, lease: Granted, lost: Py<PyAny>) -> PyResult<Kept> {
        self.keeping.keep(py, lease, lost, |_| self.node().inner().clone())
    }

    #[pyo3(signature = (path, timeout=None, wanted=None))]
    fn watch(
        &self,
        py: Python<'_>,
        path: Text<'_>,
        timeout: Option<f64>,
        wanted: Option<Py<PyAny>>,
    ) -> PyResult<Watcher> {
        watch(py, self.node(), &path, options(py, timeout, None)?, Arc::default(), wanted)
    }

    #[pyo3(signature = (timeout=None))]
    fn status(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        document(py, timeout, |call| self.node().status(call))
    }

    #[pyo3(signature = (timeout=None))]
    fn explain(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        document(py, timeout, |call| self.node().explain(call))
    }

    #[pyo3(signature = (to=None, timeout=None))]
    fn transfer(&self, py: Python<'_>, to: Option<Text<'_>>, timeout: Option<f64>) -> PyResult<String> {
        blocking(py, options(py, timeout, None)?, |call| self.node().transfer(to.as_deref(), call))
    }

    #[pyo3(signature = (timeout=None))]
    fn members(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        document(py, timeout, |call| self.node().members(call))
    }

    #[pyo3(signature = (member, timeout=None))]
    fn add_member(&self, py: Python<'_>, member: Joining, timeout: Option<f64>) -> PyResult<u64> {
        let member = member.into();
        blocking(py, options(py, timeout, None)?, |call| self.node().add_member(&member, call))
    }

    #[pyo3(signature = (node_id, timeout=None))]
    fn promote_member(&self, py: Python<'_>, node_id: Text<'_>, timeout: Option<f64>) -> PyResult<u64> {
        blocking(py, options(py, timeout, None)?, |call| self.node().promote_member(&node_id, call))
    }

    #[pyo3(signature = (node_id, priority, timeout=None))]
    fn set_priority(
        &self,
        py: Python<'_>,
        node_id: Text<'_>,
        priority: u8,
        timeout: Option<f64>,
    ) -> PyResult<u64> {
        blocking(py, options(py, timeout, None)?, |call| self.node().set_priority(&node_id, priority, call))
    }

    #[pyo3(signature = (timeout=None))]
    fn snapshot(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<(u64, u64, u64)> {
        let taken = blocking(py, options(py, timeout, None)?, |call| self.node().snapshot(call))?;
        Ok((taken.index, taken.bytes, taken.took_ms))
    }

    #[pyo3(signature = (node_id, force, timeout=None))]
    fn remove_member(
        &self,
        py: Python<'_>,
        node_id: Text<'_>,
        force: bool,
        timeout: Option<f64>,
    ) -> PyResult<u64> {
        blocking(py, options(py, timeout, None)?, |call| self.node().remove_member(&node_id, force, call))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let node = self.node.take();
        // Release the GIL, because stopping takes a moment.
        Python::try_attach(|py| py.detach(|| drop(node)));
    }
}

/// A server that becomes a member.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Joining {
    node_id: String,
    address: String,
    learner: bool,
    priority: Option<u8>,
    replaces: Option<String>,
}

impl From<Joining> for NewMember {
    fn from(joining: Joining) -> NewMember {
        let Joining { node_id, address, learner, priority, replaces } = joining;
        NewMember { node_id, address, learner, priority, replaces }
    }
}

pub(crate) fn set(
    py: Python<'_>,
    store: &(impl Store + Sync),
    key: &str,
    value: &Bound<'_, PyAny>,
    timeout: Option<f64>,
) -> PyResult<u64> {
    let value = to_value(value)?;
    let written = blocking(py, options(py, timeout, None)?, |call| store.set(key, value, call))?;
    Ok(written.revision.0)
}

pub(crate) fn get(
    py: Python<'_>,
    store: &(impl Store + Sync),
    key: &str,
    options: Options,
) -> PyResult<Option<(Py<PyAny>, u64)>> {
    let found = blocking(py, options, |call| store.get(key, call))?;
    found.map(|item| from_item(py, key, &item)).transpose()
}

pub(crate) fn delete(
    py: Python<'_>,
    store: &(impl Store + Sync),
    key: &str,
    timeout: Option<f64>,
) -> PyResult<(bool, u64)> {
    let done = blocking(py, options(py, timeout, None)?, |call| store.delete(key, call))?;
    Ok((done.deleted, done.revision.0))
}

/// Returns the request with a method of HTTP.
pub(crate) fn named<'a>(method: &str, path: &'a str, json: &'a str) -> Request<'a> {
    match method {
        "GET" => Request::Get { path },
        "DELETE" => Request::Delete { path },
        _ => Request::Post { path, json },
    }
}

/// Sends a request of the HTTP API: its method, path and JSON. Converts the answer to Python objects. The
/// call ends once `wanted` returns false.
pub(crate) fn request(
    py: Python<'_>,
    store: &(impl Requests + Sync),
    (method, path, json): (&str, &str, &str),
    options: Options,
    wanted: Option<&Py<PyAny>>,
) -> PyResult<Py<PyAny>> {
    let request = named(method, path, json);
    let text = blocking_while(py, options, while_wanted(wanted), |call| store.request(request, call))?;
    Ok(read(py, &text, || "the answer".to_owned())?.unbind())
}

/// Converts a JSON document to Python objects.
pub(crate) fn document(
    py: Python<'_>,
    timeout: Option<f64>,
    ask: impl Send + FnOnce(Call<'_>) -> Result<String, raft_node::blocking::Failure>,
) -> PyResult<Py<PyAny>> {
    let text = blocking(py, options(py, timeout, None)?, ask)?;
    Ok(loads(py, &text)?.unbind())
}
