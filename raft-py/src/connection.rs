//! The settings of a client, and its connections, of which each process has its own.

use pyo3::prelude::*;
use raft_fork::Process;
use raft_fork::sync::Mutex;
use raft_node::blocking::Failure;
use raft_node::client::{ClientConfig, ClientTls, Credentials, Token, TokenError};

use crate::blocking_calls::{Options, closed, options};
use crate::errors::to_py_err;
use crate::settings::TlsArguments;

/// The settings of a client.
#[pyclass(frozen, module = "raft_py._native")]
#[derive(Clone)]
pub(crate) struct ClientSettings {
    pub(crate) config: ClientConfig,
    pub(crate) credentials: Credentials,
}

#[pymethods]
impl ClientSettings {
    /// `None` means the default.
    #[new]
    fn new(
        py: Python<'_>,
        endpoints: Option<Vec<String>>,
        timeout: Option<f64>,
        consistency: Option<&str>,
        tls: Option<TlsArguments>,
        token: Option<String>,
    ) -> PyResult<ClientSettings> {
        let Options { timeout, consistency } = options(py, timeout, consistency)?;
        let default = ClientConfig::default();
        let config = ClientConfig {
            endpoints: endpoints.unwrap_or(default.endpoints),
            timeout: timeout.unwrap_or(default.timeout),
            consistency: consistency.unwrap_or(default.consistency),
        };
        let credentials = credentials(tls, token).map_err(|failure| to_py_err(py, failure))?;
        Ok(ClientSettings { config, credentials })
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
pub(crate) struct Connection<T> {
    settings: ClientSettings,
    connect: fn(ClientSettings) -> Result<T, Failure>,
    /// `None` after it was closed.
    open: Mutex<Option<(Process, T)>>,
}

impl<T> Connection<T> {
    pub(crate) fn new(
        settings: &ClientSettings,
        connect: fn(ClientSettings) -> Result<T, Failure>,
    ) -> Result<Connection<T>, Failure> {
        let open = Mutex::new(Some((Process::here(), connect(settings.clone())?)));
        Ok(Connection { settings: settings.clone(), connect, open })
    }

    /// Uses the connection of this process. `work` must not run Python, and so maybe another thread that
    /// wants the lock.
    pub(crate) fn with<R>(&self, work: impl FnOnce(&mut T) -> R) -> Result<R, Failure> {
        let mut open = self.open.lock();
        let open = open.as_mut().ok_or_else(|| closed("this client"))?;
        if !open.0.is_here() {
            let own = (Process::here(), (self.connect)(self.settings.clone())?);
            // Do not drop the parent's: threads that do not exist here may hold its locks.
            std::mem::forget(std::mem::replace(open, own));
        }
        Ok(work(&mut open.1))
    }

    /// As [`Connection::with`], but does nothing unless this process has a connection already.
    pub(crate) fn if_open<R>(&self, work: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.open.lock().as_mut().filter(|(process, _)| process.is_here()).map(|(_, open)| work(open))
    }

    /// Refuses further calls. Returns the connection if it belongs to this process.
    pub(crate) fn close(&self) -> Option<T> {
        let (process, open) = self.open.lock().take()?;
        if !process.is_here() {
            std::mem::forget(open);
            return None;
        }
        Some(open)
    }
}
