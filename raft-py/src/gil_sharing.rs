//! Lets other Python threads run during long work on Python objects.

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;

use crate::interpreter_exit::call_python;

/// That many take about 0.1 ms, which is far below Python's switch interval.
pub(crate) const VALUES_PER_CHECK: u32 = 1024;

static EMPTY_FUNCTION: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// Calls an empty Python function at intervals. The interpreter then handles signals, and passes the GIL to a
/// thread that has waited for it. Simply releasing the GIL would cost a whole switch interval each time.
pub(crate) struct GilSharing<'py> {
    py: Python<'py>,
    values: u32,
}

impl<'py> GilSharing<'py> {
    pub(crate) fn new(py: Python<'py>) -> GilSharing<'py> {
        GilSharing { py, values: 0 }
    }

    /// Counts one value.
    ///
    /// # Errors
    /// That of a signal handler, such as `KeyboardInterrupt`.
    pub(crate) fn count(&mut self) -> PyResult<()> {
        self.values = self.values.wrapping_add(1);
        if self.values.is_multiple_of(VALUES_PER_CHECK) { self.check() } else { Ok(()) }
    }

    #[cold]
    fn check(&self) -> PyResult<()> {
        let define = || self.py.eval(c"lambda: None", Some(&PyDict::new(self.py)), None).map(Bound::unbind);
        call_python(EMPTY_FUNCTION.get_or_try_init(self.py, define)?.bind(self.py), ()).map(drop)
    }
}
