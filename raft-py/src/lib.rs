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
mod process;
mod results;
mod settings;
mod testing;
mod text;
mod values;
mod watch;

/// The native part of `raft_py`. It is private and may change at any time.
#[pyo3::pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use super::async_client::{AsyncClient, Task};
    #[pymodule_export]
    use super::calls::leave;
    #[pymodule_export]
    use super::client::Client;
    #[pymodule_export]
    use super::cluster::Cluster;
    #[pymodule_export]
    use super::command::main;
    #[pymodule_export]
    use super::connection::ClientSettings;
    #[pymodule_export]
    use super::ending::end;
    #[pymodule_export]
    use super::errors::failure_codes;
    #[pymodule_export]
    use super::leases::Kept;
    #[pymodule_export]
    use super::node::Node;
    #[pymodule_export]
    use super::process::Process;
    #[pymodule_export]
    use super::results::Results;
    #[pymodule_export]
    use super::settings::Settings;
    #[pymodule_export]
    use super::testing::simulate;
    #[pymodule_export]
    use super::values::value_to_json;
    #[pymodule_export]
    use super::watch::{AsyncWatcher, Watcher};

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
