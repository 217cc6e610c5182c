//! Keeps this module's threads out of the interpreter while it exits.
//!
//! Up to Python 3.13, a thread that requests the GIL while the interpreter exits is ended at once. If Rust
//! code is on its stack, this aborts the process. So the exit waits until these threads have left the
//! interpreter, and then keeps them out.

use std::time::Duration;

use parking_lot::RwLock;
use pyo3::BoundObject as _;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

/// How long the exit waits for the threads. They may be running handlers of the program.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Each thread holds a read lock while it is in the interpreter. The value is true once no thread may enter.
static EXITING: RwLock<bool> = RwLock::new(false);

/// Runs `work` in Python, on a thread of this module. Returns `None` if the interpreter exits or has ended.
pub(crate) fn attach<R>(work: impl FnOnce(Python<'_>) -> R) -> Option<R> {
    let ends = EXITING.read();
    if *ends { None } else { Python::try_attach(work) }
}

/// Calls a method that runs the program's code.
pub(crate) fn call_user_code<'py>(
    host: &Bound<'py, PyAny>,
    name: &str,
    arguments: impl IntoPyObject<'py, Target = PyTuple>,
) -> PyResult<Bound<'py, PyAny>> {
    call_python(&host.getattr(name)?, arguments)
}

/// Calls a function that is written in Python, and so may still run when the interpreter exits.
pub(crate) fn call_python<'py>(
    function: &Bound<'py, PyAny>,
    arguments: impl IntoPyObject<'py, Target = PyTuple>,
) -> PyResult<Bound<'py, PyAny>> {
    // This precedes the guard, so that no Python object is dropped before it.
    let arguments = arguments.into_pyobject(function.py()).map_err(Into::into)?.into_bound();
    // PyO3 declares that Python never unwinds. An optimiser that saw this call would remove the guard.
    let call: &dyn Fn() -> PyResult<Bound<'py, PyAny>> = &|| function.call1(&arguments);
    let guard = ParkOnThreadExit;
    let result = std::hint::black_box(call)();
    std::mem::forget(guard);
    result
}

/// Before 3.14, a finalizing interpreter calls `pthread_exit` in a thread that still runs Python code. If
/// that unwound further, destructors would use the interpreter without the GIL, and crash the process.
struct ParkOnThreadExit;

impl Drop for ParkOnThreadExit {
    fn drop(&mut self) {
        while !std::thread::panicking() {
            std::thread::park();
        }
    }
}

/// Waits until this module's threads have left the interpreter, and keeps them out. This is the last step of
/// the module's exit.
#[pyfunction]
pub(crate) fn end(py: Python<'_>) {
    py.detach(|| {
        if let Some(mut ends) = EXITING.try_write_for(LOCK_TIMEOUT) {
            *ends = true;
        }
    });
}
