//! The blocking client.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyo3::prelude::*;
use raft_node::blocking::leases::GOODBYE;
use raft_node::blocking::{self, Failure};

use crate::cluster::Cluster;
use crate::connection::{ClientSettings, Connection};
use crate::errors::to_py_err;
use crate::leases::{KeptLease, LeaseGrant, LeaseKeeper};

/// A client of other nodes.
#[pyclass(frozen, extends = Cluster, module = "raft_py._native")]
pub(crate) struct Client {
    connection: Arc<Connection<ProcessClient>>,
    #[pyo3(get)]
    endpoints: Vec<String>,
}

/// The connections and keep-alives of one process.
#[derive(Clone)]
struct ProcessClient {
    client: Arc<blocking::Client>,
    keeping: Arc<LeaseKeeper>,
}

fn connect(ClientSettings { config, credentials }: ClientSettings) -> Result<ProcessClient, Failure> {
    let client = Arc::new(blocking::Client::with_credentials(config, credentials)?);
    Ok(ProcessClient { client, keeping: Arc::default() })
}

#[pymethods]
impl Client {
    #[new]
    fn new(py: Python<'_>, settings: &ClientSettings) -> PyResult<PyClassInitializer<Client>> {
        let connection =
            Arc::new(Connection::new(settings, connect).map_err(|failure| to_py_err(py, failure))?);
        let endpoints =
            connection.if_open(|here| here.client.inner().endpoints().map(str::to_owned).collect());
        let shared = Arc::clone(&connection);
        let base = Cluster::base(move || shared.with(|here| here.client.store()));
        Ok(base.add_subclass(Client { connection, endpoints: endpoints.unwrap_or_default() }))
    }

    /// Ends the leases and closes all connections. In-flight calls continue until they end, except those of
    /// watches.
    fn close(this: &Bound<'_, Client>) {
        let connection = &this.get().connection;
        if let Some(keeping) = connection.if_open(|here| Arc::clone(&here.keeping)) {
            keeping.close(this.py(), GOODBYE);
        }
        this.as_super().get().is_closed.store(true, Ordering::Relaxed);
        connection.close();
    }

    /// Revokes a lease in the background, once the cluster is available.
    fn revoke_later(&self, lease: u64) {
        self.connection.if_open(|here| here.keeping.revoke_later(lease));
    }

    /// Starts a keep-alive. Calls `lost` if it is lost while the program relies on it.
    fn keep(&self, py: Python<'_>, lease: LeaseGrant, lost: Py<PyAny>) -> PyResult<KeptLease> {
        let here = self.connection.with(|here| here.clone());
        let ProcessClient { client, keeping } = here.map_err(|failure| to_py_err(py, failure))?;
        keeping.keep(py, lease, lost, |keeper| keeper.client_like(client.inner()).store())
    }
}
