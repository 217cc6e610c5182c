//! The blocking client.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use raft_fork::Process;
use raft_fork::sync::Mutex;
use raft_node::blocking::{self, Administration, Failure, Store};
use raft_node::client::{self, ClientConfig, ClientTls, Credentials, NewToken, Token, TokenError};
use raft_node::leases::GOODBYE;

use crate::calls::{blocking, closed, options, read_consistency, seconds};
use crate::errors::raised;
use crate::leases::{Granted, Keeping, Kept};
use crate::node::{Joining, delete, document, get, request, set};
use crate::settings::GivenTls;
use crate::text::Text;
use crate::watch::{Watcher, watch};

/// A client of other nodes.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Client {
    settings: Settings,
    /// `None` after it was closed.
    connected: Mutex<Option<Connected>>,
    /// For its watches, which have connections of their own.
    is_closed: Arc<AtomicBool>,
    endpoints: Vec<String>,
}

/// What belongs to one process.
struct Connected {
    client: Arc<blocking::Client>,
    keeping: Arc<Keeping<client::Client>>,
    process: Process,
}

impl Connected {
    fn new(settings: &Settings) -> Result<Connected, Failure> {
        let Settings { config, credentials } = settings.clone();
        let client = Arc::new(blocking::Client::with_credentials(config, credentials)?);
        Ok(Connected { client, keeping: Arc::default(), process: Process::here() })
    }
}

impl Client {
    fn open(&self, py: Python<'_>) -> PyResult<Arc<blocking::Client>> {
        self.here(py, |connected| Arc::clone(&connected.client))
    }

    /// Returns something of this process. A forked child gets connections of its own.
    fn here<T>(&self, py: Python<'_>, take: impl FnOnce(&Connected) -> T) -> PyResult<T> {
        let mut connected = self.connected.lock();
        let taken = match &mut *connected {
            None => Err(closed("this client")),
            Some(there) if there.process.is_here() => Ok(take(there)),
            Some(there) => Connected::new(&self.settings).map(|new| {
                // Do not drop what belongs to the parent.
                std::mem::forget(std::mem::replace(there, new));
                take(there)
            }),
        };
        drop(connected); // `raised` runs Python, and so maybe another thread that wants the lock.
        taken.map_err(|failure| raised(py, failure))
    }
}

/// With what a client was created.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) config: ClientConfig,
    pub(crate) credentials: Credentials,
}

impl Settings {
    /// Reads the arguments from Python. `None` means the default.
    pub(crate) fn read(
        endpoints: Option<Vec<String>>,
        timeout: Option<f64>,
        consistency: Option<&str>,
        tls: Option<GivenTls>,
        token: Option<String>,
    ) -> Result<Settings, Failure> {
        let config = configuration(endpoints, timeout, consistency)?;
        Ok(Settings { config, credentials: credentials(tls, token)? })
    }
}

/// Creates the configuration of a client. `None` means the default.
fn configuration(
    endpoints: Option<Vec<String>>,
    timeout: Option<f64>,
    consistency: Option<&str>,
) -> Result<ClientConfig, Failure> {
    let mut config = ClientConfig::default();
    if let Some(endpoints) = endpoints {
        config.endpoints = endpoints;
    }
    if let Some(timeout) = timeout {
        config.timeout = seconds("the timeout", timeout)?;
    }
    if let Some(word) = consistency {
        config.consistency = read_consistency(word)?;
    }
    Ok(config)
}

/// Returns the credentials that a program has given. The environment has the others. They are read only once:
/// a forked child may have lost the right to read the file with the token.
fn credentials(tls: Option<GivenTls>, token: Option<String>) -> Result<Credentials, Failure> {
    let token = match token {
        Some(token) => token.parse().map(Some),
        None => Token::from_environment(),
    };
    let token = token.map_err(|error: TokenError| Failure::bad_request(error.to_string()))?;
    Ok(Credentials { tls: tls.map(GivenTls::of_client).or_else(ClientTls::from_environment), token })
}

#[pymethods]
impl Client {
    #[new]
    #[pyo3(signature = (endpoints=None, timeout=None, consistency=None, tls=None, token=None))]
    fn new(
        py: Python<'_>,
        endpoints: Option<Vec<String>>,
        timeout: Option<f64>,
        consistency: Option<&str>,
        tls: Option<GivenTls>,
        token: Option<String>,
    ) -> PyResult<Client> {
        let made = Settings::read(endpoints, timeout, consistency, tls, token)
            .and_then(|settings| Ok((Connected::new(&settings)?, settings)));
        let (connected, settings) = made.map_err(|failure| raised(py, failure))?;
        let endpoints = connected.client.inner().endpoints().map(str::to_owned).collect();
        let connected = Mutex::new(Some(connected));
        Ok(Client { settings, connected, is_closed: Arc::default(), endpoints })
    }

    #[getter]
    fn endpoints(&self) -> Vec<String> {
        self.endpoints.clone()
    }

    /// Ends the leases and closes all connections. Calls under way continue until they end, except those of
    /// watches.
    fn close(&self, py: Python<'_>) {
        let connected = self.connected.lock();
        let here = connected.as_ref().filter(|connected| connected.process.is_here());
        let keeping = here.map(|connected| Arc::clone(&connected.keeping));
        drop(connected);
        if let Some(keeping) = keeping {
            keeping.close(py, GOODBYE);
        }
        self.is_closed.store(true, Ordering::Relaxed);
        let connected = self.connected.lock().take();
        if connected.as_ref().is_some_and(|connected| !connected.process.is_here()) {
            std::mem::forget(connected);
        }
    }

    /// Keeps a lease. Calls `lost` if it is lost while the program relies on it.
    fn keep(&self, py: Python<'_>, lease: Granted, lost: Py<PyAny>) -> PyResult<Kept> {
        let keeping = self.here(py, |connected| Arc::clone(&connected.keeping))?;
        let client = self.open(py)?;
        keeping.keep(py, lease, lost, |keeper| keeper.client_like(client.inner()))
    }

    #[pyo3(signature = (command, timeout=None))]
    fn propose<'py>(
        &self,
        py: Python<'py>,
        command: &[u8],
        timeout: Option<f64>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let (client, command) = (self.open(py)?, Bytes::copy_from_slice(command));
        let answer = blocking(py, options(py, timeout, None)?, |call| client.propose(command, call))?;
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
        let (client, question) = (self.open(py)?, Bytes::copy_from_slice(question));
        let answer = blocking(py, options(py, timeout, consistency)?, |call| client.query(question, call))?;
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
        set(py, &*self.open(py)?, &key, value, timeout)
    }

    #[pyo3(signature = (key, consistency=None, timeout=None))]
    fn get(
        &self,
        py: Python<'_>,
        key: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Option<(Py<PyAny>, u64)>> {
        get(py, &*self.open(py)?, &key, options(py, timeout, consistency)?)
    }

    #[pyo3(signature = (key, timeout=None))]
    fn delete(&self, py: Python<'_>, key: Text<'_>, timeout: Option<f64>) -> PyResult<(bool, u64)> {
        delete(py, &*self.open(py)?, &key, timeout)
    }

    #[pyo3(signature = (prefix, consistency=None, timeout=None))]
    fn keys(
        &self,
        py: Python<'_>,
        prefix: Text<'_>,
        consistency: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Vec<String>> {
        let client = self.open(py)?;
        blocking(py, options(py, timeout, consistency)?, |call| client.keys(&prefix, call))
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
        request(py, &*self.open(py)?, (method, &path, &json), options, wanted.as_ref())
    }

    #[pyo3(signature = (path, timeout=None, wanted=None))]
    fn watch(
        &self,
        py: Python<'_>,
        path: Text<'_>,
        timeout: Option<f64>,
        wanted: Option<Py<PyAny>>,
    ) -> PyResult<Watcher> {
        let (client, options) = (self.open(py)?, options(py, timeout, None)?);
        watch(py, &*client, &path, options, Arc::clone(&self.is_closed), wanted)
    }

    #[pyo3(signature = (timeout=None))]
    fn status(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let client = self.open(py)?;
        document(py, timeout, |call| client.status(call))
    }

    #[pyo3(signature = (timeout=None))]
    fn explain(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let client = self.open(py)?;
        document(py, timeout, |call| client.explain(call))
    }

    #[pyo3(signature = (to=None, timeout=None))]
    fn transfer(&self, py: Python<'_>, to: Option<Text<'_>>, timeout: Option<f64>) -> PyResult<String> {
        let client = self.open(py)?;
        blocking(py, options(py, timeout, None)?, |call| client.transfer(to.as_deref(), call))
    }

    #[pyo3(signature = (timeout=None))]
    fn tokens(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let client = self.open(py)?;
        document(py, timeout, |call| client.tokens(call))
    }

    #[pyo3(signature = (name, role, prefixes, timeout=None))]
    fn add_token(
        &self,
        py: Python<'_>,
        name: String,
        role: String,
        prefixes: Vec<String>,
        timeout: Option<f64>,
    ) -> PyResult<String> {
        let (client, token) = (self.open(py)?, NewToken { name, role, prefixes });
        Ok(blocking(py, options(py, timeout, None)?, |call| client.add_token(&token, call))?.token)
    }

    #[pyo3(signature = (name, timeout=None))]
    fn revoke_token(&self, py: Python<'_>, name: Text<'_>, timeout: Option<f64>) -> PyResult<bool> {
        let client = self.open(py)?;
        Ok(blocking(py, options(py, timeout, None)?, |call| client.revoke_token(&name, call))?.revoked)
    }

    #[pyo3(signature = (timeout=None))]
    fn members(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let client = self.open(py)?;
        document(py, timeout, |call| client.members(call))
    }

    #[pyo3(signature = (member, timeout=None))]
    fn add_member(&self, py: Python<'_>, member: Joining, timeout: Option<f64>) -> PyResult<u64> {
        let client = self.open(py)?;
        let member = member.into();
        blocking(py, options(py, timeout, None)?, |call| client.add_member(&member, call))
    }

    #[pyo3(signature = (node_id, timeout=None))]
    fn promote_member(&self, py: Python<'_>, node_id: Text<'_>, timeout: Option<f64>) -> PyResult<u64> {
        let client = self.open(py)?;
        blocking(py, options(py, timeout, None)?, |call| client.promote_member(&node_id, call))
    }

    #[pyo3(signature = (node_id, priority, timeout=None))]
    fn set_priority(
        &self,
        py: Python<'_>,
        node_id: Text<'_>,
        priority: u8,
        timeout: Option<f64>,
    ) -> PyResult<u64> {
        let client = self.open(py)?;
        blocking(py, options(py, timeout, None)?, |call| client.set_priority(&node_id, priority, call))
    }

    #[pyo3(signature = (timeout=None))]
    fn snapshot(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<(u64, u64, u64)> {
        let client = self.open(py)?;
        let taken = blocking(py, options(py, timeout, None)?, |call| client.snapshot(call))?;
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
        let client = self.open(py)?;
        blocking(py, options(py, timeout, None)?, |call| client.remove_member(&node_id, force, call))
    }
}
