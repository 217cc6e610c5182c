//! A client of other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyo3::prelude::*;
use raft_node::blocking::leases::GOODBYE;
use raft_node::blocking::wait::ProcessLocal;
use raft_node::blocking::{self, Failure};

use crate::background::Background;
use crate::cluster::{Backend, Cluster};
use crate::connection::{ClientSettings, Connection};
use crate::errors::to_py_err;

/// A client of other nodes.
#[pyclass(frozen, extends = Cluster, module = "raft_py._native")]
pub(crate) struct Client {
    connection: Arc<Connection<ProcessClient>>,
    #[pyo3(get)]
    endpoints: Vec<String>,
}

/// The connections and the background thread of one process.
struct ProcessClient {
    backend: Backend,
    endpoints: Vec<String>,
}

fn connect(ClientSettings { config, credentials }: ClientSettings) -> Result<ProcessClient, Failure> {
    let client = blocking::Client::with_credentials(config, credentials)?;
    let (store, endpoints) = (client.store(), client.inner().endpoints().map(str::to_owned).collect());
    let background = Background::new(move || Ok(client.inner().store()));
    Ok(ProcessClient {
        backend: Backend { store, background: Arc::new(ProcessLocal::new(background)) },
        endpoints,
    })
}

#[pymethods]
impl Client {
    #[new]
    fn new(py: Python<'_>, settings: &ClientSettings) -> PyResult<PyClassInitializer<Client>> {
        let connection =
            Arc::new(Connection::new(settings, connect).map_err(|failure| to_py_err(py, failure))?);
        let endpoints = connection.if_open(|here| here.endpoints.clone()).unwrap_or_default();
        let shared = Arc::clone(&connection);
        let base = Cluster::base(move || shared.with(|here| here.backend.clone()));
        Ok(base.add_subclass(Client { connection, endpoints }))
    }

    /// Revokes the leases and closes all connections. Blocking calls in flight continue until they end,
    /// except those of watches. Awaited ones never complete.
    fn close(this: &Bound<'_, Client>) {
        let connection = &this.get().connection;
        if let Some(backend) = connection.if_open(|here| here.backend.clone()) {
            backend.close_leases(this.py(), GOODBYE);
        }
        this.as_super().get().is_closed.store(true, Ordering::Relaxed);
        if let Some(here) = connection.close() {
            here.backend.background.close();
        }
    }
}
