//! `raft_py._native`: the Rust part of the Python package. It only translates arguments, results and
//! failures: `raft-node` contains the nodes and clients. `python/raft_py` contains the names that users see.

mod async_client;
mod calls;
mod client;
mod cluster;
mod command;
mod connection;
mod ending;
mod errors;
mod leases;
mod logging;
mod machine;
mod node;
mod on_disk;
mod process;
mod results;
mod settings;
mod testing;
mod text;
mod values;
mod watch;

/// Imports the Python functions that calls use. `__del__` can still make calls when the interpreter exits and
/// imports no longer work.
#[pyo3::pyfunction]
fn import_helpers(py: pyo3::Python<'_>) -> pyo3::PyResult<()> {
    errors::maker(py)?;
    values::decoder(py, false)?;
    values::decoder(py, true).map(drop)
}

/// The native part of `raft_py`. It is private and may change at any time.
#[pyo3::pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use super::{
        async_client::{AsyncClient, Task},
        calls::leave,
        client::Client,
        cluster::Cluster,
        command::main,
        connection::ClientSettings,
        ending::end,
        errors::failure_codes,
        leases::Kept,
        node::Node,
        process::Process,
        results::Results,
        settings::Settings,
        testing::simulate,
        values::value_to_json,
        watch::{AsyncWatcher, Watcher},
    };

    #[pymodule_export]
    use super::import_helpers;

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
