//! The settings of a client, and its connections, of which each process has its own.

use std::sync::Arc;

use pyo3::prelude::*;
use raft_common::wait::ProcessLocal;
use raft_fork::Process;
use raft_fork::sync::Mutex;
use raft_node::blocking::{Client, Failure};
use raft_node::client::{ClientConfig, ClientTls, Credentials, Token, TokenError};

use crate::background::Background;
use crate::blocking_calls::{Options, closed, options};
use crate::cluster::StoreHandle;
use crate::errors::to_py_err;
use crate::settings::TlsArguments;

/// The settings of a client.
#[pyclass(frozen, module = "raft_py._native")]
#[derive(Clone)]
pub(crate) struct ClientSettings {
    config: ClientConfig,
    credentials: Credentials,
    /// Whether the first endpoint is on this host.
    is_first_local: bool,
}

impl ClientSettings {
    pub(crate) fn connect(&self) -> Result<Client, Failure> {
        let client = Client::with_credentials(self.config.clone(), self.credentials.clone())?;
        if self.is_first_local {
            client.inner().mark_first_endpoint_local();
        }
        Ok(client)
    }
}

#[pymethods]
impl ClientSettings {
    /// `None` means the default.
    #[new]
    #[pyo3(signature = (endpoints, timeout, consistency, tls, token, is_first_local=false))]
    fn new(
        py: Python<'_>,
        endpoints: Option<Vec<String>>,
        timeout: Option<f64>,
        consistency: Option<&str>,
        tls: Option<TlsArguments>,
        token: Option<String>,
        is_first_local: bool,
    ) -> PyResult<ClientSettings> {
        let Options { timeout, consistency } = options(py, timeout, consistency)?;
        let default = ClientConfig::default();
        let config = ClientConfig {
            endpoints: endpoints.unwrap_or(default.endpoints),
            timeout: timeout.unwrap_or(default.timeout),
            consistency: consistency.unwrap_or(default.consistency),
        };
        let credentials = credentials(tls, token).map_err(|failure| to_py_err(py, failure))?;
        Ok(ClientSettings { config, credentials, is_first_local })
    }
}

/// Returns the credentials that a program has given. The environment has the others. They are read only once:
/// a forked child may have lost the right to read the file with the token.
fn credentials(tls: Option<TlsArguments>, token: Option<String>) -> Result<Credentials, Failure> {
    let token = match token {
        Some(token) => token.parse().map(Some),
        None => Token::from_environment(),
    };
    let token = token.map_err(|error: TokenError| Failure::bad_request(error.to_string()))?;
    Ok(Credentials { tls: tls.map(TlsArguments::of_client).or_else(ClientTls::from_environment), token })
}

/// The connections and threads of a client. A forked child gets its own.
pub(crate) struct Connection {
    settings: ClientSettings,
    /// `None` after it was closed.
    open: Mutex<Option<(Process, StoreHandle)>>,
}

/// Returns the connections and the background thread of one process.
fn handle_of(client: Client) -> StoreHandle {
    let store = client.store();
    let background = Background::new(move || Ok(client.inner().store()));
    StoreHandle { store, background: Arc::new(ProcessLocal::new(background)) }
}

impl Connection {
    pub(crate) fn new(settings: ClientSettings, client: Client) -> Connection {
        Connection { settings, open: Mutex::new(Some((Process::here(), handle_of(client)))) }
    }

    /// Returns the handle of this process.
    pub(crate) fn handle(&self) -> Result<StoreHandle, Failure> {
        let mut open = self.open.lock();
        let open = open.as_mut().ok_or_else(|| closed("this client"))?;
        if !open.0.is_here() {
            let own = (Process::here(), handle_of(self.settings.connect()?));
            // Do not drop the parent's: threads that do not exist here may hold its locks.
            std::mem::forget(std::mem::replace(open, own));
        }
        Ok(open.1.clone())
    }

    /// As [`Connection::handle`], but only if this process has one already.
    pub(crate) fn existing_handle(&self) -> Option<StoreHandle> {
        self.open.lock().as_ref().filter(|(process, _)| process.is_here()).map(|(_, handle)| handle.clone())
    }

    /// Refuses further calls, and ends the background thread if it belongs to this process.
    pub(crate) fn close(&self) {
        let Some((process, handle)) = self.open.lock().take() else { return };
        if process.is_here() {
            handle.background.close();
        } else {
            std::mem::forget(handle);
        }
    }
}
