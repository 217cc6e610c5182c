//! `raft_py._native`: the Rust part of the Python package. It translates arguments, results and failures,
//! and has the codec and the apply loop of Python objects. `raft-node` contains the nodes and clients.
//! `python/raft_py` contains the names that users see.

mod apply;
mod background;
mod blocking_calls;
mod cli;
mod client;
mod cluster;
mod codec;
mod collector_pause;
mod command_batch;
mod command_guard;
mod completion_queue;
mod connection;
mod copies;
mod errors;
mod files;
mod gil_sharing;
mod holder;
mod interpreter_access;
mod interpreter_exit;
mod jobs;
mod keys;
mod leases;
mod logging;
mod machine;
mod node;
mod on_disk;
mod process;
mod queue_calls;
mod settings;
mod simulation;
mod state_digest;
mod text;
mod values;
mod watch;

/// Imports the Python functions that calls use. `__del__` can still make calls when the interpreter exits and
/// imports no longer work.
#[pyo3::pyfunction]
fn import_helpers(py: pyo3::Python<'_>) -> pyo3::PyResult<()> {
    errors::exception_factory(py)?;
    values::decoder(py, false)?;
    values::decoder(py, true).map(drop)
}

/// The native part of `raft_py`. It is private and may change at any time.
#[pyo3::pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use super::{
        apply::apply_commands,
        blocking_calls::leave,
        cli::main,
        client::Client,
        cluster::Cluster,
        codec::{
            decoder::{DecodeError, decode},
            encoder::encode,
            references::References,
        },
        command_batch::{decode_batch, encode_batch},
        command_guard::CommandGuard,
        completion_queue::{CompletionQueue, Task},
        connection::ClientSettings,
        copies::{deep_copy, list_items},
        errors::failure_codes,
        files::{replace_file, root_token},
        holder::{holder_json, names_holder, process_name},
        import_helpers,
        interpreter_access::{after_fork_in_child, after_fork_in_parent, before_fork, end},
        jobs::{Job, RemovedJob, Settlement},
        leases::Lease,
        node::Node,
        process::Process,
        queue_calls::{NewJob, QueueCall},
        settings::Settings,
        simulation::simulate,
        values::value_to_json,
        watch::{AsyncWatcher, Watcher},
    };

    #[pymodule_export]
    const MAX_DEPTH: i64 = super::codec::MAX_DEPTH;

    #[pymodule_export]
    const MAX_DIGITS: usize = super::codec::MAX_DIGITS;

    #[pymodule_export]
    const MAX_ENCODED_BYTES: usize = super::values::MAX_ENCODED_BYTES;

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
