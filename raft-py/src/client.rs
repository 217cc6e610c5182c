//! The blocking client.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyo3::prelude::*;
use raft_node::blocking::leases::GOODBYE;
use raft_node::blocking::{self, Failure};
use raft_node::client;

use crate::cluster::Cluster;
use crate::connection::{ClientSettings, Connection};
use crate::errors::raised;
use crate::leases::{Granted, Keeping, Kept};

/// A client of other nodes.
#[pyclass(frozen, extends = Cluster, module = "raft_py._native")]
pub(crate) struct Client {
    connection: Arc<Connection<Connected>>,
    #[pyo3(get)]
    endpoints: Vec<String>,
}

/// What belongs to one process.
#[derive(Clone)]
struct Connected {
    client: Arc<blocking::Client>,
    keeping: Arc<Keeping<client::Client>>,
}

fn connect(ClientSettings { config, credentials }: ClientSettings) -> Result<Connected, Failure> {
    let client = Arc::new(blocking::Client::with_credentials(config, credentials)?);
    Ok(Connected { client, keeping: Arc::default() })
}

#[pymethods]
impl Client {
    #[new]
    fn new(py: Python<'_>, settings: &ClientSettings) -> PyResult<PyClassInitializer<Client>> {
        let connection = Arc::new(Connection::new(settings, connect).map_err(|failure| raised(py, failure))?);
        let endpoints =
            connection.if_open(|here| here.client.inner().endpoints().map(str::to_owned).collect());
        let shared = Arc::clone(&connection);
        let base = Cluster::base(move || Ok(shared.with(|here| Arc::clone(&here.client))?));
        Ok(base.add_subclass(Client { connection, endpoints: endpoints.unwrap_or_default() }))
    }

    /// Ends the leases and closes all connections. Calls under way continue until they end, except those of
    /// watches.
    fn close(this: &Bound<'_, Client>) {
        let connection = &this.get().connection;
        if let Some(keeping) = connection.if_open(|here| Arc::clone(&here.keeping)) {
            keeping.close(this.py(), GOODBYE);
        }
        this.as_super().get().is_closed.store(true, Ordering::Relaxed);
        connection.close();
    }

    /// Ends a lease in the background, once the cluster answers.
    fn revoke_later(&self, lease: u64) {
        self.connection.if_open(|here| here.keeping.revoke_later(lease));
    }

    /// Keeps a lease. Calls `lost` if it is lost while the program relies on it.
    fn keep(&self, py: Python<'_>, lease: Granted, lost: Py<PyAny>) -> PyResult<Kept> {
        let here = self.connection.with(|here| here.clone());
        let Connected { client, keeping } = here.map_err(|failure| raised(py, failure))?;
        keeping.keep(py, lease, lost, |keeper| keeper.client_like(client.inner()))
    }
}
