//! A state machine that is written in Python. `raft_py._objects.machine_host` decodes commands and encodes
//! results.

use std::sync::Arc;

use bytes::Bytes;
use pyo3::exceptions::PyException;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};
use raft_fork::sync::Mutex;
use raft_node::core::types::LogIndex;
use raft_node::machine::{Committed, HealthWarning, Hosted};

use crate::command_guard::CommandGuard;
use crate::interpreter_access::{self, KeptThreadState};
use crate::interpreter_exit::call_user_code;
use crate::state_digest;

/// An exception that ends a simulation: of a command generator, or Ctrl-C.
pub(crate) type PendingException = Arc<Mutex<Option<PyErr>>>;

/// Saves an exception that is not a bug in the program, such as `KeyboardInterrupt`. The state machine
/// may have been interrupted by it. A node calls Python in a thread that takes no signals.
pub(crate) fn save_interrupt(py: Python<'_>, raised: &PendingException, error: &PyErr) {
    let error = error.cause(py).unwrap_or_else(|| error.clone_ref(py));
    if !error.is_instance_of::<PyException>(py) {
        raised.lock().get_or_insert(error);
    }
}

/// A `raft_py._objects.machine_host.MachineHost`. Each method takes the GIL once.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) raised: PendingException,
    pub(crate) is_on_disk: bool,
    pub(crate) records_outcomes: bool,
    pub(crate) command_guard: Option<raft_node::machine::CommandGuard>,
    unhandled: Vec<u64>,
    /// The log indexes in the last batch whose results could not be encoded. Clones share them.
    pub(crate) unencodable: Arc<Mutex<Vec<u64>>>,
    host: Arc<Py<PyAny>>,
    name: String,
    version: u32,
    health_warning: HealthWarning,
    /// That of the object's thread.
    thread_state: KeptThreadState,
}

impl Machine {
    pub(crate) fn new(host: &Bound<'_, PyAny>) -> PyResult<Machine> {
        let guard: Option<Py<CommandGuard>> = host.getattr("command_guard")?.extract()?;
        Ok(Machine {
            raised: PendingException::default(),
            is_on_disk: host.getattr("is_on_disk")?.extract()?,
            records_outcomes: host.getattr("records_outcomes")?.extract()?,
            command_guard: guard.map(|guard| guard.get().0.clone()),
            unhandled: Vec::new(),
            unencodable: Arc::default(),
            host: Arc::new(host.clone().unbind()),
            name: host.getattr("name")?.extract()?,
            version: host.getattr("version")?.extract()?,
            health_warning: HealthWarning::default(),
            thread_state: KeptThreadState::default(),
        })
    }

    /// Any thread may call this for a `Database`.
    pub(crate) fn run_query(&self, question: &Bytes) -> Result<Bytes, String> {
        self.call(|host| bytes(&call_user_code(host, "query", (PyBytes::new(host.py(), question),))?))
    }

    /// Runs the query of a caller that may not write.
    pub(crate) fn run_restricted_query(&self, question: &Bytes) -> Result<Bytes, String> {
        self.call(|host| bytes(&call_user_code(host, "query", (PyBytes::new(host.py(), question), false))?))
    }

    /// Returns a page of the object's data. Any thread may call this for a `Database`.
    pub(crate) fn inspect(&self, request: &str) -> Result<Bytes, String> {
        self.call(|host| bytes(&call_user_code(host, "inspect", (request,))?))
    }

    /// Calls Python. The text of an exception is the reason why the object is halted.
    pub(crate) fn call<R>(&self, work: impl FnOnce(&Bound<'_, PyAny>) -> PyResult<R>) -> Result<R, String> {
        let done = interpreter_access::attach(|py| {
            work(self.host.bind(py)).map_err(|error| {
                save_interrupt(py, &self.raised, &error);
                error.value(py).to_string()
            })
        });
        done.unwrap_or_else(|| Err("the Python interpreter has ended".to_owned()))
    }
}

impl Hosted for Machine {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn complaint(&self) -> HealthWarning {
        self.health_warning.clone()
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.thread_state.keep();
        let (results, unhandled, unencodable) = self.call(|host| {
            let py = host.py();
            let commands = batch.iter().map(|given| (given.index.0, PyBytes::new(py, given.command)));
            let answers = call_user_code(host, intern!(py, "apply"), (PyList::new(py, commands)?,))?;
            self.health_warning.set(host.getattr(intern!(py, "complaint"))?.extract()?);
            let results = answers.try_iter()?.map(|answer| bytes(&answer?)).collect::<PyResult<_>>()?;
            let unhandled = host.getattr(intern!(py, "unhandled"))?.extract()?;
            Ok((results, unhandled, host.getattr(intern!(py, "unencodable"))?.extract()?))
        })?;
        self.unhandled = unhandled;
        *self.unencodable.lock() = unencodable;
        Ok(results)
    }

    fn unhandled_commands(&self) -> Vec<LogIndex> {
        self.unhandled.iter().copied().map(LogIndex).collect()
    }

    fn query(&mut self, question: &Bytes) -> Result<Bytes, String> {
        self.thread_state.keep();
        self.run_query(question)
    }

    fn snapshot(&mut self) -> Result<Bytes, String> {
        self.call(|host| bytes(&call_user_code(host, "snapshot", ())?))
    }

    fn digest_of(&self, snapshot: &Bytes) -> Option<u64> {
        state_digest::of_snapshot(snapshot, &self.call(|host| host.getattr("uncompared")?.extract()).ok()?)
    }

    fn restore(&mut self, snapshot: &Bytes) -> Result<(), String> {
        self.call(|host| call_user_code(host, "restore", (PyBytes::new(host.py(), snapshot),)).map(|_| ()))
    }

    fn level_raised(&mut self, level: u32) {
        // This fails only once the interpreter has ended, and then so does the next command.
        let _ = self.call(|host| call_user_code(host, "level_raised", (level,)).map(drop));
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        self.call(|host| call_user_code(host, "run_version", (version,)).map(|_| ()))
    }
}

pub(crate) fn bytes(given: &Bound<'_, PyAny>) -> PyResult<Bytes> {
    Ok(Bytes::copy_from_slice(given.cast::<PyBytes>()?.as_bytes()))
}
