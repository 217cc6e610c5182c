//! Postpones Python's garbage collections while many containers are created.
//!
//! Python 3.11 collects after every 700 new containers, and examines the whole heap after 100 collections.
//! That took four fifths of the time to copy 100,000 records.

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

use crate::interpreter_exit::call_python;

static IS_ENABLED: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
static DISABLE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
static ENABLE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// Disables the collector until it is dropped. That must precede any Python code, so that neither the program
/// nor a forked child ever finds the collector disabled.
pub(crate) struct CollectorPause<'py> {
    enable: &'py Bound<'py, PyAny>,
}

impl<'py> CollectorPause<'py> {
    /// Returns `None` if the program has disabled the collector, or the interpreter exits.
    pub(crate) fn begin(py: Python<'py>) -> Option<CollectorPause<'py>> {
        let function = |cell: &'static PyOnceLock<_>, name| cell.import(py, "gc", name).ok();
        let enable = function(&ENABLE, "enable")?;
        let disable = function(&DISABLE, "disable")?;
        let is_enabled = call_python(function(&IS_ENABLED, "isenabled")?, ()).ok()?.is_truthy().ok()?;
        (is_enabled && call_python(disable, ()).is_ok()).then(|| CollectorPause { enable })
    }
}

impl Drop for CollectorPause<'_> {
    fn drop(&mut self) {
        // Ignore the result: this built-in function cannot fail.
        let _ = call_python(self.enable, ());
    }
}
